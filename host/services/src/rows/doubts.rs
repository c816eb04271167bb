//! Why a unique index may have duplicates, and when this host checks it again.
//!
//! **Not here:** the check itself (`checks`).

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use granary_core::api::CallFailure;
use granary_core::backoff::Backoff;
use granary_core::id::{GrainKey, GrainType, HostId, Revision};
use granary_grain::rows::bodies::Missing;
use granary_grain::rows::gaps::Audience;
use granary_protocol::rows::check::Checks;
use granary_protocol::rows::layout::{Index, IndexId};
use granary_protocol::rows::page::PageRow;
use granary_runtime::modules::Deployment;
use tokio::sync::watch;
use tokio::time::Instant;

use super::RowService;
use crate::local_host::RPC_TIMEOUT;

/// After a check that has found duplicates, the next one waits this long, or this many times as long as it took.
const REST: Duration = Duration::from_millis(500);
const REST_FACTOR: u32 = 10;
/// How often a host looks for new indexes, and the pauses while it cannot check one.
const INTERVAL: Duration = Duration::from_secs(1);
const RETRIES: Backoff = Backoff::new(INTERVAL, Duration::from_secs(60));
/// For how long after the beginning of a check callers wait for its result.
pub(super) const CHECK_WAIT: Duration = Duration::from_secs(1);

/// Why a unique index may have duplicates.
#[derive(Clone, Debug)]
pub(super) enum Doubt {
    Unchecked,
    /// The check needs this host.
    Awaits(HostId),
    /// The check needs a commit of this grain, which has failed for this reason.
    Undecided(GrainKey, String),
    /// A row for each value that several grains had at the last check.
    Duplicates(Arc<[PageRow]>),
}

impl Doubt {
    /// Says why a unique index is incomplete although no row is missing.
    pub(super) fn missing(&self, kind: &GrainType, audience: Audience) -> Missing {
        let obstacle = match self {
            Doubt::Duplicates(_) => return audience.duplicates(kind),
            Doubt::Unchecked => None,
            Doubt::Awaits(host) => Some(format!(
                "the check waits for host {host}, which is down, busy or still following a deploy; check `granary status`"
            )),
            Doubt::Undecided(key, why) => Some(format!("the check waits for the grain `{key}`: {why}")),
        };
        audience.unchecked(kind, obstacle)
    }
}

impl From<CallFailure> for Doubt {
    fn from(failure: CallFailure) -> Doubt {
        tracing::debug!(%failure, "cannot check a unique index yet");
        Doubt::Unchecked
    }
}

/// This host's last attempt for each index that has needed a check.
#[derive(Debug, Default)]
pub(super) struct Attempts(Mutex<HashMap<(GrainType, IndexId), watch::Sender<Attempt>>>);

#[derive(Debug)]
struct Attempt {
    revision: Revision,
    began: Instant,
    /// When the next one may begin; `None` while this one runs.
    next: Option<Instant>,
    /// The number of the check that has passed. While the attempt runs, the doubt that the previous one has left.
    outcome: Result<u64, Doubt>,
}

impl Attempts {
    /// Follows an index's check. Returns a sender as well if the caller has to run it.
    fn join(
        &self,
        deployment: &Deployment,
        index: IndexId,
    ) -> (watch::Receiver<Attempt>, Option<watch::Sender<Attempt>>) {
        let (mut all, now) = (self.0.lock().expect("no panic under this lock"), Instant::now());
        let (key, revision) = ((deployment.kind.clone(), index), deployment.revision);
        let last = all.get(&key).filter(|last| last.borrow().revision == revision);
        if let Some(last) = last.filter(|last| last.borrow().next.is_none_or(|next| now < next)) {
            return (last.subscribe(), None);
        }
        let doubt = last.and_then(|last| last.borrow().outcome.clone().err());
        let (sender, receiver) = watch::channel(Attempt {
            revision,
            began: now,
            next: None,
            outcome: Err(doubt.unwrap_or(Doubt::Unchecked)),
        });
        all.insert(key, sender.clone());
        (receiver, Some(sender))
    }

    /// Forgets an index's duplicates, and lets its next check begin at once.
    pub(super) fn expire(&self, kind: &GrainType, index: IndexId) {
        let all = self.0.lock().expect("no panic under this lock");
        let Some(attempt) = all.get(&(kind.clone(), index)) else {
            return;
        };
        attempt.send_modify(|it| {
            if matches!(it.outcome, Err(Doubt::Duplicates(_))) {
                (it.next, it.outcome) = (it.next.map(|_| Instant::now()), Err(Doubt::Unchecked));
            }
        });
    }

