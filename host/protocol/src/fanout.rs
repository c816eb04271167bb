//! Chooses the members that get a periodic message, so that an idle host sends the same number in a cluster of any size.
//!
//! News goes to all members, several times in case it is lost. A message that only repeats itself goes to the host's two
//! neighbours in the ring of members, and to one other member in turn. With up to four hosts, that is all of them.

use granary_core::id::HostId;

/// The time between two rounds.
pub const ROUND_NANOS: u64 = 500_000_000;
/// The rounds in which news is sent.
pub const REPEATS: u8 = 4;
const NEIGHBOURS: usize = 2;

/// The state of one kind of periodic message.
#[derive(Clone, Debug, Default)]
pub struct Fanout {
    turn: usize,
    repeats: u8,
}

/// The positions of a host's peers, in the order of their IDs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Ring {
    peers: usize,
    /// How many come before this host.
    before: usize,
}

impl Fanout {
    /// Has the next rounds go to all peers.
    pub fn announce(&mut self) {
        self.repeats = REPEATS;
    }

    /// Begins a round. The result tells by a peer's position whether it gets the message.
    pub fn round(&mut self, ring: Ring) -> impl Fn(usize) -> bool + use<> {
        let is_for_all = self.repeats > 0;
        self.repeats = self.repeats.saturating_sub(1);
        self.turn = (self.turn + 1) % ring.others().max(1);
        let turn = self.turn;
        move |position| is_for_all || ring.is_neighbour(position) || ring.distance(position) == 1 + turn
    }
}

impl Ring {
    /// `hosts` may include `me`.
    pub fn new(me: HostId, hosts: impl IntoIterator<Item = HostId>) -> Ring {
        let mut ring = Ring::default();
        for host in hosts.into_iter().filter(|host| *host != me) {
            ring.peers += 1;
            ring.before += usize::from(host < me);
        }
        ring
    }

    /// Whether the peer and this host send each other a message in every round.
    pub fn is_neighbour(self, position: usize) -> bool {
        [0, self.peers - 1].contains(&self.distance(position))
    }

    /// How much longer a receiver has to wait for the message of another peer, if one of them may get lost.
    pub fn slack_nanos(self) -> u64 {
        2 * self.others().saturating_sub(1) as u64 * ROUND_NANOS
    }

    fn others(self) -> usize {
        self.peers.saturating_sub(NEIGHBOURS)
    }

    fn distance(self, position: usize) -> usize {
        (position + self.peers - self.before) % self.peers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring(me: usize, hosts: usize) -> Ring {
        Ring::new(HostId([me as u8; 16]), (0..hosts).map(|host| HostId([host as u8; 16])))
    }

    fn recipients(fanout: &mut Fanout, ring: Ring) -> Vec<usize> {
        let is_due = fanout.round(ring);
        (0..ring.peers).filter(|position| is_due(*position)).collect()
    }

    #[test]
    fn a_round_has_three_recipients_and_every_peer_gets_its_turn_in_time() {
        for (me, hosts) in (1..40).flat_map(|hosts| (0..hosts).map(move |me| (me, hosts))) {
            let (ring, mut fanout) = (ring(me, hosts), Fanout::default());
            let mut last = vec![0; ring.peers];
            for round in 1..100 {
                let recipients = recipients(&mut fanout, ring);
                assert_eq!(recipients.len(), ring.peers.min(3));
                recipients.into_iter().for_each(|position| last[position] = round);
                assert!(
                    last.iter()
                        .all(|at| (round - at) * ROUND_NANOS <= ring.slack_nanos() / 2)
                );
            }
        }
    }

    #[test]
    fn neighbours_agree() {
        let is_neighbour = |me: usize, other: usize| ring(me, 9).is_neighbour(other - usize::from(other > me));
        for (one, other) in (0..9).flat_map(|one| (0..one).map(move |other| (one, other))) {
            let expected = [1, 8].contains(&(one - other));
            assert_eq!([is_neighbour(one, other), is_neighbour(other, one)], [expected; 2]);
        }
    }

    #[test]
    fn all_get_news() {
        let mut fanout = Fanout::default();
        fanout.announce();
        let counts = [(); 5].map(|()| recipients(&mut fanout, ring(4, 9)).len());
        assert_eq!(counts, [8, 8, 8, 8, 3]);
    }
}
