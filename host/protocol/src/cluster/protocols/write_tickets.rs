//! Tells protocols which of their records are durable, in order.
//!
//! Records that go to different files may become durable in another order than they were given out in. Each protocol
//! counts its own records by tickets. A protocol must hear of ticket t only when all before are durable, too.

use std::cmp::Ordering;
use std::collections::VecDeque;

use crate::slot::{SLOTS, Slot};

/// The protocol that owns a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    /// The configuration chain.
    Chain,
    /// A slot's replica.
    Replica(Slot),
}

impl Owner {
    fn index(self) -> usize {
        match self {
            Owner::Chain => usize::from(SLOTS),
            Owner::Replica(slot) => slot.index(),
        }
    }
}

/// A record in a linked list of its owner's records.
#[derive(Clone, Copy, Debug)]
struct Writing {
    mark: u64,
    owner: Owner,
    ticket: u64,
    /// The mark of the owner's next record.
    next: Option<u64>,
    /// Whether the owner has yet to hear of its previous record.
    is_blocked: bool,
    is_durable: bool,
}

impl Writing {
    fn is_reported(&self) -> bool {
        self.is_durable && !self.is_blocked
    }
}

/// Matches durable records to the protocols that wait for them.
#[derive(Clone, Debug)]
pub(super) struct WriteTickets {
    last: u64,
    /// Each owner's last mark.
    last_of: Vec<u64>,
    /// In the order of the marks, which is nearly always the order in which they become durable.
    writing: VecDeque<Writing>,
    /// How many of those have been reported.
    reported: usize,
}

impl Default for WriteTickets {
    fn default() -> WriteTickets {
        WriteTickets {
            last: 0,
            last_of: vec![0; Owner::Chain.index() + 1],
            writing: VecDeque::new(),
            reported: 0,
        }
    }
}

impl WriteTickets {
    /// The mark for an owner's next record.
    pub(super) fn issue(&mut self, owner: Owner, ticket: u64) -> u64 {
        self.last += 1;
        let mark = self.last;
        let previous = std::mem::replace(&mut self.last_of[owner.index()], mark);
        let previous = self.unreported(previous);
        let is_blocked = previous.map(|previous| previous.next = Some(mark)).is_some();
        self.writing.push_back(Writing {
            mark,
            owner,
            ticket,
            next: None,
            is_blocked,
            is_durable: false,
        });
        mark
    }

    /// Notes a durable record. Returns the owner's last ticket up to which all are durable, if that's news.
    pub(super) fn persisted(&mut self, mark: u64) -> Option<(Owner, u64)> {
        let first = self.unreported(mark)?;
        first.is_durable = true;
        let (mut current, mut upto) = (Some(*first), None);
        while let Some(writing) = current.filter(Writing::is_reported) {
            upto = Some((writing.owner, writing.ticket));
            self.reported += 1;
            current = writing.next.and_then(|next| self.unreported(next)).map(|next| {
                next.is_blocked = false;
                *next
            });
        }
        while self.writing.pop_front_if(|first| first.is_reported()).is_some() {
            self.reported -= 1;
        }
        // A slow journal must not keep the entries of all later commits.
        if self.reported > self.writing.len() / 2 {
            self.writing.retain(|writing| !writing.is_reported());
            self.reported = 0;
        }
        upto
    }

    fn unreported(&mut self, mark: u64) -> Option<&mut Writing> {
        let at = match self.writing.front()?.mark.cmp(&mark) {
            Ordering::Greater => return None,
            Ordering::Equal => 0,
            Ordering::Less => self.writing.binary_search_by_key(&mark, |writing| writing.mark).ok()?,
        };
        self.writing.get_mut(at).filter(|writing| !writing.is_reported())
    }
}

#[cfg(test)]
mod tests {
    use granary_core::rng::Rng;

    use super::*;

    #[test]
    fn a_ticket_waits_for_those_before_it_of_the_same_owner_only() {
        let mut tickets = WriteTickets::default();
        let slot = |number| Owner::Replica(Slot::new(number).unwrap());
        let given = [
            (slot(1), 1),
            (slot(1), 2),
            (slot(2), 1),
            (slot(1), 3),
            (Owner::Chain, 1),
        ];
        let given = given.map(|(owner, ticket)| tickets.issue(owner, ticket));
        assert_eq!(tickets.persisted(given[1]), None);
        assert_eq!(tickets.persisted(given[2]), Some((slot(2), 1)));
        assert_eq!(tickets.persisted(given[4]), Some((Owner::Chain, 1)));
        assert_eq!(tickets.persisted(given[0]), Some((slot(1), 2)));
        assert_eq!(tickets.persisted(given[0]), None, "told already");
        assert_eq!(tickets.persisted(given[3]), Some((slot(1), 3)));
        assert!(tickets.writing.is_empty());
    }

    #[test]
    fn any_order_reports_each_owners_durable_prefix_and_keeps_little_else() {
        let (mut rng, mut tickets) = (Rng::new(3), WriteTickets::default());
        let (mut pending, mut issued) = (Vec::<(u64, Owner, u64)>::new(), [0; 4]);
        for _ in 0..5_000 {
            if rng.below(2) == 0 || pending.is_empty() {
                let owner = Owner::Replica(Slot::new(rng.below(4) as u16).unwrap());
                issued[owner.index()] += 1;
                let ticket = issued[owner.index()];
                pending.push((tickets.issue(owner, ticket), owner, ticket));
                continue;
            }
            let (mark, owner, ticket) = pending.remove(rng.below(pending.len() as u64) as usize);
            let first_pending = pending.iter().find(|it| it.1 == owner).map(|it| it.2);
            let prefix = first_pending.map_or(issued[owner.index()], |first| first - 1);
            assert_eq!(tickets.persisted(mark), (prefix >= ticket).then_some((owner, prefix)));
            assert!(2 * tickets.reported <= tickets.writing.len());
        }
    }
}