    /// Forgets the indexes for which `is_current` is false.
    pub(super) fn retain(&self, is_current: impl Fn(&GrainType, IndexId) -> bool) {
        let mut all = self.0.lock().expect("no panic under this lock");
        all.retain(|(kind, index), _| is_current(kind, *index));
    }
}

impl RowService {
    /// Returns `None` if a unique index is known to have no duplicates, from the checks that the caller has `seen` or from
    /// one that ends by `until`.
    pub(super) async fn doubt_uniqueness(
        self: &Arc<Self>,
        deployment: &Arc<Deployment>,
        index: &Index,
        seen: Checks,
        until: Instant,
    ) -> Option<Doubt> {
        if seen.hold() {
            return None;
        }
        loop {
            let (mut progress, sender) = self.attempts.join(deployment, index.id);
            let is_own = sender.is_some();
            if let Some(sender) = sender {
                // In a task of its own, because a large index takes longer than any one caller waits.
                tokio::spawn(self.clone().attempt(deployment.clone(), index.clone(), seen, sender));
            }
            // A small index is checked at once. A large one must not hold up every lookup for as long as its check runs.
            let wait = until.min(progress.borrow().began + CHECK_WAIT);
            (tokio::time::timeout_at(wait, progress.wait_for(|attempt| attempt.next.is_some())).await).ok();
            match &progress.borrow().outcome {
                Ok(passed) if is_own || *passed >= seen.needed() => return None,
                // It may have begun before the mark that the caller has seen.
                Ok(_) => {}
                Err(doubt) => return Some(doubt.clone()),
            }
        }
    }

    async fn attempt(
        self: Arc<Self>,
        deployment: Arc<Deployment>,
        index: Index,
        seen: Checks,
        progress: watch::Sender<Attempt>,
    ) {
        let (began, outcome) = (Instant::now(), self.check(&deployment, &index, seen).await);
        let rest = match outcome {
            Ok(_) => Duration::ZERO,
            Err(Doubt::Duplicates(_)) => REST.max(began.elapsed() * REST_FACTOR),
            Err(_) => began.elapsed(),
        };
        progress.send_modify(|it| {
            it.next = Some(Instant::now() + rest);
            // Operators can go on removing known duplicates while a host is down.
            if !matches!(
                (&it.outcome, &outcome),
                (Err(Doubt::Duplicates(_)), Err(Doubt::Awaits(_)))
            ) {
                it.outcome = outcome;
            }
        });
    }

    /// Has one host check each new index, so that its first lookup need not wait, perhaps for a host that is down by then.
    /// Runs until it is dropped.
    pub(super) async fn check_new_indexes(self: &Arc<Self>) {
        // For each index that has no result yet, when it is tried again.
        let mut plans: HashMap<(GrainType, Revision, IndexId), Option<(Instant, Backoff)>> = HashMap::new();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let mut old = std::mem::take(&mut plans);
            for current in self.with_rows() {
                for (_, index) in current.contract.indexes() {
                    let key = (current.kind.clone(), current.revision, index.id);
                    let new = index.is_unique.then(|| (Instant::now() + INTERVAL, RETRIES));
                    let plan = plans
                        .entry(key)
                        .or_insert_with_key(|key| old.remove(key).unwrap_or(new));
                    let is_first = || self.host.peers().0.first().is_none_or(|peer| self.host.id < *peer);
                    if let Some((_, mut backoff)) = plan.take_if(|(at, _)| *at <= Instant::now() && is_first())
                        && let Err(Doubt::Unchecked | Doubt::Awaits(_) | Doubt::Undecided(..)) =
                            self.check_if_built(&current, index).await
                    {
                        *plan = Some((Instant::now() + backoff.advance(), backoff));
                    }
                }
            }
        }
    }

    async fn check_if_built(self: &Arc<Self>, current: &Arc<Deployment>, index: &Index) -> Result<(), Doubt> {
        let now = Instant::now();
        let read = self.index_state(&current.kind, index, now, now + RPC_TIMEOUT).await?;
        if !read.gaps.is_empty() {
            return Err(Doubt::Unchecked);
        }
        self.doubt_uniqueness(current, index, read.checks, now + CHECK_WAIT)
            .await
            .map_or(Ok(()), Err)
    }
}
