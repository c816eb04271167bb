//! The sequential specification of the `counter` example, with deletion.
//!
//! Every add on a counter has its own power of two as its amount, so a value names exactly the adds that it contains.
//! An add that was refused and took effect anyway therefore cannot hide behind another whose outcome is unknown.

use super::{Call, Specification, Verdict};

/// The number of distinct amounts. One bit is spare, so that an add that is applied twice does not overflow.
pub const MAX_ADDS: u32 = 62;

/// A kind of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// Adds `1 << bit`. No two adds on one counter may use the same bit.
    Add(u32),
    /// Reads the value.
    Read,
    /// Deletes the grain, which resets its value to 0.
    Delete,
}

/// An operation of a client. Times come from one clock, in any unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The operation's kind.
    pub act: Act,
    /// When the request was sent.
    pub began: u64,
    /// When the reply arrived, or `None` if the outcome is unknown.
    pub ended: Option<u64>,
    /// The value in the reply, if there was one.
    pub value: Option<i64>,
}

/// Checks all operations on one counter. Leave out those that were refused with `committed: no`.
pub fn check(operations: &[Operation]) -> Verdict {
    // Each open operation doubles the search, and a partition leaves dozens. Two reductions prevent that without
    // changing the verdict. An open add that no value contains can be taken to have never happened. Open deletions are
    // interchangeable, so it is enough to try them in the order in which they were sent.
    let seen = operations.iter().filter_map(|operation| operation.value);
    let seen = seen.fold(0, |seen, value| seen | value);
    let mut operations = operations.to_vec();
    operations.sort_by_key(|operation| operation.began);
    let mut open_deletions = 0;
    let mut calls = Vec::new();
    for operation in operations {
        let step = match (operation.act, operation.ended) {
            (Act::Read, None) => continue,
            (Act::Add(bit), None) if seen & (1 << bit) == 0 => continue,
            (Act::Delete, None) => {
                open_deletions += 1;
                Step::OpenDeletion(open_deletions)
            }
            (act, _) => Step::Plain(act, operation.value),
        };
        calls.push(Call {
            operation: step,
            began: operation.began,
            ended: operation.ended,
        });
    }
    super::check::<Counter>(&calls)
}

/// Falsifies a legal history as if an add that took effect had been refused. `None` if no reply shows another's add.
pub fn with_false_refusal(operations: &[Operation]) -> Option<Vec<Operation>> {
    let is_seen = |add: &Operation| {
        let Act::Add(bit) = add.act else { return false };
        let contains = |other: &Operation| other.value.is_some_and(|value| value & (1 << bit) != 0);
        operations.iter().any(|other| other != add && contains(other))
    };
    let mut tampered = operations.to_vec();
    tampered.remove(operations.iter().rposition(is_seen)?);
    Some(tampered)
}

/// Falsifies a legal history with a read that returns the value from before an acknowledged add. `None` if no read
/// follows a suitable add.
pub fn with_stale_read(operations: &[Operation]) -> Option<Vec<Operation>> {
    let is_read = |operation: &Operation| operation.act == Act::Read && operation.value.is_some();
    let read = operations.iter().rposition(is_read)?;
    let value_before = |add: &Operation| {
        let Act::Add(bit) = add.act else { return None };
        let before = add.value? - (1 << bit);
        // A deletion could explain 0. No other value can occur twice.
        (add.ended? < operations[read].began && before != 0).then_some(before)
    };
    let mut tampered = operations.to_vec();
    tampered[read].value = Some(operations.iter().rev().find_map(value_before)?);
    Some(tampered)
}

struct Counter;

#[derive(Clone, Copy, Debug)]
enum Step {
    Plain(Act, Option<i64>),
    /// The n-th deletion with an unknown outcome, from 1.
    OpenDeletion(u32),
}

impl Specification for Counter {
    /// The value, and the number of open deletions that have taken effect.
    type State = (i64, u32);
    type Operation = Step;

    fn init() -> (i64, u32) {
        (0, 0)
    }

