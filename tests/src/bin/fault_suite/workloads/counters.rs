//! Clients that add to, read and delete shared counters. Half of the writes have an idempotency key and are retried
//! through other hosts. Each counter's history must be linearizable.

use std::sync::Mutex;
use std::time::Duration;

use granary_tests::Request;
use granary_tests::linearizable::Verdict;
use granary_tests::linearizable::counter::{self, Act, MAX_ADDS, Operation};
use granary_tests::seed::Random;

use super::{Counts, Findings, Workload};
use crate::clients::{Outcome, Session};
use crate::outage::LIMIT;

/// Counters that are written at the same time. They are few, so that clients meet on them.
const ACTIVE: usize = 6;
/// Attempts of a write with an idempotency key.
const ATTEMPTS: usize = 3;
const MAX_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Counters(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Indexed by the number in the counter's key.
    counters: Vec<Counter>,
    counts: Counts,
    /// Repeated calls that contradicted their first reply.
    contradictions: Vec<String>,
}

#[derive(Debug, Default)]
struct Counter {
    adds: u32,
    history: Vec<Operation>,
}

impl Workload for Counters {
    fn guests(&self) -> &'static [&'static str] {
        &["counter"]
    }

    fn step(&self, session: &mut Session<'_>, host: usize) {
        session.pause_up_to(MAX_PAUSE);
        let (number, act) = self.0.lock().unwrap().choose(&mut session.random);
        let is_keyed = act != Act::Read && session.random.below(2) == 0;
        let key = is_keyed.then(|| format!("{:016x}", session.random.bits()));
        let operation = self.perform(session, host, number, act, key.as_deref());
        let acknowledged = operation.filter(|operation| operation.ended.is_some());
        if let (Some(first), Some(key)) = (acknowledged, key)
            && session.random.below(4) == 0
        {
            self.repeat(session, number, first, &key);
        }
    }

    fn check(&self, session: &mut Session<'_>, hosts: &[usize]) -> Findings {
        let mut problems = Vec::from_iter(self.read_all(session, hosts).err());
        let state = self.0.lock().unwrap();
        let mut worst = Verdict::Legal;
        let mut legal = Vec::new();
        for (number, Counter { history, .. }) in state.counters.iter().enumerate() {
            match counter::check(history) {
                Verdict::Legal => legal.push(history),
                verdict => {
                    worst = worst.max(verdict);
                    problems.push(format!("the history of counter/c{number} is {verdict:?}"));
                }
            }
        }
        if !state.contradictions.is_empty() {
            worst = Verdict::Illegal;
            problems.extend_from_slice(&state.contradictions);
        }
        let rejects_tampering = [counter::with_false_refusal, counter::with_stale_read].map(|tamper| {
            let tampered: Vec<_> = legal.iter().filter_map(|history| tamper(history)).collect();
            let is_rejected = |history: &Vec<Operation>| counter::check(history) == Verdict::Illegal;
            !tampered.is_empty() && tampered.iter().all(is_rejected)
        });
        Findings {
            counts: state.counts,
            verdict: worst,
            rejects_tampering: rejects_tampering == [true; 2],
            problems,
        }
    }
}

impl Counters {
    /// Performs and records an operation. Returns `None` if it certainly had no effect.
    fn perform(
        &self,
        session: &mut Session<'_>,
        mut host: usize,
        number: usize,
        act: Act,
        key: Option<&str>,
    ) -> Option<Operation> {
        let (label, request) = request(number, act, key);
        let mut known = None;
        let mut was_sent = false;
        for _ in 0..if key.is_some() { ATTEMPTS } else { 1 } {
            let began = nanos(session.now());
            let outcome = session.send(host, &label, &request);
            was_sent |= !matches!(outcome, Outcome::Unsent);
            known = learn(known, act, began, nanos(session.now()), &outcome);
            if known.is_none_or(|operation| operation.ended.is_some()) {
                break;
            }
            host = session.any_host();
        }
        let mut state = self.0.lock().unwrap();
        match known {
            Some(Operation { ended: Some(_), .. }) => state.counts.done += 1,
            Some(_) => state.counts.unknown += 1,
            None => state.counts.refused += usize::from(was_sent),
        }
        state.counters[number].history.extend(known);
        known
    }

    /// Sends an acknowledged write again. It must get the same value or an unknown outcome.
    fn repeat(&self, session: &mut Session<'_>, number: usize, first: Operation, key: &str) {
        let (label, request) = request(number, first.act, Some(key));
        let host = session.any_host();
        let contradiction = match session.send(host, &label, &request) {
            Outcome::Refused => "`committed: no`".to_owned(),
            Outcome::Done(reply) if first.value.is_some_and(|value| value != reply.integer()) => reply.text(),
            _ => return,
        };
        let problem = format!("{label} was acknowledged, but its repeat through host {host} got {contradiction}");
        self.0.lock().unwrap().contradictions.push(problem);
    }

