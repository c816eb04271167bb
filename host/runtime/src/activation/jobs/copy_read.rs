//! A read that is answered from this host's copy of a grain, and the copy's state as its code saves it. An instance is
//! made of the copy for this one purpose, and dropped after it. No activation begins and none is disturbed.
//!
//! **Not here:** when an old answer is good enough (`calls::stale`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use granary_base::boxed;
use granary_core::api::{CallFailure, Code};
use granary_core::guest::TurnHost;
use granary_core::id::{GrainName, RequestId, Revision, Seq};
use granary_core::message::{Reply, RestsOn};
use granary_core::system::Effects;
use granary_grain::arguments::between;
use granary_grain::deployed::Target;
use granary_grain::turn::answer::{result_alone, turn_end, turn_failure};
use granary_grain::turn::log_only::LogOnly;
use granary_protocol::replication::messages::CommitHash;
use granary_storage::Stored;
use granary_wasm::Instance;
use tokio::sync::Semaphore;

use super::log_only::log_only;
use super::upgrade::limits::{copy_cpu, for_saving, save_failure};
use super::upgrade::{WAIT_LIMIT, save_readably};
use crate::activation::Parts;
use crate::activation::memory::budget::Charge;
use crate::activation::memory::reservation;
use crate::activation::resident_instance::start_copy;
use crate::modules::{Deployment, TypeRevisions};

/// A read as its caller meant it.
pub struct CopyRead<'a> {
    pub id: RequestId,
    pub grain: &'a GrainName,
    /// Whether the state is that of a grain which has never been called, whatever is stored.
    pub is_new: bool,
    pub target: Target,
    /// The arguments by position, for the target's revision.
    pub args: Vec<u8>,
    pub timeout: Duration,
    /// How many such reads may bring in a state at a time.
    pub restores: &'a Semaphore,
}

/// An instance in a grain's stored state.
struct StoredCopy {
    instance: Instance,
    deployment: Arc<Deployment>,
    seq: Seq,
    hash: Option<CommitHash>,
    revision: Revision,
    effects: Option<Arc<Effects>>,
    _room: Charge,
}

/// Makes an instance of the state that this host has stored, or of a new grain's if there is none or `is_new`.
async fn stored_copy(
    parts: &Parts,
    revisions: &TypeRevisions,
    grain: &GrainName,
    restores: &Semaphore,
    is_new: bool,
) -> Result<StoredCopy, CallFailure> {
    let mut room = reservation::of_instance(&parts.budget).await?;
    // This takes a whole state, as a load does.
    let _one_of_few = restores.acquire().await;
    let stored = match is_new {
        true => None,
        false => parts.load(grain).await?.filter(Stored::exists),
    };
    let head = stored.as_ref().map(|stored| stored.head.clone());
    let deployment = match &head {
        Some(head) => parts.modules.revision(revisions, head.revision, head.module).await?,
        None => revisions.current(),
    };
    let effects = stored.as_ref().and_then(|stored| stored.system.effects.clone());
    let deltas = stored.map(|stored| stored.parts).unwrap_or_default();
    reservation::charge(&mut room, &deltas, 0)?;
    let hash = head.as_ref().map(|head| head.hash);
    let (seq, revision) = head.map_or((Seq(0), Revision(0)), |head| (head.seq, head.revision));
    Ok(StoredCopy {
        instance: start_copy(parts, grain, &deployment, &deltas)?,
        deployment,
        seq,
        hash,
        revision,
        effects,
        _room: room,
    })
}

