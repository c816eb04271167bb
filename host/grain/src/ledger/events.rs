//! The ledger's rules for topics: appending a turn's events, and trimming their history.

use std::sync::Arc;

use granary_core::system::{Cursor, Edit, HISTORY_BYTE_LIMIT, HISTORY_LIMIT, Publication, Run, Topics};

use super::Ledger;
use crate::staged::{StagedEvents, TurnEffects};

impl Ledger {
    /// See [`Topics::read`].
    pub(crate) fn read_topic(&self, topic: &str, cursor: Option<Cursor>) -> Run {
        let read = self.state.as_ref().map(|state| state.topics.read(topic, cursor));
        read.unwrap_or_default()
    }

    /// Takes over the ephemeral events of a read.
    pub(crate) fn accept_read(&mut self, turn: TurnEffects) {
        if let Some(staged) = turn.events {
            self.publication().ephemeral.extend(staged.ephemeral);
        }
    }

    /// What has been published since the last call.
    pub(crate) fn take_publication(&mut self) -> Option<Publication> {
        self.publication.take()
    }

    pub(super) fn accept_events(&mut self, staged: StagedEvents) {
        for (topic, run) in staged.runs {
            for (offset, event) in (run.after.offset + 1..).zip(&run.events) {
                self.edit(Edit::Event((topic.clone(), offset), Some(event.clone())));
            }
            if !run.changes.is_empty() {
                let Cursor { epoch, offset } = run.after;
                self.edit(Edit::Epoch((topic.clone(), offset), Some(epoch as u32)));
            }
            self.edit(Edit::Topic(topic.clone(), Some(run.end())));
            self.trim_epochs(&topic);
            while let Some((trimmed, oldest)) = next_to_evict(&self.state_mut().topics, &topic) {
                self.edit(Edit::Event((trimmed.clone(), oldest), None));
                self.trim_epochs(&trimmed);
            }
            self.publication().runs.push((topic, Arc::new(run)));
        }
        self.publication().ephemeral.extend(staged.ephemeral);
    }

    /// Keeps the epochs of the topic's events, and that of the position before the first.
    fn trim_epochs(&mut self, topic: &Arc<str>) {
        let Some(ring) = self.state_mut().topics.rings.get(topic) else {
            return;
        };
        let first = ring
            .head
            .map_or(0, |head| head.offset.saturating_sub(ring.events.len() as u64));
        for last in Vec::from_iter(ring.epochs.range(..first).map(|(last, _)| *last)) {
            self.edit(Edit::Epoch((topic.clone(), last), None));
        }
    }

    pub(super) fn remove_topics(&mut self) {
        let mut edits = Vec::new();
        for (topic, ring) in self.state.iter().flat_map(|state| &state.topics.rings) {
            let offsets = ring.events.keys();
            edits.extend(offsets.map(|offset| Edit::Event((topic.clone(), *offset), None)));
            edits.extend(ring.epochs.keys().map(|last| Edit::Epoch((topic.clone(), *last), None)));
            edits.push(Edit::Topic(topic.clone(), None));
        }
        self.remove(edits);
    }

    /// Empties the topics after the grain's state was replaced. Each goes on in a new epoch: if it were removed, its
    /// subscribers would be left at [`Cursor::START`], which is in every history, and miss the next replacement.
    pub(super) fn restart_topics(&mut self) {
        let topics = self.state.iter().flat_map(|state| state.topics.rings.keys().cloned());
        let topics: Vec<Arc<str>> = topics.collect();
        self.remove_topics();
        for topic in topics {
            let epoch = self.rng.draw().max(1);
            self.edit(Edit::Topic(topic, Some(Cursor { epoch, offset: 0 })));
        }
        // For the subscribers of topics that have had no event.
        self.publication()
            .runs
            .push((Publication::REPLACED.into(), Arc::default()));
    }

    /// Makes edits that subscribers have to find out about.
    pub(super) fn remove(&mut self, edits: Vec<Edit>) {
        if !edits.is_empty() {
            self.publication().has_removed = true;
        }
        edits.into_iter().for_each(|edit| self.edit(edit));
    }

    fn publication(&mut self) -> &mut Publication {
        self.publication.get_or_insert_default()
    }
}

/// The next event to drop after `topic` has grown. The largest topic pays, so a busy one cannot flush a quiet one.
fn next_to_evict(topics: &Topics, topic: &str) -> Option<(Arc<str>, u64)> {
    let (topic, ring) = match topics.rings.get_key_value(topic)? {
        (topic, ring) if ring.events.len() > HISTORY_LIMIT => (topic, ring),
        _ if topics.bytes > HISTORY_BYTE_LIMIT => topics.rings.iter().max_by_key(|(_, ring)| ring.bytes)?,
        _ => return None,
    };
    Some((topic.clone(), *ring.events.keys().next()?))
}
