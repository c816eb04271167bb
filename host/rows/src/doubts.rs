//! Why a unique index may have duplicates, and what this host's last check of it has found.
//!
//! **Not here:** when a check runs (`attempts`), and its steps (`checks`).

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};

use granary_core::api::CallFailure;
use granary_core::id::{GrainKey, GrainType, HostId, Revision};
use granary_core::time::Time;
use granary_grain::deployed::Deployed;
use granary_grain::rows::bodies::Missing;
use granary_grain::rows::gaps::Audience;
use granary_protocol::rows::layout::IndexId;
use granary_protocol::rows::page::PageRow;

/// Why a unique index may have duplicates.
#[derive(Clone, Debug)]
pub enum Doubt {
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
    pub fn missing(&self, kind: &GrainType, audience: Audience) -> Missing {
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
pub(crate) struct Attempts(Mutex<BTreeMap<(GrainType, IndexId), Progress>>);

/// An attempt, as those who run it and wait for it share it.
#[derive(Clone, Debug)]
pub(crate) struct Progress(Arc<Mutex<Attempt>>);

#[derive(Debug)]
pub(crate) struct Attempt {
    revision: Revision,
    pub(crate) began: Time,
    /// When the next one may begin; `None` while this one runs.
    next: Option<Time>,
    /// The number of the check that has passed. While the attempt runs, the doubt that the previous one has left.
    pub(crate) outcome: Result<u64, Doubt>,
    waiting: Vec<Waker>,
}

impl Attempts {
    /// Follows an index's check. Also returns whether the caller has to run it.
    pub(crate) fn join(&self, deployment: &Deployed, index: IndexId, now: Time) -> (Progress, bool) {
        let mut all = self.0.lock().expect("no panic under this lock");
        let (key, revision) = ((deployment.kind.clone(), index), deployment.revision);
        let last = all.get(&key).filter(|last| last.lock().revision == revision);
        if let Some(last) = last.filter(|last| last.lock().next.is_none_or(|next| now < next)) {
            return (last.clone(), false);
        }
        let doubt = last.and_then(|last| last.lock().outcome.clone().err());
        let progress = Progress(Arc::new(Mutex::new(Attempt {
            revision,
            began: now,
            next: None,
            outcome: Err(doubt.unwrap_or(Doubt::Unchecked)),
            waiting: Vec::new(),
        })));
        all.insert(key, progress.clone());
        (progress, true)
    }

    /// Forgets an index's duplicates, and lets its next check begin at once.
    pub(crate) fn expire(&self, kind: &GrainType, index: IndexId, now: Time) {
        let all = self.0.lock().expect("no panic under this lock");
        if let Some(mut it) = all.get(&(kind.clone(), index)).map(Progress::lock)
            && matches!(it.outcome, Err(Doubt::Duplicates(_)))
        {
            (it.next, it.outcome) = (it.next.map(|_| now), Err(Doubt::Unchecked));
        }
    }

    /// Forgets the indexes for which `is_current` is false.
    pub(crate) fn retain(&self, is_current: impl Fn(&GrainType, IndexId) -> bool) {
        let mut all = self.0.lock().expect("no panic under this lock");
        all.retain(|(kind, index), _| is_current(kind, *index));
    }
}

impl Progress {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Attempt> {
        self.0.lock().expect("no panic under this lock")
    }

    /// Completes when the attempt has ended.
    pub(crate) async fn ended(&self) {
        poll_fn(|context| {
            let mut attempt = self.lock();
            if attempt.next.is_some() {
                return Poll::Ready(());
            }
            if !attempt.waiting.iter().any(|known| known.will_wake(context.waker())) {
                attempt.waiting.push(context.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    pub(crate) fn end(&self, outcome: Result<u64, Doubt>, next: Time) {
        let mut it = self.lock();
        it.next = Some(next);
        // Operators can go on removing known duplicates while a host is down.
        if !matches!(
            (&it.outcome, &outcome),
            (Err(Doubt::Duplicates(_)), Err(Doubt::Awaits(_)))
        ) {
            it.outcome = outcome;
        }
        std::mem::take(&mut it.waiting).into_iter().for_each(Waker::wake);
    }
}
