//! A seeded model of one response: hosts that replace each other's claims, late copies of parts, and a slow reader.

use std::collections::BTreeSet;

use granary_core::id::{HostId, Lsn, Revision};
use granary_core::rng::Rng;
use granary_core::system::{Claim, ClaimFetch, Claimed, FetchId, Part, PartReceipt, TaskId, Wait, WaitKind};

use crate::commits;
use crate::fixtures::start_fetching;
use crate::ledger::Ledger;
use crate::requests::{bodies, parts, pending, senders};
use crate::rules::{BROKEN, Rule};

const PARTS: u32 = 6;

/// Starts a task that makes a request.
fn start(ledger: &mut Ledger) -> (TaskId, FetchId) {
    let mut turn = commits::begin_turn(ledger, None);
    let (task, number) = start_fetching(&mut turn);
    commits::accept(ledger, turn);
    let generation = ledger.state().unwrap().header.generation;
    (task, FetchId { generation, number })
}

/// Returns what the task has read, each part as its sender and index, and whether the response was complete.
fn run(seed: u64) -> (Vec<[u8; 2]>, bool) {
    let (mut rng, mut ledger) = (Rng::new(seed), Ledger::new(None, Lsn(0), seed));
    let (task, id) = start(&mut ledger);
    let (mut senders, mut late, mut read) = (Vec::<(Claim, u32)>::new(), Vec::<Part>::new(), Vec::new());
    let (mut last_wait, mut is_waiting) = (1, true);
    for _ in 0..10_000 {
        match rng.below(40) {
            choice if choice == 0 || senders.is_empty() => {
                let claim = Claim {
                    host: HostId([0; 16]),
                    nonce: senders.len() as u64,
                };
                let replaces = senders.last().map(|(claim, _)| *claim);
                if let Claimed::Granted(_) = senders::record_claim(&mut ledger, &ClaimFetch { id, claim, replaces }) {
                    // A sender that asks for the position of the response would splice two of them.
                    senders.push((claim, pending::callback_traps(&ledger, id.number)));
                }
            }
            1..15 => {
                let at = rng.below(senders.len() as u64) as usize;
                let (claim, index) = senders[at];
                let part = Part {
                    id,
                    claim,
                    index,
                    value: [claim.nonce as u8, index as u8].into(),
                };
                let is_acknowledged = parts::accept_part(&mut ledger, &part) == PartReceipt::Taken && rng.below(4) > 0;
                senders[at].1 += u32::from(is_acknowledged);
                late.push(part);
            }
            15..20 => drop(rng.choose(&late).map(|part| parts::accept_part(&mut ledger, part))),
            // A replaced sender returns with a whole response of its own.
            20 if senders.len() > 1 && pending::has_parts(&ledger, id.number) => {
                let first = pending::request_of(&ledger, id.number).unwrap();
                bodies::end_response(&mut ledger, id.number, first, br#"{"Ok":{}}"#);
            }
            _ => {
                let mut turn = commits::begin_turn(&ledger, None);
                for (_, result) in turn.begin_step(task, Revision(1), 0).unwrap().results {
                    let Ok(value) = &*result else { return (read, false) };
                    read.push([value[0], value[1]]);
                    is_waiting = false;
                }
                let (asks, is_done) = (!is_waiting && rng.below(2) == 0, read.len() == PARTS as usize);
                (last_wait, is_waiting) = (last_wait + u32::from(asks), is_waiting || asks);
                let wait = Wait {
                    number: id.number,
                    ..Wait::new(WaitKind::Body, 0)
                };
                let waits = Vec::from_iter(asks.then(|| (turn.wait_id(last_wait).unwrap(), wait)));
                turn.end_step(waits, BTreeSet::new(), is_done.then(|| Ok(Box::default())))
                    .unwrap();
                commits::accept(&mut ledger, turn);
                if is_done {
                    assert!(
                        pending::list_fetches(&mut ledger).is_empty(),
                        "the task's end closes its response"
                    );
                    return (read, true);
                }
            }
        }
    }
    panic!("seed {seed}: the task waits forever after {read:?}");
}

fn is_one_response(read: &[[u8; 2]]) -> bool {
    (0..).zip(read).all(|(index, part)| *part == [read[0][0], index])
}

#[test]
fn a_task_reads_one_response_in_order_or_gets_an_error() {
    let runs: Vec<_> = (0..300).map(run).collect();
    assert_eq!(runs.iter().position(|(read, _)| !is_one_response(read)), None);
    let complete = runs.iter().filter(|(_, is_complete)| *is_complete).count();
    assert!((30..270).contains(&complete), "{complete} are complete");
}

#[test]
fn sending_a_request_again_after_a_part_is_found() {
    BROKEN.set(Some(Rule::OneResponse));
    assert!((0..300).any(|seed| !is_one_response(&run(seed).0)));
}
