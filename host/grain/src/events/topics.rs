//! Appends a turn's events to their topics, and trims the history.

use std::sync::Arc;

use granary_core::system::{Cursor, Edit, HISTORY_BYTE_LIMIT, HISTORY_LIMIT, Publication, Run, Topics};

use super::StagedEvents;
use crate::ledger::Ledger;
use crate::staged::TurnEffects;

/// See [`Topics::read`].
pub(crate) fn read_topic(ledger: &Ledger, topic: &str, cursor: Option<Cursor>) -> Run {
    let read = ledger.state().map(|state| state.topics.read(topic, cursor));
    read.unwrap_or_default()
}

/// Takes over the ephemeral events of a read.
pub(crate) fn accept_read(ledger: &mut Ledger, turn: TurnEffects) {
    if let Some(staged) = turn.events {
        publication(ledger).ephemeral.extend(staged.ephemeral);
    }
}

/// What has been published since the last call.
pub(crate) fn take_publication(ledger: &mut Ledger) -> Option<Publication> {
    ledger.publication.take()
}

pub(crate) fn accept_events(ledger: &mut Ledger, staged: StagedEvents) {
    for (topic, run) in staged.runs {
        for (offset, event) in (run.after.offset + 1..).zip(&run.events) {
            ledger.edit(Edit::Event((topic.clone(), offset), Some(event.clone())));
        }
        if !run.changes.is_empty() {
            let Cursor { epoch, offset } = run.after;
            ledger.edit(Edit::Epoch((topic.clone(), offset), Some(epoch as u32)));
        }
        ledger.edit(Edit::Topic(topic.clone(), Some(run.end())));
        trim_epochs(ledger, &topic);
        while let Some((trimmed, oldest)) = next_to_evict(&ledger.state_mut().topics, &topic) {
            ledger.edit(Edit::Event((trimmed.clone(), oldest), None));
            trim_epochs(ledger, &trimmed);
        }
        publication(ledger).runs.push((topic, Arc::new(run)));
    }
    publication(ledger).ephemeral.extend(staged.ephemeral);
}

/// Keeps the epochs of the topic's events, and that of the position before the first.
fn trim_epochs(ledger: &mut Ledger, topic: &Arc<str>) {
    let Some(ring) = ledger.state_mut().topics.rings.get(topic) else {
        return;
    };
    let first = ring
        .head
        .map_or(0, |head| head.offset.saturating_sub(ring.events.len() as u64));
    for last in Vec::from_iter(ring.epochs.range(..first).map(|(last, _)| *last)) {
        ledger.edit(Edit::Epoch((topic.clone(), last), None));
    }
}

pub(crate) fn remove_topics(ledger: &mut Ledger) {
    let mut edits = Vec::new();
    for (topic, ring) in ledger.state().into_iter().flat_map(|state| &state.topics.rings) {
        let offsets = ring.events.keys();
        edits.extend(offsets.map(|offset| Edit::Event((topic.clone(), *offset), None)));
        edits.extend(ring.epochs.keys().map(|last| Edit::Epoch((topic.clone(), *last), None)));
        edits.push(Edit::Topic(topic.clone(), None));
    }
    remove(ledger, edits);
}

/// Empties the topics after the grain's state was replaced. Each goes on in a new epoch: if it were removed, its
/// subscribers would be left at [`Cursor::START`], which is in every history, and miss the next replacement.
pub(crate) fn restart_topics(ledger: &mut Ledger) {
    let topics = ledger
        .state()
        .into_iter()
        .flat_map(|state| state.topics.rings.keys().cloned());
    let topics: Vec<Arc<str>> = topics.collect();
    remove_topics(ledger);
    for topic in topics {
        let epoch = ledger.rng.draw().max(1);
        ledger.edit(Edit::Topic(topic, Some(Cursor { epoch, offset: 0 })));
    }
    // For the subscribers of topics that have had no event.
    publication(ledger)
        .runs
        .push((Publication::REPLACED.into(), Arc::default()));
}

/// Makes edits that subscribers have to find out about.
pub(crate) fn remove(ledger: &mut Ledger, edits: Vec<Edit>) {
    if !edits.is_empty() {
        publication(ledger).has_removed = true;
    }
    edits.into_iter().for_each(|edit| ledger.edit(edit));
}

fn publication(ledger: &mut Ledger) -> &mut Publication {
    ledger.publication.get_or_insert_default()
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
