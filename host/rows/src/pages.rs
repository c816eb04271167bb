//! Reads one page of an index from the replicas, and settles their disagreements.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use granary_core::api::{CallFailure, Committed};
use granary_core::backoff::Backoff;
use granary_core::id::{GrainKey, GrainName, GrainType};
use granary_core::system::{Contest, RowReply};
use granary_core::time::Time;
use granary_grain::rows::gaps::Gaps;
use granary_macros::boxed;
use granary_protocol::rows::check::Checks;
use granary_protocol::rows::layout::Index;
use granary_protocol::rows::page::{Page, Range};
use granary_protocol::rows::quorums::{Quorums, Verdict, Vote};
use granary_protocol::rows::reads::{Held, Scan, Scanned};
use granary_protocol::rows::record::{Content, Stamp};

use crate::coordinator::{Coordinator, ROUND_TIMEOUT};
use crate::replicas::{Reach, Recipient, Round};

/// The pauses while a lookup waits for an index to become complete.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));
/// Grains that one lookup asks at a time.
pub(crate) const GRAINS_AT_ONCE: usize = 16;

/// What to read, and for how long.
#[derive(Clone, Debug)]
pub struct Reading {
    pub kind: GrainType,
    pub index: Index,
    pub range: Range,
    pub limit: usize,
    /// Otherwise only the entries are read, and their rows may be blank.
    pub with_rows: bool,
    /// Until then, an index that is being built or lacks hosts is tried again.
    pub wait_until: Time,
    /// Whether that also holds while grains lack the index's fields.
    pub waits_for_grains: bool,
    pub deadline: Time,
}

/// A page with what the hosts have said about its index.
#[derive(Debug)]
pub struct Read {
    pub page: Page,
    pub gaps: Gaps,
    pub checks: Checks,
    pub holders: usize,
}

impl Coordinator {
    /// A page whose rows are all confirmed. It may be short.
    #[boxed]
    pub async fn page(&self, reading: &Reading) -> Result<Read, CallFailure> {
        let mut read = self.scan(reading).await?;
        if !read.page.open.is_empty() {
            let (contents, unconfirmed) = self
                .confirm(&reading.kind, read.page.open.clone(), reading.deadline)
                .await?;
            read.page.resolve(&reading.index, &contents);
            read.gaps.unconfirmed = unconfirmed;
            // A replica may have listed a grain for an upgrade that has lost since.
            let lacking = contents.iter().filter(|(_, it)| it.values(&reading.index).is_none());
            read.gaps.lacking_keys.extend(lacking.map(|(key, _)| key.clone()));
            read.gaps.lacking = read.gaps.lacking.max(read.gaps.lacking_keys.len() as u64);
        }
        Ok(read)
    }

    /// The first round, which may leave grains open.
    pub(crate) async fn scan(&self, reading: &Reading) -> Result<Read, CallFailure> {
        self.scan_with(Reach::Enough, reading).await
    }

    async fn scan_with(&self, mut reach: Reach, reading: &Reading) -> Result<Read, CallFailure> {
        let mut backoff = BACKOFF;
        loop {
            // Each of many hosts has a part of the page. Half as much again makes it likely that they fill it.
            let share = (reading.limit * 9).div_ceil(2 * self.topology()?.holders.len()) + 4;
            let request = |it: Recipient| {
                self.host.clone().scan(
                    it.to,
                    Scan {
                        kind: reading.kind.clone(),
                        index: reading.index.id,
                        range: reading.range.clone(),
                        limit: share.min(reading.limit),
                        with_rows: reading.with_rows && !it.has_same,
                    },
                )
            };
            let mut round = self
                .round((reach, reading.deadline), request, |it| it.index.is_built)
                .await?;
            let gaps = gaps(&mut round);
            let is_done = gaps.is_covered() && (gaps.lacking == 0 || !reading.waits_for_grains);
            let pause = backoff.advance();
            if is_done || self.later(pause) >= reading.wait_until.min(reading.deadline) {
                let checks = Checks::of(round.answers.iter().map(|it| it.index.check));
                if !reading.with_rows {
                    round.answers.iter_mut().for_each(|it| it.page.blank_rows());
                }
                let pages = std::mem::take(&mut round.answers)
                    .into_iter()
                    .map(|it| it.page)
                    .collect();
                return Ok(Read {
                    page: Page::merge(&reading.kind, &reading.range, &round.quorums(), pages),
                    gaps,
                    checks,
                    holders: round.topology.holders.len(),
                });
            }
            // A replica that lags may lack grains that the others have seen upgraded.
            reach = Reach::All;
            self.host.sleep(pause).await;
        }
    }

