//! Looks for the rivals of a claim on a unique value.

use std::pin::pin;
use std::time::Duration;

use granary_core::api::CallFailure;
use granary_core::id::{GrainName, GrainType};
use granary_core::system::UniqueValue;
use granary_core::time::Time;
use granary_grain::rows::finder::Rival;
use granary_grain::rows::gaps::{Audience, incomplete};
use granary_grain::rows::rivals::{contest, require_coverage, rival};
use granary_macros::boxed;
use granary_protocol::rows::layout::{Index, IndexId};
use granary_protocol::rows::page::Range;

use crate::coordinator::{Coordinator, ROUND_TIMEOUT};
use crate::pages::{Reading, no_entries};

/// Entries that are read at a time.
const PAGE: usize = 1000;
/// How often a claim that takes long makes sure that its index still exists.
const DROP_POLL: Duration = Duration::from_millis(20);

impl Coordinator {
    /// See [`RowFinder::rival`](granary_grain::rows::finder::RowFinder::rival).
    #[boxed]
    pub async fn find_rival(
        &self,
        claimant: &GrainName,
        value: UniqueValue,
        deadline: Time,
    ) -> Result<Option<Rival>, CallFailure> {
        self.host.current(&claimant.kind)?;
        let find = || {
            let ((id, values), (_, current)) = (IndexId::of(&value)?, self.host.current(&claimant.kind).ok()?);
            let (_, index) = current.contract.index_by_id(id)?;
            Some((index.clone(), values))
        };
        // A deploy may drop the index at any time. The search would take that for one which is still being built.
        let Some((index, values)) = find() else { return Ok(None) };
        let mut search = pin!(self.search(claimant, &index, values, deadline));
        loop {
            match self.until(self.later(DROP_POLL), &mut search).await {
                None | Some(Err(_)) if find().is_none() => return Ok(None),
                None => {}
                Some(found) => return found,
            }
        }
    }

    async fn search(
        &self,
        claimant: &GrainName,
        index: &Index,
        values: &[u8],
        deadline: Time,
    ) -> Result<Option<Rival>, CallFailure> {
        let (kind, value) = (&claimant.kind, index.id.unique_value(values));
        let (mut reading, mut busy) = (self.reading(kind, index, values, deadline), None);
        reading.waits_for_grains = false;
        loop {
            let read = self.scan(&reading).await?;
            let mut holders = read.page.rows.iter().filter_map(|row| row.entry.key());
            if let Some(holder) = holders.find(|key| *key != claimant.key) {
                return Ok(Some(Rival::Holder(holder)));
            }
            require_coverage(claimant, &read.gaps, read.checks.has_begun())?;
            for key in read
                .page
                .open
                .into_iter()
                .chain(read.page.wanting)
                .filter(|key| *key != claimant.key)
            {
                let (contest, grain) = (contest(claimant, &key, &value), GrainName::new(kind.clone(), key));
                let reply = self.ask(&grain, Some(contest), deadline).await?;
                match rival(index, &value, grain.key, &reply) {
                    holder @ Some(Rival::Holder(_)) => return Ok(holder),
                    other => busy = busy.or(other),
                }
            }
            match read.page.bound {
                Some(bound) => reading.range = reading.range.after(&bound),
                None => return Ok(busy),
            }
        }
    }

    /// See [`RowFinder::has_check_begun`](granary_grain::rows::finder::RowFinder::has_check_begun).
    #[boxed]
    pub async fn is_closed(&self, kind: &GrainType, index: &Index, deadline: Time) -> Result<bool, CallFailure> {
        let mut reading = self.reading(kind, index, &[], deadline);
        (reading.range, reading.wait_until) = (no_entries(), self.now());
        let read = self.scan(&reading).await?;
        match read.gaps.lacks_hosts {
            true => Err(incomplete(&read.gaps.missing(kind, Audience::User))),
            false => Ok(read.checks.has_begun()),
        }
    }

    /// All entries with a prefix.
    pub(crate) fn reading(&self, kind: &GrainType, index: &Index, prefix: &[u8], deadline: Time) -> Reading {
        Reading {
            kind: kind.clone(),
            index: index.clone(),
            range: Range::prefix(prefix),
            limit: PAGE,
            with_rows: true,
            wait_until: self.later(ROUND_TIMEOUT),
            waits_for_grains: true,
            deadline,
        }
    }
}
