//! The gate for events: a turn's publication leaves once everything that it could reveal is durable.

use std::sync::Arc;

use granary_core::api::Durability;
use granary_core::id::Lsn;

use super::pipeline::Pending;
use super::{Activation, Now, Output, Phase};
use crate::events::topics;
use crate::rules::Rule;

impl Activation {
    /// Queues what the last turn has published. `commit` is the position of its commit, if it made one.
    pub(super) fn queue_publication(&mut self, now: Now, commit: Option<Lsn>) {
        let Some(active) = &mut self.effects else { return };
        let Some(publication) = topics::take_publication(&mut active.ledger) else {
            return;
        };
        // Ephemeral events wait as long as the turn's reply does. Durable ones wait whatever the type promises.
        let is_durable = !publication.runs.is_empty() || publication.has_removed;
        let commit = commit.filter(|_| is_durable || self.durability == Durability::Committed);
        let place = self.horizon.max(commit.unwrap_or_default());
        if place > now.durable {
            // This keeps the activation until then, and bounds the queue.
            self.pipeline.push(Pending {
                place,
                bytes: publication.cost(),
                answer: None,
            });
        }
        active.publications.push_back((place, Arc::new(publication)));
    }

    /// Releases the publications whose commits are durable, in order.
    pub(super) fn publish(&mut self, now: Now, out: &mut Vec<Output>) {
        if self.effects.is_none() {
            return;
        }
        let is_appending = matches!(
            self.phase,
            Phase::Committing(..) | Phase::Recording(..) | Phase::Switching(..) | Phase::Leaving
        );
        if !is_appending {
            self.queue_publication(now, None);
        }
        let Some(active) = &mut self.effects else { return };
        let is_due = |place: Lsn| (place <= now.durable && !now.is_speculative) || !Rule::Gate.holds();
        while let Some((_, publication)) = active.publications.pop_front_if(|(place, _)| is_due(*place)) {
            out.push(Output::Publish(publication));
        }
    }

    /// Whether the activation ends because the grain continues on another host.
    pub fn is_displaced(&self) -> bool {
        self.ousted || self.departing
    }
}
