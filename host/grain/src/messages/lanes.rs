//! The sending side of an activation: which committed messages leave, and when.
//!
//! This is soft state. A new activation rebuilds it from the outbox, and receivers skip what they have already run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use granary_core::backoff::doubled;
use granary_core::id::GrainName;
use granary_core::system::{Batch, Message, Receipt, Sender, WaitId};
use granary_core::time::Time;

/// Batches that one grain has in flight, not counting retries. Keeps a fan-out from starving other senders.
const WINDOW: usize = 128;
/// Messages in a batch.
const BATCH_MESSAGES: usize = 256;
/// Bytes after which a batch takes no more messages, well below a mailbox's limit.
const BATCH_BYTES: usize = 256 << 10;
/// Acknowledged messages, and their bytes, that an idle grain leaves in its outbox until its next turn or wake-up.
/// Removing each at once would cost a third commit per message.
const LAZY_MESSAGES: usize = 16;
const LAZY_BYTES: usize = 16 << 10;
const BACKOFF_FIRST_MS: u64 = 200;
/// Bounds how long messages keep waiting after their receiver has recovered.
const BACKOFF_MOST_MS: u64 = 10_000;
/// Their pauses add up to a minute. Fewer are normal in a fail-over or an upgrade.
const STALL_FAILURES: u32 = 11;

/// A batch for the driver to deliver. It must report the outcome with
/// [`Input::Delivered`](crate::activation::Input::Delivered).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shipment {
    /// The receiver.
    pub target: GrainName,
    /// How long to wait first. Zero unless this is a retry.
    pub backoff_ms: u64,
    /// If set, the driver must first confirm with a quorum that the activation still owns its grain.
    pub ticket: Option<u64>,
    /// Since when this activation has had the first of the messages.
    pub since: Time,
    generation: u64,
    clock: u64,
    pub(crate) messages: Vec<(u64, Arc<Message>)>,
}

impl Shipment {
    /// The method of the first message.
    pub fn method(&self) -> Option<&Arc<str>> {
        self.messages.first().map(|(_, message)| &message.method)
    }

    /// The batch, as sent by `grain`.
    pub fn into_batch(self, grain: GrainName) -> Batch {
        Batch {
            sender: Sender {
                grain,
                generation: self.generation,
            },
            clock: self.clock,
            ticket: self.ticket,
            messages: self.messages,
        }
    }
}

/// The unacknowledged messages of one activation, by target.
#[derive(Debug, Default)]
pub struct Lanes {
    /// Each lane has messages, and is either in `ready` or has one batch in flight.
    lanes: BTreeMap<GrainName, Lane>,
    /// Lanes waiting for room in the window, and lanes that need none.
    ready: VecDeque<GrainName>,
    retries: Vec<GrainName>,
    in_flight: usize,
    /// Acknowledged messages that are still in the outbox.
    acknowledged: Vec<u64>,
    acknowledged_bytes: usize,
    /// Messages up to this number are from earlier activations.
    inherited: u64,
}

#[derive(Debug, Default)]
struct Lane {
    /// Each message with its number, and when it became sendable.
    queue: VecDeque<(u64, Arc<Message>, Time)>,
    /// Whether the batch in flight counts against the window.
    is_counted: bool,
    /// Failed attempts to deliver the first message.
    failures: u32,
    ticket: Option<u64>,
    /// Whether the last batch had only the replies to tasks, from anywhere in the queue.
    has_sent_replies: bool,
    /// The number of the newest reply, so that a lane without any is not searched for them.
    last_reply: u64,
}

impl Lanes {
    /// The lanes of an activation that starts with messages up to the number `inherited`.
    pub(crate) fn new(inherited: u64) -> Lanes {
        Lanes {
            inherited,
            ..Lanes::default()
        }
    }

