//! Counts the messages and bytes that hosts spend on reconfiguration and anti-entropy, and detects storms.
//!
//! Each event (a host applies a configuration, or sees a member change) gives every host a budget of a few messages per
//! slot. Between events the budget only trickles back. Retransmitting for each slot, or sending the configuration for
//! each slot, exhausts it within seconds. The traffic of calls is not counted, because clients decide its amount.

use std::collections::BTreeMap;

use granary_core::time::Time;
use granary_protocol::cluster::PeerMessage;
use granary_protocol::configuration::event as chain;
use granary_protocol::replication::anti_entropy;
use granary_protocol::replication::messages::{Handover, Message};
use granary_protocol::slot::SLOTS;

use super::SECOND;
use super::history::Broken;

/// What a host may send after an event.
const PER_EVENT: Cost = Cost {
    messages: 10 * SLOTS as u64,
    bytes: 3 << 20,
};
/// What a host may send each second, whatever happens.
const PER_SECOND: Cost = Cost {
    messages: 200,
    bytes: 500 << 10,
};

/// An amount of traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// Messages.
    pub messages: u64,
    /// Their approximate size on the wire.
    pub bytes: u64,
}

/// The traffic of all hosts.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    last_event: Time,
    since_event: BTreeMap<usize, Cost>,
    total: BTreeMap<usize, Cost>,
}

impl Traffic {
    pub(super) fn event(&mut self, now: Time) {
        self.last_event = now;
        self.since_event.clear();
    }

    /// Counts a message, whether it arrives or not. Fails if its sender has exceeded the budget.
    pub(super) fn count(&mut self, now: Time, from: usize, message: &PeerMessage) -> Result<(), Broken> {
        let Some(bytes) = size(message) else { return Ok(()) };
        for costs in [&mut self.total, &mut self.since_event] {
            let cost = costs.entry(from).or_default();
            cost.messages += 1;
            cost.bytes += bytes as u64;
        }
        let (cost, seconds) = (self.since_event[&from], now.nanos_since(self.last_event) / SECOND);
        if cost.messages > PER_EVENT.messages + seconds * PER_SECOND.messages
            || cost.bytes > PER_EVENT.bytes + seconds * PER_SECOND.bytes
        {
            return Err(format!(
                "no storms: host {from} has sent {cost:?} in {seconds} s since the last event"
            ));
        }
        Ok(())
    }

    /// Returns the most that any host has sent since the last call.
    pub(super) fn take_most(&mut self) -> Cost {
        let costs = std::mem::take(&mut self.total).into_values();
        costs.fold(Cost::default(), |most, cost| Cost {
            messages: most.messages.max(cost.messages),
            bytes: most.bytes.max(cost.bytes),
        })
    }
}

/// The approximate encoded size of a message that is counted.
fn size(message: &PeerMessage) -> Option<usize> {
    use chain::Message::{Accept, Decided, Promise, Serving};
    const HEADER: usize = 8;
    const SLOT_SET: usize = 640;
    let payload = match message {
        PeerMessage::Chain(
            Decided(config)
            | Accept { config, .. }
            | Promise {
                accepted: Some((_, config)),
                ..
            },
        ) => config.slots.len() * 10,
        PeerMessage::Chain(Serving { .. }) => SLOT_SET,
        PeerMessage::Chain(_) => 32,
        PeerMessage::Replication(Message::Handover(handover)) => match handover {
            Handover::Seal { .. } => 0,
            Handover::Sealed { heads, .. } => heads.len() * 100,
            Handover::Pull { .. } => 16,
            Handover::Pulled { body, .. } => 60 + body.len(),
        },
        PeerMessage::AntiEntropy(anti_entropy::Message::Summary { lagging, .. }) => {
            if lagging.is_empty() {
                10
            } else {
                SLOT_SET
            }
        }
        PeerMessage::AntiEntropy(anti_entropy::Message::Digests { digests, .. }) => {
            digests.iter().map(|digest| if *digest == 0 { 1 } else { 10 }).sum()
        }
        _ => return None,
    };
    Some(HEADER + payload)
}

#[cfg(test)]
mod tests {
    use granary_protocol::configuration::config::ConfigNumber;
    use granary_protocol::slot::Slot;

    use super::*;

    #[test]
    fn a_request_for_each_slot_is_no_storm_but_repeating_them_is() {
        let mut traffic = Traffic::default();
        let mut round = |number: u64| {
            Slot::all().try_for_each(|slot| {
                let (n, oldest, after) = (ConfigNumber(2), ConfigNumber(1), None);
                let seal = PeerMessage::Replication(Message::Handover(Handover::Seal { slot, n, oldest, after }));
                traffic.count(Time(number * SECOND / 4), 0, &seal)
            })
        };
        assert_eq!((0..40).find(|number| round(*number).is_err()), Some(10));
    }
}
