//! What must hold for the durable history. Every message and schedule has an id that is unique in the run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// What a commit means to guests.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// A message to this grain, to be delivered in order.
    Sent(usize, u64),
    /// A message that has no place in the order yet.
    Delayed(u64),
    Scheduled(u64),
    Ran(u64),
    GaveUp(u64),
    Deleted,
}

#[derive(Debug, Default)]
pub(super) struct Oracle {
    /// Pending messages by sender and target.
    ordered: BTreeMap<(usize, usize), VecDeque<u64>>,
    delayed: BTreeSet<u64>,
    /// Pending schedules with their grains.
    scheduled: BTreeSet<(usize, u64)>,
    pub(super) runs: usize,
    pub(super) dead_letters: usize,
}

impl Oracle {
    pub(super) fn durable(&mut self, grain: usize, event: Event) -> Result<(), String> {
        match event {
            Event::Sent(target, id) => self.ordered.entry((grain, target)).or_default().push_back(id),
            Event::Delayed(id) => drop(self.delayed.insert(id)),
            Event::Scheduled(id) => drop(self.scheduled.insert((grain, id))),
            Event::Deleted => self.scheduled.retain(|(owner, _)| *owner != grain),
            Event::Ran(id) | Event::GaveUp(id) => {
                self.runs += 1;
                self.dead_letters += usize::from(matches!(event, Event::GaveUp(_)));
                let mut queues = self.ordered.iter_mut().filter(|((_, target), _)| *target == grain);
                let is_next = queues.any(|(_, queue)| queue.pop_front_if(|next| *next == id).is_some());
                if !(is_next || self.delayed.remove(&id) || self.scheduled.remove(&(grain, id))) {
                    return Err(format!(
                        "{id} ran at grain {grain} twice, out of order or unsent: {self:?}"
                    ));
                }
            }
        }
        Ok(())
    }

    pub(super) fn is_drained(&self) -> bool {
        self.ordered.values().all(VecDeque::is_empty) && self.delayed.is_empty() && self.scheduled.is_empty()
    }
}
