//! One decree: how the voters of a configuration agree on its successor.
//!
//! Single-decree Paxos (Lamport, *Paxos Made Simple*, 2001, section 2.2). A proposer picks a ballot that nobody else
//! has, and asks the voters to promise that they accept nothing below it. Each voter responds with the value that it
//! has accepted. Once a majority has promised, the proposer takes over the value of the highest ballot among the
//! responses. Only when there is none, the proposer is free. Then the voters are asked to accept the value; a majority
//! of acceptances under one ballot decides. Two majorities share a voter, so a later ballot meets every value that may
//! have been decided.
//!
//! A voter makes promises and acceptances durable before it responds: else two majorities would share only a voter that
//! has forgotten. A ballot holds its proposer's incarnation, so a proposer keeps nothing: after a restart it has new
//! ballots.
//!
//! The value's type is a parameter for two uses: configurations, and numbers with which the model checker's tests walk
//! through every order of messages (`configuration/model.rs`).
//!
//! **Not here:** messages, durability, when and by whom something is proposed ([`super::chain`]).

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::{Ballot, HostId};
use serde::{Deserialize, Serialize};

/// A voter's promise and accepted value. Both are durable before the voter's response leaves.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Acceptor<V> {
    promised: Option<Ballot>,
    accepted: Option<(Ballot, V)>,
}

/// A refusal: the voter has promised this higher ballot. Nothing changed; the proposer needs one above it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outbid(pub Ballot);

impl<V> Default for Acceptor<V> {
    fn default() -> Acceptor<V> {
        Acceptor {
            promised: None,
            accepted: None,
        }
    }
}

impl<V: Clone> Acceptor<V> {
    /// Promises to accept nothing below `ballot`, and returns the value accepted so far (Paxos phase 1b). The same
    /// ballot is promised again: the response may have been lost.
    pub fn promise(&mut self, ballot: Ballot) -> Result<Option<(Ballot, V)>, Outbid> {
        self.admit(ballot)?;
        Ok(self.accepted.clone())
    }

    /// Accepts a value under `ballot` (Paxos phase 2b).
    pub fn accept(&mut self, ballot: Ballot, value: V) -> Result<(), Outbid> {
        self.admit(ballot)?;
        self.accepted = Some((ballot, value));
        Ok(())
    }

    fn admit(&mut self, ballot: Ballot) -> Result<(), Outbid> {
        match self.promised {
            Some(promised) if promised > ballot => Err(Outbid(promised)),
            _ => {
                self.promised = Some(ballot);
                Ok(())
            }
        }
    }

    /// The highest ballot that the voter has promised.
    pub fn promised(&self) -> Option<Ballot> {
        self.promised
    }

    /// The last accepted value, with its ballot.
    pub fn accepted(&self) -> Option<&(Ballot, V)> {
        self.accepted.as_ref()
    }
}

/// The choice of a value that a majority's promises leave (Paxos phase 2a).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Choice<V> {
    /// No value can have been decided: propose what seems right.
    Free,
    /// This value may have been decided: propose it again.
    Bound(V),
}

/// A proposer's part: one attempt under one ballot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Attempt<V> {
    ballot: Ballot,
    voters: Vec<HostId>,
    promises: BTreeMap<HostId, Option<(Ballot, V)>>,
    value: Option<V>,
    acceptances: BTreeSet<HostId>,
}

impl<V: Clone> Attempt<V> {
    /// An attempt to have `voters` agree, under a ballot that was never used.
    pub fn new(ballot: Ballot, voters: Vec<HostId>) -> Attempt<V> {
        Attempt {
            ballot,
            voters,
            promises: BTreeMap::new(),
            value: None,
            acceptances: BTreeSet::new(),
        }
    }

    /// Takes a voter's promise. The one that makes a majority returns the choice; then call [`Attempt::propose`].
    pub fn promised(&mut self, from: HostId, accepted: Option<(Ballot, V)>) -> Option<Choice<V>> {
        if self.value.is_some() || !self.voters.contains(&from) || self.promises.contains_key(&from) {
            return None;
        }
        self.promises.insert(from, accepted);
        if self.promises.len() != self.majority() {
            return None;
        }
        let found = self.promises.values().flatten().max_by_key(|(ballot, _)| *ballot);
        Some(found.map_or(Choice::Free, |(_, value)| Choice::Bound(value.clone())))
    }

