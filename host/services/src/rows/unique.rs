//! Looks for the rivals of a claim, and checks a new unique index for the duplicates that were there before it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use granary_api::rows::Duplicate;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, GrainType, Revision};
use granary_core::system::{Contest, Stance, UniqueValue};
use granary_protocol::rows::layout::{Index, IndexId, Members};
use granary_protocol::rows::page::{PageRow, Range};
use granary_runtime::activation::Rival;
use granary_runtime::modules::Deployment;
use granary_storage::LACKING_KEYS;
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::time::Instant;

use super::gaps::{Audience, incomplete};
use super::replicas::{CountRows, Reach, SetChecked};
use super::{Reading, RowService};
use crate::local_host::RPC_TIMEOUT;

/// Entries per page of a check.
const PAGE: usize = 1000;
/// The values that a check lists.
const DUPLICATES: usize = 100;
/// After a check that has found duplicates, the next one waits this long, or this many times as long as it took.
const REST: Duration = Duration::from_millis(500);
const REST_FACTOR: u32 = 10;
/// For how long after the beginning of a check callers wait for its result.
pub(super) const CHECK_WAIT: Duration = Duration::from_secs(1);

/// The last check of each index that has needed one.
#[derive(Debug, Default)]
pub(super) struct Checks(Mutex<HashMap<(GrainType, IndexId), watch::Sender<Check>>>);

#[derive(Debug)]
struct Check {
    revision: Revision,
    began: Instant,
    /// When the next check may begin; `None` while this one runs.
    next: Option<Instant>,
    /// The result, and meanwhile that of the previous check. `None` after a failure.
    duplicates: Option<Vec<Duplicate>>,
}

impl Checks {
    /// Follows an index's check. Returns a sender as well if the caller has to run it.
    fn join(&self, deployment: &Deployment, index: IndexId) -> (watch::Receiver<Check>, Option<watch::Sender<Check>>) {
        let (mut all, now) = (self.0.lock().expect("no panic under this lock"), Instant::now());
        let (key, revision) = ((deployment.kind.clone(), index), deployment.revision);
        let last = all.get(&key).filter(|last| last.borrow().revision == revision);
        if let Some(last) = last.filter(|last| last.borrow().next.is_none_or(|next| now < next)) {
            return (last.subscribe(), None);
        }
        let (sender, receiver) = watch::channel(Check {
            revision,
            began: now,
            next: None,
            duplicates: last.and_then(|last| last.borrow().duplicates.clone()),
        });
        all.insert(key, sender.clone());
        (receiver, Some(sender))
    }

    /// Forgets the indexes for which `is_current` is false.
    pub(super) fn retain(&self, is_current: impl Fn(&GrainType, IndexId) -> bool) {
        let mut all = self.0.lock().expect("no panic under this lock");
        all.retain(|(kind, index), _| is_current(kind, *index));
    }
}

impl RowService {
    /// See [`RowFinder::rival`](granary_runtime::activation::RowFinder::rival).
    pub(super) async fn find_rival(
        self: &Arc<Self>,
        claimant: &GrainName,
        value: UniqueValue,
        deadline: Instant,
    ) -> Result<Option<Rival>, CallFailure> {
        let (kind, current) = (
            &claimant.kind,
            self.host.parts.modules.revisions(&claimant.kind)?.current(),
        );
        let found = IndexId::of(&value).and_then(|(id, values)| {
            let index = current.contract.indexes().find(|(_, index)| index.id == id)?.1;
            Some((index, values))
        });
        // A deploy has dropped the index meanwhile.
        let Some((index, values)) = found else { return Ok(None) };
        let (mut reading, mut busy) = (reading(kind, index, values, deadline), None);
        reading.waits_for_grains = false;
        loop {
            let read = self.scan(&reading).await?;
            let mut holders = read.page.rows.iter().filter_map(|row| row.entry.key());
            if let Some(holder) = holders.find(|key| *key != claimant.key) {
                return Ok(Some(Rival::Holder(holder)));
            }
            // Any grain that a new index lacks may have the value. Once it is checked, such a grain has to claim too.
            let lacks_others = read.gaps.lacking > u64::from(read.gaps.lacking_keys.contains(&claimant.key));
            if !read.gaps.is_covered() {
                return Err(incomplete(&read.gaps.missing(kind, Audience::User)));
            }
            if lacks_others && read.checked.iter().all(Option::is_none) {
                let detail = format!(
                    "a new unique index takes no values until all grains are upgraded (see `granary indexes {kind}`)"
                );
                return Err(CallFailure::before(Code::Incomplete, detail));
            }
            for key in read
                .page
                .open
                .into_iter()
                .chain(read.page.wanting)
                .filter(|key| *key != claimant.key)
            {
                let contest = Contest {
                    value: value.clone(),
                    has_priority: claimant.key < key,
                };
                let reply = self
                    .ask(&GrainName::new(kind.clone(), key.clone()), Some(contest), deadline)
                    .await?;
                let row = reply.row.as_ref().and_then(|row| Members::of(row.json.as_ref()?));
                if row.is_some_and(|row| index.unique_values(&row).any(|held| held == value)) {
                    return Ok(Some(Rival::Holder(key)));
                }
                busy = busy.or((reply.stance == Stance::Busy).then_some(Rival::Busy(key)));
            }
            match read.page.bound {
                Some(bound) => reading.range = reading.range.after(&bound),
                None => return Ok(busy),
            }
        }
    }