    fn apply(step: &Step, &(value, deletions): &(i64, u32)) -> (bool, (i64, u32)) {
        match *step {
            Step::OpenDeletion(number) => (number == deletions + 1, (0, number)),
            Step::Plain(act, reply) => {
                let next = match act {
                    Act::Add(bit) => value + (1 << bit),
                    Act::Read => value,
                    Act::Delete => 0,
                };
                (reply.is_none_or(|reply| reply == next), (next, deletions))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Act::{Add, Delete, Read};
    use super::*;
    use crate::seed::Random;

    fn done(act: Act, began: u64, ended: u64, value: i64) -> Operation {
        Operation {
            ended: Some(ended),
            value: (act != Delete).then_some(value),
            ..open(act, began)
        }
    }

    fn open(act: Act, began: u64) -> Operation {
        Operation {
            act,
            began,
            ended: None,
            value: None,
        }
    }

    #[test]
    fn legal_histories_are_accepted() {
        for history in [
            vec![],
            vec![done(Add(0), 0, 1, 1), done(Delete, 2, 3, 0), done(Add(2), 4, 5, 4)],
            // Overlapping operations take effect in either order.
            vec![done(Add(0), 0, 9, 5), done(Add(2), 1, 8, 4)],
            vec![done(Add(0), 0, 1, 1), done(Delete, 2, 9, 0), done(Read, 3, 4, 1)],
            // An operation with an unknown outcome takes effect late, or never.
            vec![open(Add(0), 0), done(Read, 1, 2, 0), done(Read, 3, 4, 1)],
            vec![open(Add(0), 0), done(Read, 1, 2, 0), done(Read, 3, 4, 0)],
            vec![open(Delete, 0), done(Add(0), 1, 2, 1), done(Add(1), 3, 4, 2)],
            vec![open(Read, 0), done(Read, 1, 2, 0)],
        ] {
            assert_eq!(check(&history), Verdict::Legal, "{history:?}");
        }
    }

    #[test]
    fn illegal_histories_are_rejected() {
        let committed = Operation {
            ended: Some(1),
            ..open(Add(0), 0)
        };
        for history in [
            // An add that is lost, applied twice, or seen before it was sent.
            vec![done(Add(0), 0, 1, 1), done(Read, 2, 3, 0)],
            vec![committed, done(Read, 2, 3, 0)],
            vec![done(Add(0), 0, 1, 1), done(Read, 2, 3, 2)],
            vec![done(Read, 0, 1, 1), open(Add(0), 2)],
            // A deletion that is undone, removes a later add, or was never requested.
            vec![done(Add(0), 0, 1, 1), done(Delete, 2, 3, 0), done(Read, 4, 5, 1)],
            vec![done(Delete, 0, 1, 0), done(Add(0), 2, 3, 1), done(Read, 4, 5, 0)],
            vec![done(Add(0), 0, 1, 1), done(Add(2), 2, 3, 4)],
            // An operation with an unknown outcome takes effect at most once, and then for good.
            vec![open(Add(0), 0), done(Read, 1, 2, 1), done(Read, 3, 4, 0)],
            vec![
                open(Delete, 0),
                done(Add(0), 1, 2, 1),
                done(Add(1), 3, 4, 2),
                done(Read, 5, 6, 0),
            ],
            // The refused add of bit 1 took effect, and the open add does not explain it.
            vec![open(Add(0), 0), done(Read, 1, 2, 2)],
        ] {
            assert_eq!(check(&history), Verdict::Illegal, "{history:?}");
        }
    }

    /// The history of a correct counter, with overlapping operations of which a third have an unknown outcome.
    fn simulate(random: &mut Random) -> Vec<Operation> {
        let (mut value, mut adds) = (0, 0);
        let mut operations = Vec::new();
        while adds < MAX_ADDS {
            let moment = 1000 + 100 * operations.len() as u64;
            let act = match random.below(10) {
                0 => Delete,
                1..4 => Read,
                _ => Add(adds),
            };
            adds += u32::from(matches!(act, Add(_)));
            let is_known = random.below(3) > 0;
            if is_known || random.below(2) == 0 {
                value = match act {
                    Add(bit) => value + (1 << bit),
                    Read => value,
                    Delete => 0,
                };
            }
            let began = moment - random.below(500);
            operations.push(if is_known {
                done(act, began, moment + random.below(500), value)
            } else {
                open(act, began)
            });
        }
        operations
    }

    #[test]
    fn a_correct_counter_is_accepted_and_its_tampered_history_is_rejected() {
        let mut random = Random::new(7);
        for _ in 0..20 {
            let history = simulate(&mut random);
            assert_eq!(check(&history), Verdict::Legal);
            assert_eq!(check(&with_false_refusal(&history).unwrap()), Verdict::Illegal);
            assert_eq!(check(&with_stale_read(&history).unwrap()), Verdict::Illegal);
        }
    }
}
