//! Finds the values of a unique index that several grains have.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use granary_api::rows::Duplicate;
use granary_core::api::CallFailure;
use granary_core::backoff::Backoff;
use granary_core::id::{GrainKey, GrainName, GrainType};
use granary_core::system::SystemWork;
use granary_protocol::rows::layout::{Index, Members};
use granary_protocol::rows::page::{Entry, PageRow};
use granary_storage::LACKING_KEYS;
use serde_json::value::RawValue;
use tokio::time::Instant;

use super::RowService;
use super::doubts::Doubt;
use super::gaps::{Audience, incomplete};
use super::unique::reading;
use crate::local_host::RPC_TIMEOUT;

/// The values that a check lists.
const DUPLICATES: usize = 100;
/// How many of them are looked up again at a time.
const LOOKUPS: usize = 8;
/// The pauses while a grain is too busy to be sealed.
const SEAL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));

impl RowService {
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
            self.attempts.expire(kind, index.id);
        }
        Ok(remaining)
    }

    /// A row for each of the first values that several grains have.
    pub(super) async fn duplicates(self: &Arc<Self>, kind: &GrainType, index: &Index) -> Result<Vec<PageRow>, Doubt> {
        let soon = || Instant::now() + RPC_TIMEOUT;
        let (mut whole, mut last, mut duplicates) =
            (reading(kind, index, &[], soon()), None::<(Vec<u8>, bool)>, Vec::new());
        while duplicates.len() < DUPLICATES {
            (whole.wait_until, whole.deadline) = (Instant::now(), soon());
            let read = self.page(&whole).await?;
            if !read.gaps.is_empty() {
                return Err(incomplete(&read.gaps.missing(kind, Audience::Service)).into());
            }
            for some in read.page.pending.chunks(LOOKUPS) {
                let found = try_join_all(some.iter().map(|entry| self.late_duplicate(kind, index, entry))).await?;
                duplicates.extend(found.into_iter().flatten());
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
        duplicates.sort_by(|a, b| a.entry.values().cmp(b.entry.values()));
        duplicates.dedup_by(|a, b| a.entry.values() == b.entry.values());
        duplicates.truncate(DUPLICATES);
        Ok(duplicates)
    }

    /// Waits for a grain that may be about to commit a value which another one has. Returns that one's row if it has done so.
    async fn late_duplicate(
        self: &Arc<Self>,
        kind: &GrainType,
        index: &Index,
        entry: &Entry,
    ) -> Result<Option<PageRow>, Doubt> {
        let read = self
            .page(&reading(kind, index, entry.values(), Instant::now() + RPC_TIMEOUT))
            .await?;
        if !read.gaps.is_empty() {
            return Err(incomplete(&read.gaps.missing(kind, Audience::Service)).into());
        }
        let mut others = read.page.rows.into_iter().filter(|row| row.entry != *entry);
        let holder = others.next().filter(|row| shown_values(index, row).is_some());
        let Some((holder, key)) = holder.zip(entry.key()) else {
            return Ok(None);
        };
        self.seal(kind, &key).await?;
        Ok(self.duplicate(kind, index, &holder).await?.map(|_| holder))
    }

    /// Waits for a grain's running turn, and decides all its commits that are in doubt.
    pub(super) async fn seal(&self, kind: &GrainType, key: &GrainKey) -> Result<(), Doubt> {
        let (grain, mut backoff) = (GrainName::new(kind.clone(), key.clone()), SEAL_BACKOFF);
        let until = Instant::now() + RPC_TIMEOUT;
        tracing::debug!(%grain, "sealing a grain for the check of a unique index");
        loop {
            match self.host.calls.peek::<bool>(&grain, SystemWork::Seal).await {
                Ok(_) => return Ok(()),
                Err(failure) if failure.code.is_retryable() && Instant::now() < until => {}
                Err(failure) => return Err(Doubt::Undecided(key.clone(), failure.detail)),
            }
            tokio::time::sleep(backoff.advance()).await;
        }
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