    /// What all live hosts say about an index, without its entries. It waits for an incomplete one until `wait_until`.
    #[boxed]
    pub async fn index_state(
        &self,
        kind: &GrainType,
        index: &Index,
        wait_until: Time,
        deadline: Time,
    ) -> Result<Read, CallFailure> {
        let reading = Reading {
            kind: kind.clone(),
            index: index.clone(),
            range: no_entries(),
            limit: 1,
            with_rows: true,
            wait_until,
            waits_for_grains: true,
            deadline,
        };
        self.scan_with(Reach::All, &reading).await
    }

    /// The last durable contents of these grains, and the grains for which there is no telling.
    #[boxed]
    pub async fn confirm(
        &self,
        kind: &GrainType,
        mut keys: Vec<GrainKey>,
        deadline: Time,
    ) -> Result<(Vec<(GrainKey, Content)>, Vec<GrainKey>), CallFailure> {
        let (mut contents, mut unconfirmed, mut backoff) = (Vec::new(), Vec::new(), BACKOFF);
        loop {
            let mut early = BTreeSet::new();
            let (found, failed) = self.confirm_once(kind, keys, &mut early, deadline).await?;
            let (again, found): (Vec<_>, Vec<_>) = found.into_iter().partition(|(key, _)| early.contains(key));
            keys = again.into_iter().map(|(key, _)| key).collect();
            contents.extend(found);
            unconfirmed.extend(failed);
            let pause = backoff.advance();
            if keys.is_empty() || self.later(pause) >= deadline {
                unconfirmed.extend(keys);
                return Ok((contents, unconfirmed));
            }
            self.host.sleep(pause).await;
        }
    }

    /// The grains in `early` were asked before a quorum served their slot. That hurries its handover, but is not final.
    async fn confirm_once(
        &self,
        kind: &GrainType,
        keys: Vec<GrainKey>,
        early: &mut BTreeSet<GrainKey>,
        deadline: Time,
    ) -> Result<(Vec<(GrainKey, Content)>, Vec<GrainKey>), CallFailure> {
        let (mut contents, mut open, mut unconfirmed) = (Vec::with_capacity(keys.len()), Vec::new(), Vec::new());
        let mut rest = &keys[..];
        while !rest.is_empty() {
            let request = |it: Recipient| self.host.clone().read_records(it.to, kind.clone(), rest.to_vec(), true);
            let round = self.round((Reach::All, deadline), request, Option::is_some).await?;
            let count = round.answers.iter().flatten().map(Vec::len).min().unwrap_or(rest.len());
            let (quorums, (now, later)) = (round.quorums(), rest.split_at(count.clamp(1, rest.len())));
            for (at, key) in now.iter().enumerate() {
                let grain = GrainName::new(kind.clone(), key.clone());
                match agreed(&quorums, &grain, &round.answers, at) {
                    Some(Some(Held {
                        content: Some(content), ..
                    })) => contents.push((grain.key, content.clone())),
                    Some(None) => contents.push((grain.key, Content::None)),
                    // A grain cannot be activated without a quorum of hosts, but it can while they rebuild their indexes.
                    _ if !round.unready.is_empty() => open.push(grain),
                    _ if quorums.covers_grain(&grain) => {
                        early.extend((!quorums.serves_grain(&grain)).then(|| key.clone()));
                        open.push(grain);
                    }
                    _ => unconfirmed.push(grain.key),
                }
            }
            rest = later;
        }
        let asked = open
            .into_iter()
            .map(|grain| async move { (self.ask(&grain, None, deadline).await, grain.key) });
        let mut replies = futures_util::stream::iter(Vec::from_iter(asked)).buffer_unordered(GRAINS_AT_ONCE);
        while let Some((reply, key)) = replies.next().await {
            match reply {
                Ok(reply) => contents.push((key, Content::of(reply.exists, reply.row.as_deref()))),
                Err(failure) => {
                    tracing::debug!(%kind, %key, %failure, "cannot confirm a grain's row");
                    unconfirmed.push(key);
                }
            }
        }
        Ok((contents, unconfirmed))
    }

