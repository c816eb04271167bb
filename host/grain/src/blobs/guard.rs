//! Keeps a copy of a cluster from sweeping the original's store, and measures the store's time.
//!
//! A copy has the original's configuration and knows none of its newer blobs. So the host that sweeps regularly adds a random
//! token to its cluster's configuration, and then writes it to the store.
//!
//! 1. A host leaves [`Record::Stop`] if it finds a token which its cluster does not know, or if the store has another
//!    [fingerprint](super::fingerprint) for its data directory or database. That stops **all** sweeps, because nobody can tell
//!    which cluster is to last, until an operator has one of them [`adopt`] the store.
//! 2. A disk image under the original's names can have both the last token and the original's fingerprint, and then writes its
//!    own token. The original notices that within [`CHECK`], so a sweep deletes nothing until [`GRACE`] after its token, and only
//!    while the store has one of its cluster's tokens and no stop.
//! 3. An original that is down notices nothing, and such an image looks just like the original after a reboot. The retention time
//!    is what lets it come back, so a host that has just started may not [skip](check_unretained) that time.

use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::fingerprint::Original;
use super::host::Host;
use super::store::{Record, Reply, Store};
use crate::rules::Rule;

/// How often the sweeping host looks at the store's token.
pub const CHECK: Duration = Duration::from_secs(3);
/// How long a sweep leaves another cluster to notice its token.
pub const GRACE: Duration = Duration::from_secs(10);
/// How often the token changes.
pub const ROTATION: Duration = Duration::from_secs(600);
/// Tokens that a cluster keeps. The write of an earlier one may arrive late.
const KEPT: usize = 8;
/// How far a host's two clocks may drift apart between two tokens.
const DRIFT_MS: u64 = 1000;

/// The tokens in a cluster's configuration.
pub trait Tokens: Send + Sync {
    /// As this host has last heard of them.
    fn known(&self) -> Vec<u64>;

    /// The newest that the cluster has agreed on.
    fn agreed(&self) -> Reply<'_, Vec<u64>>;

    /// Durably replaces those by [`with_token`] of them.
    fn record_token(&self, token: u64, found: Option<u64>) -> Reply<'_, ()>;
}

/// Adds a token and drops old ones. The one that was `found` in the store stays, however many writes have failed since.
pub fn with_token(known: &[u64], token: u64, found: Option<u64>) -> Vec<u64> {
    if known.contains(&token) {
        return known.to_vec();
    }
    let is_kept = |(at, it): &(usize, &u64)| at + KEPT > known.len() || found == Some(**it);
    let kept = known.iter().enumerate().filter(is_kept).map(|(_, it)| *it);
    kept.chain([token]).collect()
}

/// A moment in the life of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    /// The store's first token, or that of its last adoption. Ages of different epochs cannot be compared.
    pub epoch: u64,
    /// For how long hosts have watched the store. Unlike the wall clock, this cannot jump by days.
    pub age_ms: u64,
    /// Unix milliseconds.
    pub wall_ms: u64,
}

/// The record that says who sweeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Control {
    /// The newest token.
    pub token: u64,
    /// When it was written.
    pub at: Moment,
    /// The monotonic clock of its writer at that moment.
    pub monotonic_ms: u64,
    /// When the epoch began, in Unix milliseconds.
    pub adopted_ms: u64,
    /// The token of the last adoption, or 0. Fingerprints from before it do not count.
    pub adoption: u64,
}

/// Fails unless this cluster may sweep. Returns the record, if the store has one yet.
pub async fn check(host: &dyn Host, tokens: &dyn Tokens) -> Result<Option<Control>, CallFailure> {
    let store = host.store();
    // A stop is not written again, or a late write could undo an adoption.
    if store.record(Record::Stop).await?.is_none() {
        let control = read::<Control>(store, Record::Control).await?;
        if is_only_user(host, tokens, control).await? {
            return Ok(control);
        }
        write(store, Record::Stop, &host.wall_ms()).await?;
    }
    let detail = "the sweep is stopped, because two clusters have used the blob store, or this one was copied, moved or \
                  restored. Stop any other cluster or give it a store of its own, and then run `granary blobs adopt`";
    Err(CallFailure::before(Code::PreconditionFailed, detail))
}

async fn is_only_user(host: &dyn Host, tokens: &dyn Tokens, control: Option<Control>) -> Result<bool, CallFailure> {
    // The tokens are read after the store, since they are written before it.
    if let Some(Control { token, .. }) = control
        && !tokens.known().contains(&token)
        && !tokens.agreed().await?.contains(&token)
        && Rule::StopOnForeignToken.holds()
    {
        return Ok(false);
    }
    // After the token, so that a copy which has missed an adoption does not record itself as the original.
    let adoption = control.map_or(0, |it| it.adoption);
    Ok(is_original(host, adoption).await? || !Rule::StopOnCopy.holds())
}