    /// Fixes the value to propose.
    ///
    /// # Panics
    ///
    /// When a value is fixed already: two values under one ballot could both be decided.
    pub fn propose(&mut self, value: V) {
        assert!(self.value.is_none(), "a ballot has one value");
        self.value = Some(value);
    }

    /// Takes a voter's acceptance. Returns true for the one that decides.
    pub fn accepted(&mut self, from: HostId) -> bool {
        let new = self.value.is_some() && self.voters.contains(&from) && self.acceptances.insert(from);
        new && self.acceptances.len() == self.majority()
    }

    /// The attempt's ballot.
    pub fn ballot(&self) -> Ballot {
        self.ballot
    }

    /// The attempt's value, once there is one.
    pub fn value(&self) -> Option<&V> {
        self.value.as_ref()
    }

    /// Voters that have not yet responded to the current request.
    pub fn missing(&self) -> impl Iterator<Item = HostId> + '_ {
        let has_responded = |voter: &HostId| match self.value {
            Some(_) => self.acceptances.contains(voter),
            None => self.promises.contains_key(voter),
        };
        self.voters.iter().copied().filter(move |voter| !has_responded(voter))
    }

    fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(n: u8) -> HostId {
        HostId([n; 16])
    }

    fn ballot(counter: u64, n: u8) -> Ballot {
        Ballot {
            counter,
            host: host(n),
            incarnation: 1,
        }
    }

    #[test]
    fn a_voter_accepts_nothing_below_its_promise() {
        let mut voter = Acceptor::default();
        assert_eq!(voter.promise(ballot(2, 1)), Ok(None));
        assert_eq!(voter.accept(ballot(1, 9), 'a'), Err(Outbid(ballot(2, 1))));
        assert_eq!(voter.promise(ballot(1, 9)), Err(Outbid(ballot(2, 1))));
        assert_eq!(voter.accept(ballot(2, 1), 'b'), Ok(()));
        // An acceptance is a promise, too.
        assert_eq!(voter.accept(ballot(3, 1), 'c'), Ok(()));
        assert_eq!(voter.promise(ballot(2, 9)), Err(Outbid(ballot(3, 1))));
    }

    #[test]
    fn a_promise_that_was_lost_is_given_again() {
        let mut voter = Acceptor::default();
        voter.accept(ballot(1, 1), 'a').unwrap();
        assert_eq!(voter.promise(ballot(2, 1)), Ok(Some((ballot(1, 1), 'a'))));
        assert_eq!(voter.promise(ballot(2, 1)), Ok(Some((ballot(1, 1), 'a'))));
    }

    #[test]
    fn the_value_of_the_highest_ballot_is_taken_over() {
        let mut attempt = Attempt::new(ballot(5, 1), vec![host(1), host(2), host(3), host(4), host(5)]);
        assert_eq!(attempt.promised(host(1), Some((ballot(4, 2), 'x'))), None);
        assert_eq!(attempt.promised(host(1), None), None, "a voter counts once");
        assert_eq!(attempt.promised(host(9), None), None, "a non-voter doesn't count");
        assert_eq!(attempt.promised(host(2), Some((ballot(3, 3), 'y'))), None);
        assert_eq!(attempt.promised(host(3), None), Some(Choice::Bound('x')));
    }

    #[test]
    fn a_majority_decides_once() {
        let mut attempt = Attempt::new(ballot(1, 1), vec![host(1), host(2), host(3)]);
        attempt.promised(host(1), None);
        assert_eq!(attempt.promised(host(2), None), Some(Choice::Free));
        attempt.propose('v');
        assert_eq!(attempt.missing().count(), 3);
        assert!(!attempt.accepted(host(3)));
        assert!(!attempt.accepted(host(3)), "a voter counts once");
        assert!(attempt.accepted(host(1)));
        assert!(!attempt.accepted(host(2)), "it was decided before");
    }
}