    /// Ends every history with a read, which reveals lost writes and refused writes that took effect.
    fn read_all(&self, session: &mut Session<'_>, hosts: &[usize]) -> Result<(), String> {
        let count = self.0.lock().unwrap().counters.len();
        for (number, &host) in (0..count).zip(hosts.iter().cycle()) {
            let deadline = session.now() + LIMIT;
            let has_value = |read: Operation| read.value.is_some();
            while !self
                .perform(session, host, number, Act::Read, None)
                .is_some_and(has_value)
            {
                if session.now() > deadline {
                    return Err(format!("host {host} cannot read counter/c{number} after the fault"));
                }
                session.pause_up_to(MAX_PAUSE);
            }
        }
        Ok(())
    }
}

impl State {
    /// Picks the next operation, and replaces counters that have used all their bits.
    fn choose(&mut self, random: &mut Random) -> (usize, Act) {
        let has_room = |number: &usize| self.counters[*number].adds < MAX_ADDS;
        let mut active: Vec<usize> = (0..self.counters.len()).filter(has_room).collect();
        while active.len() < ACTIVE {
            active.push(self.counters.len());
            self.counters.push(Counter::default());
        }
        let number = active[random.below(ACTIVE as u64) as usize];
        match random.below(20) {
            0 => (number, Act::Delete),
            // Includes full counters, which have been idle since before the fault.
            1..3 => (random.below(self.counters.len() as u64) as usize, Act::Read),
            3..8 => (number, Act::Read),
            _ => {
                self.counters[number].adds += 1;
                (number, Act::Add(self.counters[number].adds - 1))
            }
        }
    }
}

/// Combines what earlier attempts of an operation revealed with the outcome of one more. `None` means no effect.
fn learn(earlier: Option<Operation>, act: Act, began: u64, ended: u64, outcome: &Outcome) -> Option<Operation> {
    let this = Operation {
        act,
        began,
        ended: None,
        value: None,
    };
    let (open, ended) = (earlier.unwrap_or(this), Some(ended));
    match outcome {
        Outcome::Done(reply) => {
            let value = (act != Act::Delete).then(|| reply.integer());
            Some(Operation { ended, value, ..open })
        }
        Outcome::Committed => Some(Operation { ended, ..open }),
        Outcome::Unknown => Some(open),
        Outcome::Unsent => earlier,
        // `committed: no` also says that no earlier attempt has taken effect. One of them may still be in transit,
        // which the host cannot know, so the operation stays open from now on.
        Outcome::Refused => earlier.map(|_| this),
    }
}

/// A request and its description for the log.
fn request(number: usize, act: Act, key: Option<&str>) -> (String, Request<'static>) {
    let path = format!("/v1/grains/counter/c{number}");
    let request = match act {
        Act::Add(bit) => Request::new("POST", format!("{path}/add")).body(format!("[{}]", 1_i64 << bit)),
        Act::Read => Request::new("GET", format!("{path}/get")),
        Act::Delete => Request::new("DELETE", path),
    };
    let label = format!("counter/c{number} {act:?}");
    match key {
        Some(key) => (format!("{label} key {key}"), request.header("idempotency-key", key)),
        None => (label, request),
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks an add whose attempts start at times 0, 10 and so on, together with a read that saw it at `seen`.
    fn verdict(attempts: &[Outcome], seen: u64) -> Verdict {
        let mut add = None;
        for (outcome, began) in attempts.iter().zip((0..).step_by(10)) {
            add = learn(add, Act::Add(0), began, began + 1, outcome);
        }
        let read = Operation {
            act: Act::Read,
            began: seen,
            ended: Some(seen + 1),
            value: Some(1),
        };
        counter::check(&Vec::from_iter(add.into_iter().chain([read])))
    }

    #[test]
    fn committed_no_is_taken_literally_and_unknown_stays_open() {
        use Outcome::{Refused, Unknown, Unsent};
        assert_eq!(verdict(&[Refused], 99), Verdict::Illegal);
        assert_eq!(verdict(&[Unknown], 99), Verdict::Legal);
        assert_eq!(verdict(&[Unknown, Unsent], 5), Verdict::Legal);
        // The retry denied an effect that was already visible.
        assert_eq!(verdict(&[Unknown, Refused], 5), Verdict::Illegal);
        assert_eq!(verdict(&[Unknown, Refused], 99), Verdict::Legal);
    }
}
