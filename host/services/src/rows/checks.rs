//! Checks a unique index for duplicates among the values that no turn has claimed.
//!
//! Those are the values from before the index, and those of hosts that did not know it yet. So the first check waits
//! until every member knows the index. A commit can still arrive later, from a turn that was under way or from a host
//! that had been removed. Storage then marks the index, which is incomplete until the next check.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::try_join_all;
use granary_api::rows::Duplicate;
use granary_core::api::CallFailure;
use granary_core::id::{GrainType, Revision};
use granary_protocol::rows::layout::{Index, IndexId, Members};
use granary_protocol::rows::page::PageRow;
use granary_runtime::modules::Deployment;
use granary_storage::{LACKING_KEYS, Scan};
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::time::Instant;

use super::RowService;
use super::doubts::{Checked, Doubt};
use super::gaps::{Audience, incomplete};
use super::pages::no_entries;
use super::replicas::{Reach, ScanIndex, SetChecked};
use super::unique::reading;
use crate::local_host::RPC_TIMEOUT;

/// The values that a check lists.
const DUPLICATES: usize = 100;
/// How many of them are looked up again at a time.
const LOOKUPS: usize = 8;
/// After a check with a result, the next one waits this long, or this many times as long as it took.
const REST: Duration = Duration::from_millis(500);
const REST_FACTOR: u32 = 10;
/// For how long after the beginning of a check callers wait for its result.
pub(super) const CHECK_WAIT: Duration = Duration::from_secs(1);

/// The marks that a check has covered, if it has passed.
type Outcome = Result<BTreeSet<u64>, Doubt>;

/// The last check of each index that has needed one.
#[derive(Debug, Default)]
pub(super) struct Checks(Mutex<HashMap<(GrainType, IndexId), watch::Sender<Check>>>);

#[derive(Debug)]
struct Check {
    revision: Revision,
    began: Instant,
    /// When the next check may begin; `None` while this one runs.
    next: Option<Instant>,
    /// While the check runs, the doubt that the previous one has left.
    outcome: Outcome,
}

impl Checks {
    /// Follows an index's check. Returns a sender as well if the caller has to run it.
    fn join(
        &self,
        deployment: &Deployment,
        index: IndexId,
        checked: &Checked,
    ) -> (watch::Receiver<Check>, Option<watch::Sender<Check>>) {
        let (mut all, now) = (self.0.lock().expect("no panic under this lock"), Instant::now());
        let (key, revision) = ((deployment.kind.clone(), index), deployment.revision);
        let last = all.get(&key).filter(|last| last.borrow().revision == revision);
        let is_current = |check: &Check| {
            let is_overtaken = check.outcome.as_ref().is_ok_and(|it| !checked.marks.is_subset(it));
            check.next.is_none_or(|next| now < next && !is_overtaken)
        };
        if let Some(last) = last.filter(|last| is_current(&last.borrow())) {
            return (last.subscribe(), None);
        }
        let doubt = last.and_then(|last| last.borrow().outcome.clone().err());
        let (sender, receiver) = watch::channel(Check {
            revision,
            began: now,
            next: None,
            outcome: Err(doubt.unwrap_or(Doubt::Unchecked)),
        });
        all.insert(key, sender.clone());
        (receiver, Some(sender))
    }