    /// Adds a message whose commit is durable. Numbers must ascend.
    pub(crate) fn push(&mut self, number: u64, message: Arc<Message>, now: Time) {
        let lane = self.lanes.entry(message.target.clone()).or_insert_with(|| {
            self.ready.push_back(message.target.clone());
            Lane::default()
        });
        if message.replies_to().is_some() {
            lane.last_reply = number;
        }
        lane.queue.push_back((number, message, now));
    }

    /// The waits of the calls whose receivers have refused them, or a message before them.
    pub(crate) fn stuck_calls(&self) -> impl Iterator<Item = WaitId> {
        let queued = self
            .lanes
            .values()
            .filter(|lane| lane.failures > 0)
            .flat_map(|lane| &lane.queue);
        queued.filter_map(|(_, message, _)| message.reply_to.filter(|_| message.is_awaited()))
    }

    /// The waits of the calls that `target` has not taken for about a minute.
    pub(crate) fn stalled_calls(&self, target: &GrainName) -> impl Iterator<Item = WaitId> {
        let lane = self.lanes.get(target).filter(|lane| lane.failures >= STALL_FAILURES);
        let queued = lane.into_iter().flat_map(|lane| &lane.queue);
        queued.filter_map(|(_, message, _)| message.reply_to.filter(|_| message.is_awaited()))
    }

    /// Takes messages out. A batch in flight may still deliver them.
    pub(crate) fn remove(&mut self, numbers: &BTreeSet<u64>) {
        for lane in self.lanes.values_mut() {
            lane.queue.retain(|(number, ..)| !numbers.contains(number));
        }
        // An empty lane with a batch in flight goes when that ends.
        let mut keeps = |target: &GrainName| {
            let is_empty = self.lanes.get(target).is_some_and(|lane| lane.queue.is_empty());
            !is_empty || self.lanes.remove(target).is_none()
        };
        self.ready.retain(&mut keeps);
        self.retries.retain(keeps);
    }

    /// The next batch that may leave.
    pub(crate) fn next(&mut self, generation: u64, clock: u64) -> Option<Shipment> {
        let has_room = self.in_flight < WINDOW;
        let target = self.retries.pop().or_else(|| self.ready.pop_front_if(|_| has_room))?;
        let lane = self.lanes.get_mut(&target)?;
        let (mut bytes, &(first, _, since)) = (0, lane.queue.front()?);
        // The first message may be waiting for an upgrade that a task holds back until it has its reply.
        let is_reply = |(_, message, _): &&(u64, Arc<Message>, Time)| message.replies_to().is_some();
        let is_stuck = lane.failures > 0 && lane.ticket.is_none() && !lane.has_sent_replies;
        let only_replies =
            is_stuck && lane.last_reply > first && lane.queue.iter().skip(1).any(|entry| is_reply(&entry));
        lane.has_sent_replies = only_replies;
        let fits = |(_, message, _): &&(u64, Arc<Message>, Time)| {
            let has_room = bytes < BATCH_BYTES;
            bytes += message.cost();
            has_room
        };
        let messages: Vec<_> = lane
            .queue
            .iter()
            .filter(|entry| !only_replies || is_reply(entry))
            .take(BATCH_MESSAGES)
            .take_while(fits)
            .map(|(number, message, _)| (*number, message.clone()))
            .collect();
        let ticket = lane.ticket.take();
        // A failing receiver must not keep the others waiting, so retries are outside the window.
        lane.is_counted = lane.failures == 0;
        self.in_flight += usize::from(lane.is_counted);
        Some(Shipment {
            target,
            backoff_ms: if ticket.is_some() || only_replies {
                0
            } else {
                backoff_ms(lane.failures)
            },
            ticket,
            since,
            generation,
            clock,
            messages,
        })
    }