/// Whether the host's state lies where it did at the last check since this `adoption`. Only then is the record updated, so
/// that a copy never replaces the original's.
async fn is_original(host: &dyn Host, adoption: u64) -> Result<bool, CallFailure> {
    let Some((subject, fingerprint)) = host.fingerprint().await? else {
        return Ok(true);
    };
    let stored = read::<Original>(host.store(), Record::Fingerprint(subject)).await?;
    let known = stored.clone().filter(|it| it.adoption == adoption);
    let next = known.map_or_else(|| Some(Original::new(adoption, fingerprint)), |it| it.with(fingerprint));
    if next.is_some() && next != stored {
        write(host.store(), Record::Fingerprint(subject), &next).await?;
    }
    Ok(next.is_some())
}

/// Fails unless a host that has run for `uptime` may sweep without the `retention` time.
pub async fn check_unretained(
    host: &dyn Host,
    tokens: &dyn Tokens,
    uptime: Duration,
    retention: Duration,
) -> Result<(), CallFailure> {
    let since_adoption = |it: Control| Duration::from_millis(host.wall_ms().saturating_sub(it.adopted_ms));
    let needed = check(host, tokens).await?.map(since_adoption).unwrap_or_default();
    if uptime >= needed.min(retention) || !Rule::AwaitStoppedOriginal.holds() {
        return Ok(());
    }
    let detail = "this host has run for less than the retention time, so it cannot tell whether it is a copy of a cluster that is \
                  down. If no other cluster uses the blob store, run `granary blobs adopt` first";
    Err(CallFailure::before(Code::PreconditionFailed, detail))
}

/// Writes a new token, if this cluster may sweep.
pub async fn rotate(host: &dyn Host, tokens: &dyn Tokens) -> Result<Control, CallFailure> {
    let control = next(host, tokens, check(host, tokens).await?).await?;
    write(host.store(), Record::Control, &control).await?;
    Ok(control)
}

/// Declares that only this cluster uses the store. The retention time of all unused blobs begins again.
pub async fn adopt(host: &dyn Host, tokens: &dyn Tokens) -> Result<(), CallFailure> {
    let found = host.store().record(Record::Control).await?;
    // This is also how a damaged record is replaced.
    let found = found.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let mut control = next(host, tokens, found).await?;
    if Rule::RestartRetention.holds() {
        control.at.epoch = control.token;
    }
    (control.adopted_ms, control.adoption) = (control.at.wall_ms, control.token);
    write(host.store(), Record::Control, &control).await?;
    if let Some((subject, fingerprint)) = host.fingerprint().await? {
        let original = Original::new(control.adoption, fingerprint);
        write(host.store(), Record::Fingerprint(subject), &original).await?;
    }
    host.store().set_record(Record::Stop, None).await
}

/// Records a new token in the configuration.
async fn next(host: &dyn Host, tokens: &dyn Tokens, found: Option<Control>) -> Result<Control, CallFailure> {
    let token = u64::from_le_bytes(host.random());
    tokens.record_token(token, found.map(|found| found.token)).await?;
    let (wall_ms, monotonic_ms) = (host.wall_ms(), monotonic_ms(host));
    let (epoch, age_ms) = found.map_or((token, 0), |found| {
        let passed_ms = wall_ms.saturating_sub(found.at.wall_ms);
        // They disagree after a step of the wall clock, a restart, or another host's token. A limit alone would not do: two
        // hosts whose clocks differ would replace each other's tokens at every check, and add the limit each time.
        let do_clocks_agree = passed_ms.abs_diff(monotonic_ms.saturating_sub(found.monotonic_ms)) <= DRIFT_MS;
        let passed_ms = match do_clocks_agree || !Rule::WatchedAge.holds() {
            // This bounds the step of the age if the write arrives late.
            true => passed_ms.min(2 * ROTATION.as_millis() as u64),
            false => 0,
        };
        (found.at.epoch, found.at.age_ms.saturating_add(passed_ms))
    });
    Ok(Control {
        token,
        at: Moment { epoch, age_ms, wall_ms },
        monotonic_ms,
        adopted_ms: found.map_or(wall_ms, |found| found.adopted_ms),
        adoption: found.map_or(0, |found| found.adoption),
    })
}

pub(super) fn monotonic_ms(host: &dyn Host) -> u64 {
    host.time().0 / 1_000_000
}

pub(super) async fn read<T: DeserializeOwned>(store: &dyn Store, record: Record) -> Result<Option<T>, CallFailure> {
    let damaged = |error| {
        CallFailure::before(
            Code::Internal,
            format!("the blob store's record {record:?} is damaged: {error}"),
        )
    };
    let bytes = store.record(record.clone()).await?;
    bytes.map(|it| serde_json::from_slice(&it).map_err(damaged)).transpose()
}

pub(super) async fn write(store: &dyn Store, record: Record, value: &impl Serialize) -> Result<(), CallFailure> {
    let bytes = serde_json::to_vec(value).expect("a record is JSON");
    store.set_record(record, Some(bytes)).await
}