    /// Forgets an index's duplicates, and lets its next check begin at once.
    fn expire(&self, kind: &GrainType, index: IndexId) {
        let all = self.0.lock().expect("no panic under this lock");
        let Some(check) = all.get(&(kind.clone(), index)) else {
            return;
        };
        check.send_modify(|it| {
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
    /// Returns `None` if a unique index is known to have no duplicates, from what the hosts have `checked` or from a
    /// check that ends by `until`.
    pub(super) async fn doubt_uniqueness(
        self: &Arc<Self>,
        deployment: &Arc<Deployment>,
        index: &Index,
        checked: &Checked,
        until: Instant,
    ) -> Option<Doubt> {
        if checked.holds() && checked.is_known_to_all() {
            return None;
        }
        let (mut progress, is_new) = self.checks.join(deployment, index.id, checked);
        if let Some(progress) = is_new {
            let (this, deployment, index) = (self.clone(), deployment.clone(), index.clone());
            let seen = checked.clone();
            // In a task of its own, because a large index takes longer than any one caller waits.
            tokio::spawn(async move {
                let (began, outcome) = (Instant::now(), this.check(&deployment, &index, seen).await);
                let rest = match outcome {
                    Ok(_) | Err(Doubt::Duplicates(_)) => REST.max(began.elapsed() * REST_FACTOR),
                    Err(_) => began.elapsed(),
                };
                progress.send_modify(|it| (it.next, it.outcome) = (Some(Instant::now() + rest), outcome));
            });
        }
        if checked.holds() {
            // The task only tells the new hosts, so that the result outlasts the old ones.
            return None;
        }
        // A small index is checked at once. A large one must not hold up every lookup for as long as its check runs.
        let until = until.min(progress.borrow().began + CHECK_WAIT);
        (tokio::time::timeout_at(until, progress.wait_for(|check| check.next.is_some())).await).ok();
        match &progress.borrow().outcome {
            Ok(covered) => (!checked.marks.is_subset(covered)).then_some(Doubt::Unchecked),
            Err(doubt) => Some(doubt.clone()),
        }
    }

    /// Goes through a unique index unless an earlier check holds, and tells the hosts if it has no duplicates.
    async fn check(self: &Arc<Self>, deployment: &Deployment, index: &Index, mut checked: Checked) -> Outcome {
        let kind = &deployment.kind;
        let failed = |failure: CallFailure| {
            tracing::debug!(%kind, %failure, "cannot check a unique index yet");
            Doubt::Unchecked
        };
        if !checked.holds() {
            checked.add(self.ask_all_members(deployment, index.id).await?);
        }
        if !checked.holds() {
            let duplicates = self.duplicates(kind, index).await.map_err(failed)?;
            if !duplicates.is_empty() {
                return Err(Doubt::Duplicates(duplicates.into()));
            }
            let found = deployment.contract.indexes().find(|(_, it)| it.id == index.id);
            let index = found.map(|(spec, _)| spec.name.as_str());
            tracing::info!(%kind, index, "checked a unique index for duplicates");
        }
        let marks = checked.marks;
        let request = |_, _| {
            SetChecked(
                kind.clone(),
                index.id,
                deployment.revision,
                marks.iter().copied().collect(),
            )
        };
        let to_all = (Reach::All, Instant::now() + RPC_TIMEOUT);
        self.round(to_all, request, |()| true).await.map_err(failed)?;
        Ok(marks)
    }

    /// Fails if a member may not know the index. A round would miss it: that ends once it has a quorum, and on a shared
    /// store it asks no other host.
    async fn ask_all_members(self: &Arc<Self>, deployment: &Deployment, index: IndexId) -> Result<Checked, Doubt> {
        let request = |_| {
            ScanIndex(Scan {
                kind: deployment.kind.clone(),
                index,
                range: no_entries(),
                limit: 1,
                with_rows: false,
            })
        };
        let (responses, mut awaited) = self.host.gather(self, request, RPC_TIMEOUT).await;
        let checked = Checked::of(responses.iter().map(|(_, (_, scanned))| &scanned.index));
        // An earlier check has waited for the hosts that are down now, or there is no revision for them to lag on.
        if checked.ever() || self.is_only_revision(deployment) {
            let (alive, _) = self.host.peers();
            awaited.retain(|host| *host == self.host.id || alive.contains(host));
        }
        let unaware = responses.iter().filter(|(_, (_, scanned))| !scanned.index.is_defined);
        awaited.extend(unaware.map(|(host, _)| *host));
        awaited.first().map_or(Ok(checked), |host| Err(Doubt::Awaits(*host)))
    }

    fn is_only_revision(&self, current: &Deployment) -> bool {
        let modules = &self.host.parts.modules;
        let first = modules.revisions(&current.kind).map(|it| it.first_since_deletion());
        first == Ok(current.revision)
            && (modules.history(&current.kind).iter()).all(|it| it.revision <= current.revision)
    }

    /// Lists those of a check's duplicates that are still there. Operators delete grains by this list, so it must be fresh.
    pub(super) async fn remaining_duplicates(
        self: &Arc<Self>,
        kind: &GrainType,
        index: &Index,
        rows: &[PageRow],
    ) -> Result<Vec<Duplicate>, CallFailure> {
        let mut remaining = Vec::new();
        for some in rows.chunks(LOOKUPS) {
            let found = try_join_all(some.iter().map(|row| self.duplicate(kind, index, row))).await?;
            remaining.extend(found.into_iter().flatten());
        }
        if remaining.is_empty() {
            self.checks.expire(kind, index.id);
        }
        Ok(remaining)
    }

    /// A row for each of the first values that several grains have.
    async fn duplicates(self: &Arc<Self>, kind: &GrainType, index: &Index) -> Result<Vec<PageRow>, CallFailure> {
        let soon = || Instant::now() + RPC_TIMEOUT;
        let (mut whole, mut last, mut duplicates) =
            (reading(kind, index, &[], soon()), None::<(Vec<u8>, bool)>, Vec::new());
        while duplicates.len() < DUPLICATES {
            (whole.wait_until, whole.deadline) = (Instant::now(), soon());
            let read = self.page(&whole).await?;
            if !read.gaps.is_empty() {
                return Err(incomplete(&read.gaps.missing(kind, Audience::Service)));
            }
            for row in &read.page.rows {
                match &mut last {
                    Some((values, is_seen)) if values == row.entry.values() => {
                        if !std::mem::replace(is_seen, true) && duplicates.len() < DUPLICATES {
                            duplicates.extend(self.duplicate(kind, index, row).await?.map(|_| row.clone()));
                        }
                    }
                    _ => last = Some((row.entry.values().to_vec(), false)),
                }
            }
            let Some(bound) = read.page.bound else { break };
            whole.range = whole.range.after(&bound);
        }
        Ok(duplicates)
    }

    /// Lists the grains that share a row's entry. It looks again, because the value may only have changed hands.
    async fn duplicate(
        self: &Arc<Self>,
        kind: &GrainType,
        index: &Index,
        row: &PageRow,
    ) -> Result<Option<Duplicate>, CallFailure> {
        let Some(values) = shown_values(index, row) else {
            return Ok(None);
        };
        let read = self
            .page(&reading(kind, index, row.entry.values(), Instant::now() + RPC_TIMEOUT))
            .await?;
        if !read.gaps.is_covered() {
            return Err(incomplete(&read.gaps.missing(kind, Audience::Service)));
        }
        let keys = read
            .page
            .rows
            .iter()
            .filter_map(|row| row.entry.key())
            .take(LACKING_KEYS);
        let keys = Vec::from_iter(keys.map(|key| key.as_str().to_owned()));
        Ok((keys.len() > 1 || !read.gaps.is_empty()).then_some(Duplicate { values, keys }))
    }
}

/// The JSON of an entry's values, unless one is `null`.
fn shown_values(index: &Index, row: &PageRow) -> Option<Vec<Box<RawValue>>> {
    let (members, mut rest) = (Members::of(&row.json)?, row.entry.values());
    let shown = index.fields.iter().map(|field| {
        let json = members.get(&field.name)?;
        let elements = if field.is_list {
            serde_json::from_str(json.get()).ok()?
        } else {
            vec![json]
        };
        elements
            .into_iter()
            .filter(|it: &&RawValue| it.get() != "null")
            .find_map(|element| {
                let mut bytes = Vec::new();
                field.kind.encode(element.get(), &mut bytes)?;
                rest = rest.strip_prefix(&bytes[..])?;
                Some(element.to_owned())
            })
    });
    shown.collect()
}
