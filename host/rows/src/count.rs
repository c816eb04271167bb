//! Counts the grains in a range from the replicas' entries.
//!
//! It merges the entries as a page does. Adding up each replica's own count would count a grain once per replica, and
//! include rows that no quorum has.
//!
//! **Not here:** which counts are valid, and what they say ([`granary_grain::rows::counting`]).

use std::time::Duration;

use granary_core::api::{CallFailure, Committed};
use granary_core::id::GrainType;
use granary_grain::rows::bodies::Count;
use granary_grain::rows::counting::Counting;
use granary_grain::rows::footprint::Footprint;
use granary_grain::rows::gaps::Gaps;
use granary_grain::rows::lookup::Plan;
use granary_macros::boxed;

use crate::coordinator::Coordinator;
use crate::lookup::first_reading;

impl Coordinator {
    /// Returns the count that `lookup` was planned for, and what it depends on.
    #[boxed]
    pub async fn count(
        &self,
        kind: &GrainType,
        lookup: &Plan,
        timeout: Duration,
    ) -> Result<(Count, Footprint), CallFailure> {
        let mut reading = first_reading(kind, lookup, self.now(), timeout);
        let (mut counting, mut gaps) = (Counting::new(lookup.limit), Gaps::default());
        while let Some(entries) = counting.next_round() {
            // A count has no cursor, so unlike a page it cannot end early.
            if self.now() >= reading.deadline {
                return Err(CallFailure::deadline(Committed::No));
            }
            reading.limit = entries;
            let read = self.page(&reading).await?;
            counting.add(&read.page.rows);
            gaps.add(read.gaps);
            match read.page.bound {
                Some(bound) if gaps.is_empty() || lookup.is_partial => reading.range = reading.range.after(&bound),
                _ => break,
            }
        }
        if !gaps.is_empty() {
            self.host.note_incomplete_lookup();
        }
        Ok(counting.finish(lookup.missing(kind, &gaps)?))
    }
}