/// Returns the stored state as the grain's code saves it, which is JSON for the SDK's guests; `None` when there is none.
#[boxed]
pub async fn saved_copy(
    parts: &Parts,
    revisions: &TypeRevisions,
    grain: &GrainName,
) -> Result<Option<Vec<u8>>, CallFailure> {
    let copy = stored_copy(parts, revisions, grain, &parts.restores, false).await?;
    if copy.seq == Seq(0) {
        return Ok(None);
    }
    let _one_of_few = parts.upgrades.acquire().await;
    let refusal = "a grain cannot call other grains while its state is being saved";
    let host: Arc<dyn TurnHost> = Arc::new(log_only(parts, grain, RequestId([0; 16]), WAIT_LIMIT, refusal));
    let cpu = copy_cpu(parts, copy.instance.memory_len());
    let instance = for_saving(parts, grain, copy.instance, cpu)?;
    let saved = save_readably(parts, (instance, &copy.deployment), &host).await;
    match saved.map_err(|failure| save_failure(&failure))? {
        Ok(state) => Ok(Some(state)),
        Err(fault) => {
            let detail = format!("the grain failed to save its state: {}", fault.message);
            Err(CallFailure::before(Code::GuestError, detail))
        }
    }
}

/// Runs the read on the state that this host has stored, or on a fresh one if there is none.
#[boxed]
pub async fn read_copy(parts: &Parts, revisions: &TypeRevisions, read: CopyRead<'_>) -> Result<Reply, CallFailure> {
    let copy = stored_copy(parts, revisions, read.grain, read.restores, read.is_new).await?;
    let host = host_of(parts, &read, &copy);
    run(parts, revisions, read, copy, host).await
}

/// Runs the read on the stored state if that gives what a call would give in the state after the commit `hash`. It does
/// not when another state is stored, the state needs an upgrade or has an intent, or the method calls other grains.
#[boxed]
pub async fn read_commit(
    parts: &Parts,
    revisions: &TypeRevisions,
    read: CopyRead<'_>,
    hash: CommitHash,
) -> Option<Result<Vec<u8>, CallFailure>> {
    let copy = stored_copy(parts, revisions, read.grain, read.restores, false).await;
    let copy = copy
        .ok()
        .filter(|copy| copy.hash == Some(hash) && copy.deployment.module == revisions.current().module)
        .filter(|copy| copy.effects.as_ref().is_none_or(|effects| effects.intent.is_none()))?;
    let host = host_of(parts, &read, &copy);
    let reply = run(parts, revisions, read, copy, host.clone()).await;
    (!host.has_called.load(Ordering::Relaxed)).then(|| reply.and_then(|reply| reply.result))
}

fn host_of(parts: &Parts, read: &CopyRead<'_>, copy: &StoredCopy) -> Arc<LogOnly> {
    let refusal = "a read served by a replica cannot call other grains";
    Arc::new(LogOnly {
        effects: copy.effects.clone(),
        ..log_only(parts, read.grain, read.id, read.timeout, refusal)
    })
}

async fn run(
    parts: &Parts,
    revisions: &TypeRevisions,
    read: CopyRead<'_>,
    mut copy: StoredCopy,
    host: Arc<LogOnly>,
) -> Result<Reply, CallFailure> {
    let (deployment, seq, revision) = (copy.deployment.clone(), copy.seq, copy.revision);
    let (method, args) = translated(parts, revisions, &read, &deployment).await?;
    let method = deployment.contract.current_name(&method);
    let exact = deployment.contract.exact_args(method, &args);
    let durability = deployment.contract.durability;
    let (key, id) = (read.grain.key.as_str(), read.id.to_string());
    let answer = copy
        .instance
        .call(host, key, &id, method, exact.as_deref().unwrap_or(&args));
    let end = turn_end(answer.await).map_err(|failure| turn_failure(&failure))?;
    Ok(Reply {
        result: result_alone(end, false),
        seq,
        revision,
        durability,
        rests_on: RestsOn::Nothing,
        by: None,
    })
}

/// The method and the arguments for the revision that the copy is of.
async fn translated(
    parts: &Parts,
    revisions: &TypeRevisions,
    read: &CopyRead<'_>,
    running: &Deployment,
) -> Result<(Arc<str>, Vec<u8>), CallFailure> {
    if running.revision == read.target.revision {
        return Ok((read.target.method.clone(), read.args.clone()));
    }
    let meant = parts.modules.numbered(revisions, read.target.revision).await?;
    let wanted = (&*read.target.method, true, &read.args[..]);
    between(&meant, running, wanted).map_err(|(code, what)| {
        CallFailure::before(
            code,
            format!("the replica is on revision {}: {what}", running.revision.0),
        )
    })
}