    /// Returns `None` if a unique index is known to have no duplicates, given what the hosts have `checked`. Otherwise
    /// returns its duplicates, if a check has listed them by `until`.
    pub(super) async fn doubt_uniqueness(
        self: &Arc<Self>,
        deployment: &Arc<Deployment>,
        index: &Index,
        checked: &[Option<Revision>],
        until: Instant,
    ) -> Option<Option<Vec<Duplicate>>> {
        // One host alone may have missed that the index was dropped and added again.
        if checked.iter().all(Option::is_some) || checked.contains(&Some(deployment.revision)) {
            return None;
        }
        let (mut progress, is_new) = self.checks.join(deployment, index.id);
        if let Some(progress) = is_new {
            let (this, deployment, index) = (self.clone(), deployment.clone(), index.clone());
            // In a task of its own, because a large index takes longer than any one caller waits.
            tokio::spawn(async move {
                let (began, found) = (Instant::now(), this.check(&deployment, &index).await);
                if let Err(failure) = &found {
                    tracing::debug!(kind = %deployment.kind, %failure, "cannot check a unique index yet");
                }
                let rest = match found {
                    Ok(_) => REST.max(began.elapsed() * REST_FACTOR),
                    Err(_) => began.elapsed(),
                };
                progress.send_modify(|it| (it.next, it.duplicates) = (Some(Instant::now() + rest), found.ok()));
            });
        }
        // A small index is checked at once. A large one must not hold up every lookup for as long as its check runs.
        let until = until.min(progress.borrow().began + CHECK_WAIT);
        (tokio::time::timeout_at(until, progress.wait_for(|check| check.next.is_some())).await).ok();
        let check = progress.borrow();
        // Only a check that has just ended vouches for the index.
        let duplicates = check
            .duplicates
            .clone()
            .filter(|it| !it.is_empty() || check.next.is_some());
        duplicates
            .as_ref()
            .is_none_or(|it| !it.is_empty())
            .then_some(duplicates)
    }

    /// See [`RowFinder::is_checked`](granary_runtime::activation::RowFinder::is_checked).
    pub(super) async fn was_checked(
        self: &Arc<Self>,
        kind: &GrainType,
        index: &Index,
        deadline: Instant,
    ) -> Result<bool, CallFailure> {
        let read = self.index_state(kind, index, Instant::now(), deadline).await?;
        match read.gaps.lacks_hosts {
            true => Err(incomplete(&read.gaps.missing(kind, Audience::User))),
            false => Ok(read.checked.iter().any(Option::is_some)),
        }
    }

    /// Goes through a unique index, and tells the hosts if it has no duplicates.
    async fn check(self: &Arc<Self>, deployment: &Deployment, index: &Index) -> Result<Vec<Duplicate>, CallFailure> {
        let (kind, soon) = (&deployment.kind, || Instant::now() + RPC_TIMEOUT);
        if !self.is_known_to_all(kind, index.id).await {
            return Err(CallFailure::before(
                Code::Incomplete,
                "a host has yet to learn of the index",
            ));
        }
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
                            duplicates.extend(self.duplicate(kind, index, row).await?);
                        }
                    }
                    _ => last = Some((row.entry.values().to_vec(), false)),
                }
            }
            let Some(bound) = read.page.bound else { break };
            whole.range = whole.range.after(&bound);
        }
        if duplicates.is_empty() {
            let request = |_, _| SetChecked(kind.clone(), index.id, deployment.revision);
            self.round((Reach::All, soon()), request, |()| true).await?;
        }
        Ok(duplicates)
    }

    /// A host that does not know an index yet lets its grains take values without a claim. A round would miss such a
    /// host: it ends once it has a quorum, and on a shared store it asks no other host.
    async fn is_known_to_all(self: &Arc<Self>, kind: &GrainType, index: IndexId) -> bool {
        let (responses, silent) = self.host.gather(self, |_| CountRows(kind.clone()), RPC_TIMEOUT).await;
        let (alive, _) = self.host.peers();
        let mut tables = responses.into_iter().map(|(_, (_, table))| table);
        tables.all(|table| table.is_some_and(|it| it.indexes.contains_key(&index)))
            && !silent.iter().any(|host| alive.contains(host))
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

fn reading(kind: &GrainType, index: &Index, prefix: &[u8], deadline: Instant) -> Reading {
    Reading {
        kind: kind.clone(),
        index: index.clone(),
        range: Range::prefix(prefix),
        limit: PAGE,
        wait_until: Instant::now() + RPC_TIMEOUT,
        waits_for_grains: true,
        deadline,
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