    /// Reads a grain's row from its activation.
    pub(crate) async fn ask(
        &self,
        grain: &GrainName,
        contest: Option<Contest>,
        deadline: Time,
    ) -> Result<RowReply, CallFailure> {
        let reply = self.until(deadline, self.host.read_row(grain, contest)).await;
        reply.unwrap_or_else(|| Err(CallFailure::deadline(Committed::No)))
    }

    /// Those of this host's records whose version a quorum has, so that the rows which they have replaced can be dropped.
    #[boxed]
    pub async fn settled(
        &self,
        kind: &GrainType,
        mut records: Vec<(GrainKey, Stamp)>,
    ) -> Result<Vec<(GrainKey, Stamp)>, CallFailure> {
        let keys = Vec::from_iter(records.iter().map(|(key, _)| key.clone()));
        let request = |it: Recipient| self.host.clone().read_records(it.to, kind.clone(), keys.clone(), false);
        let round = self
            .round((Reach::All, self.later(ROUND_TIMEOUT)), request, Option::is_some)
            .await?;
        let (quorums, mut at) = (round.quorums(), 0..);
        records.retain(|(key, stamp)| {
            let (grain, at) = (GrainName::new(kind.clone(), key.clone()), at.next().unwrap_or_default());
            // That a quorum has no record yet says nothing: it may still accept one of the replaced rows.
            agreed(&quorums, &grain, &round.answers, at)
                .flatten()
                .is_some_and(|held| held.stamp.id == stamp.id)
        });
        Ok(records)
    }
}

/// The range for a scan that only wants the state of an index. No entry begins with a zero.
pub(crate) fn no_entries() -> Range {
    Range::prefix(&[0])
}

/// The record of the grain at position `at` that a quorum has, or `Some(None)` if a quorum has none.
fn agreed<'a>(
    quorums: &Quorums<'_>,
    grain: &GrainName,
    answers: &'a [Option<Vec<Option<Held>>>],
    at: usize,
) -> Option<Option<&'a Held>> {
    let held = answers.iter().map(|all| all.as_ref().and_then(|all| all.get(at)));
    let held: Vec<&Option<Held>> = held.collect::<Option<_>>()?;
    let vote = |held: &&Option<Held>| {
        held.as_ref()
            .map_or(Vote::NoRecord, |it| Vote::Has(it.stamp, it.is_empty))
    };
    match quorums.verdict(|| grain.clone(), &Vec::from_iter(held.iter().map(vote))) {
        Verdict::Confirmed(id) => held.into_iter().flatten().find(|it| it.stamp.id == id).map(Some),
        Verdict::Absent => Some(None),
        Verdict::Open => None,
    }
}

/// Finds what a round lacks. If it has too few hosts, it makes do with those that are still building.
fn gaps(round: &mut Round<Scanned>) -> Gaps {
    let mut gaps = Gaps {
        silent: round.silent.clone(),
        error: round.error.take(),
        ..Gaps::default()
    };
    if !round.quorums().covers_all() {
        gaps.is_building = !round.unready.is_empty();
        for (host, standing, answer) in std::mem::take(&mut round.unready) {
            round.hosts.push((host, standing));
            round.answers.push(answer);
        }
        gaps.lacks_hosts = !round.quorums().covers_all();
    }
    if round.answers.iter().any(|it| it.index.lacking > 0) {
        let whole = round
            .hosts
            .iter()
            .zip(&round.answers)
            .filter(|(_, it)| it.index.lacking == 0);
        if !Quorums::new(&round.topology, whole.map(|((host, it), _)| (*host, it)).collect()).covers_all() {
            gaps.lacking = round.estimate(round.answers.iter().map(|it| it.index.lacking));
            gaps.lacking_keys = round
                .answers
                .iter()
                .flat_map(|it| it.index.lacking_keys.clone())
                .collect();
        }
    }
    gaps
}

impl<T> Round<T> {
    /// The number of grains of which each host has counted its replicas. It is exact if all hosts have all grains.
    pub fn estimate(&self, counts: impl Iterator<Item = u64> + Clone) -> u64 {
        let (most, hosts) = (counts.clone().max().unwrap_or(0), counts.clone().count() as u64);
        let replicas = self.topology.config().map_or(1, |config| u64::from(config.r));
        let holders = self.topology.holders.len() as u64;
        most.max((counts.sum::<u64>() * holders).div_ceil((hosts * replicas).max(1)))
    }
}
