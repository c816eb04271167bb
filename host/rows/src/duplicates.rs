//! Finds the values of a unique index that several grains have.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;
use granary_core::api::CallFailure;
use granary_core::backoff::Backoff;
use granary_core::id::{GrainKey, GrainName, GrainType};
use granary_grain::rows::gaps::{Audience, incomplete};
use granary_macros::boxed;
use granary_protocol::rows::layout::{Index, Members};
use granary_protocol::rows::page::{Entry, Page, PageRow, Range};
use granary_protocol::rows::reads::LACKING_KEYS;
use granary_protocol::rows::rules::Rule;
use serde_json::value::RawValue;

use crate::coordinator::{Coordinator, ROUND_TIMEOUT};
use crate::doubts::Doubt;

/// The values that a check lists.
const DUPLICATES: usize = 100;
/// How many of them are looked up again at a time.
const LOOKUPS: usize = 8;
/// How often a check reads a page that has gaps.
const PAGE_TRIES: usize = 2;
/// The pauses while a grain is too busy to be sealed.
const SEAL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));

/// A value of a unique index that several grains have.
#[derive(Debug)]
pub struct Duplicate {
    /// The JSON of each field.
    pub values: Vec<Box<RawValue>>,
    /// The first of those grains.
    pub keys: Vec<String>,
}

impl Coordinator {
    /// Lists those of a check's duplicates that are still there. Operators delete grains by this list, so it must be fresh.
    #[boxed]
    pub async fn remaining_duplicates(
        &self,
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
            self.host.state().attempts.expire(kind, index.id, self.now());
        }
        Ok(remaining)
    }

    /// A row for each of the first values that several grains have.
    pub(crate) async fn duplicates(&self, kind: &GrainType, index: &Index) -> Result<Vec<PageRow>, Doubt> {
        let (mut range, mut last, mut duplicates) = (Range::prefix(&[]), None::<Entry>, BTreeMap::new());
        while duplicates.len() < DUPLICATES {
            let page = self.whole_page(kind, index, &range).await?;
            // The values that need a second look, each with the grains that may be about to commit it.
            let mut suspects: BTreeMap<&[u8], Vec<GrainKey>> = BTreeMap::new();
            for entry in &page.pending {
                suspects.entry(entry.values()).or_default().extend(entry.key());
            }
            for rows in page.rows.chunk_by(|a, b| a.entry.values() == b.entry.values()) {
                let values = rows[0].entry.values();
                if rows.len() > 1 || last.as_ref().is_some_and(|last| last.values() == values) {
                    match shown_values(index, &rows[0]) {
                        Some(_) => _ = suspects.entry(values).or_default(),
                        None => _ = suspects.remove(values),
                    }
                }
            }
            suspects.retain(|values, _| !duplicates.contains_key(*values));
            for some in Vec::from_iter(suspects).chunks(LOOKUPS) {
                if duplicates.len() < DUPLICATES {
                    let looks = Vec::from_iter(some.iter().map(|it| self.shared_row(kind, index, it.0, &it.1)));
                    let found = try_join_all(looks).await?.into_iter().flatten();
                    duplicates.extend(found.map(|row| (row.entry.values().to_vec(), row)));
                }
            }
            last = page.rows.last().map(|row| row.entry.clone()).or(last);
            let Some(bound) = page.bound else { break };
            range = range.after(&bound);
        }
        Ok(duplicates.into_values().take(DUPLICATES).collect())
    }

    /// One of the rows with these values, if there are several once the turns of the `pending` grains have ended.
    async fn shared_row(
        &self,
        kind: &GrainType,
        index: &Index,
        values: &[u8],
        pending: &[GrainKey],
    ) -> Result<Option<PageRow>, Doubt> {
        let range = Range::prefix(values);
        let mut rows = self.whole_page(kind, index, &range).await?.rows;
        let Some(holder) = rows.first().filter(|row| shown_values(index, row).is_some()) else {
            return Ok(None);
        };
        let rivals = Vec::from_iter(pending.iter().filter(|key| holder.entry.key().as_ref() != Some(*key)));
        if rows.len() == 1 && !rivals.is_empty() && Rule::AwaitClaimants.holds() {
            for key in rivals {
                self.seal(kind, key).await?;
            }
            rows = self.whole_page(kind, index, &range).await?.rows;
        }
        Ok(rows.into_iter().nth(1))
    }

    /// A page without gaps. A transient gap must not cost the whole check.
    pub(crate) async fn whole_page(&self, kind: &GrainType, index: &Index, range: &Range) -> Result<Page, CallFailure> {
        let mut tries = 1..PAGE_TRIES;
        loop {
            let mut reading = self.reading(kind, index, &[], self.later(ROUND_TIMEOUT));
            reading.range = range.clone();
            let read = self.page(&reading).await?;
            if read.gaps.is_empty() {
                return Ok(read.page);
            }
            tries
                .next()
                .ok_or_else(|| incomplete(&read.gaps.missing(kind, Audience::Service)))?;
        }
    }

    /// Waits for a grain's running turn, and decides all its commits that are in doubt.
    pub(crate) async fn seal(&self, kind: &GrainType, key: &GrainKey) -> Result<(), Doubt> {
        let (grain, mut backoff) = (GrainName::new(kind.clone(), key.clone()), SEAL_BACKOFF);
        let until = self.later(ROUND_TIMEOUT);
        tracing::debug!(%grain, "sealing a grain for the check of a unique index");
        loop {
            match self.host.seal(&grain).await {
                Ok(_) => return Ok(()),
                Err(failure) if failure.code.is_retryable() && self.now() < until => {}
                Err(failure) => return Err(Doubt::Undecided(key.clone(), failure.detail)),
            }
            self.host.sleep(backoff.advance()).await;
        }
    }

    /// Lists the grains that share a row's entry. It looks again, because the value may only have changed hands.
    pub(crate) async fn duplicate(
        &self,
        kind: &GrainType,
        index: &Index,
        row: &PageRow,
    ) -> Result<Option<Duplicate>, CallFailure> {
        let Some(values) = shown_values(index, row) else {
            return Ok(None);
        };
        let read = self
            .page(&self.reading(kind, index, row.entry.values(), self.later(ROUND_TIMEOUT)))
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

/// The first row of a page whose unique value the next one has too.
pub(crate) fn first_doubled(index: &Index, rows: &[PageRow]) -> Option<PageRow> {
    let mut groups = index
        .is_unique
        .then_some(rows)?
        .chunk_by(|a, b| a.entry.values() == b.entry.values());
    let found = groups.find(|rows| rows.len() > 1 && shown_values(index, &rows[0]).is_some());
    found.map(|rows| rows[0].clone())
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