    /// Ends the batch in flight to `target`. `None` means that its outcome is unknown.
    pub(crate) fn delivered(&mut self, target: GrainName, receipt: Option<Receipt>) {
        let Some(lane) = self.lanes.get_mut(&target) else {
            return;
        };
        self.in_flight -= usize::from(std::mem::take(&mut lane.is_counted));
        match receipt {
            Some(Receipt::Ticket(ticket)) => lane.ticket = Some(ticket),
            Some(Receipt::Through(through)) if lane.has_sent_replies => lane.queue.retain(|(number, message, _)| {
                let is_acknowledged = *number <= through && message.replies_to().is_some();
                if is_acknowledged {
                    self.acknowledged.push(*number);
                    self.acknowledged_bytes += message.cost();
                }
                !is_acknowledged
            }),
            Some(Receipt::Through(through)) => {
                lane.failures = lane.failures.saturating_add(1);
                while let Some((number, message, _)) = lane.queue.pop_front_if(|(number, ..)| *number <= through) {
                    self.acknowledged.push(number);
                    self.acknowledged_bytes += message.cost();
                    lane.failures = 0;
                }
            }
            None => lane.failures = lane.failures.saturating_add(1),
        }
        if lane.queue.is_empty() {
            self.lanes.remove(&target);
        } else if lane.failures > 0 || lane.ticket.is_some() {
            self.retries.push(target);
        } else {
            self.ready.push_back(target);
        }
    }

    /// Whether acknowledgements are worth a commit of their own. If the grain `is_busy`, its next turn carries them.
    /// If it does not exist, they may be all that keeps it in storage.
    pub(crate) fn wants_commit(&self, is_busy: bool, exists: bool) -> bool {
        let is_quiet = self.in_flight == 0 && self.ready.is_empty() && !is_busy;
        let count = self.acknowledged.len();
        let is_small = count <= LAZY_MESSAGES && self.acknowledged_bytes <= LAZY_BYTES;
        // A grain that is always evicted before its wake-up would otherwise deliver the same messages for ever.
        let is_first_time = || self.acknowledged.iter().all(|number| *number > self.inherited);
        let can_wait = count == 0 || (exists && is_small && is_first_time());
        count >= BATCH_MESSAGES || (is_quiet && !can_wait)
    }

    pub(crate) fn acknowledged(&self) -> &[u64] {
        &self.acknowledged
    }

    pub(crate) fn take_acknowledged(&mut self) -> Vec<u64> {
        self.acknowledged_bytes = 0;
        std::mem::take(&mut self.acknowledged)
    }
}

/// The pause after this many failures in a row.
pub fn backoff_ms(failures: u32) -> u64 {
    let pause = |times| doubled(BACKOFF_FIRST_MS, times, BACKOFF_MOST_MS);
    failures.checked_sub(1).map_or(0, pause)
}

#[cfg(test)]
mod tests {
    use granary_core::id::{GrainKey, GrainType, RequestId, Revision};
    use granary_core::system::{REPLY, TaskId, WaitId};

    use super::*;

    #[test]
    fn a_reply_overtakes_any_number_of_stuck_messages() {
        let target = GrainName::new(GrainType::new("a").unwrap(), GrainKey::new("b").unwrap());
        let message = |method: &str, reply_to| Message {
            target: target.clone(),
            method: method.into(),
            args: Box::default(),
            revision: Revision(1),
            request: RequestId([0; 16]),
            span: Default::default(),
            on_behalf_of: None,
            reply_to,
            nonce: 0,
            attempt: None,
        };
        let (mut lanes, task) = (Lanes::new(0), TaskId(1));
        for number in 1..=600 {
            let message = match number {
                500 => message(REPLY, Some(WaitId { task, number })),
                _ => message("novel", None),
            };
            lanes.push(number, Arc::new(message), Time::default());
        }
        let mut deliver = |through| {
            let numbers = lanes.next(1, 1).unwrap().messages.into_iter().map(|(number, _)| number);
            lanes.delivered(target.clone(), Some(Receipt::Through(through)));
            numbers.collect::<Vec<_>>()
        };
        let first = deliver(0);
        assert_eq!(
            (deliver(500), deliver(0), deliver(0)),
            (vec![500], first.clone(), first)
        );
        assert_eq!(lanes.acknowledged(), [500]);
    }
}
