//! Callers side by side, each with a connection that it keeps.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use granary_core::api::Code;
use ureq::http::Method;

use super::tally::Tally;
use crate::address::Address;
use crate::client::Client;
use crate::interrupt::Interrupt;
use crate::progress::Progress;
use crate::{Failure, Target};

/// How often the callers' work is looked at.
const LOOK: Duration = Duration::from_millis(100);
/// The pause of a caller that reaches nobody any more.
const PAUSE: Duration = Duration::from_millis(50);
/// Stands for a failure's code where no host has answered.
const NO_ANSWER: &str = "no_answer";

/// What is called.
#[derive(Debug)]
pub(super) struct Load {
    pub(super) grain: Address,
    pub(super) method: String,
    pub(super) body: Vec<u8>,
    /// How many grains are called in turn, if not one.
    pub(super) keys: Option<u64>,
    pub(super) target: Target,
}

/// What the callers of a run share.
#[derive(Debug, Default)]
struct Run {
    /// The next call's number.
    next: AtomicU64,
    is_over: AtomicBool,
}

impl Load {
    /// Calls for a while or until Ctrl-C. Returns what came of it, and the time that it took. Calls that are still out
    /// at the end don't count. Fails if a first call shows that none can succeed.
    pub(super) fn run(self, connections: u32, time: Duration) -> Result<(Tally, Duration), Failure> {
        let interrupt = Interrupt::listen();
        let progress = Progress::new(format!("calling {}", self.method));
        let (load, run) = (Arc::new(self), Arc::new(Run::default()));
        let (gave_up, failures) = channel();
        let begun = Instant::now();
        let mut tallies = Vec::new();
        for _ in 0..connections {
            let tally = Arc::new(Mutex::new(Tally::default()));
            let (load, run, gave_up) = (load.clone(), run.clone(), gave_up.clone());
            tallies.push(tally.clone());
            let caller = move || load.call_on(&run, &tally, &gave_up);
            let started = thread::Builder::new().name("caller".to_owned()).spawn(caller);
            started.map_err(|error| {
                Failure::Refused(format!(
                    "cannot start {connections} threads: {error}; lower --connections"
                ))
            })?;
        }
        wait(&failures, &interrupt, begun + time)?;
        let took = begun.elapsed();
        run.is_over.store(true, Ordering::Relaxed);
        drop(progress);
        let mut all = Tally::default();
        for tally in tallies {
            all.add(&tally.lock().unwrap_or_else(PoisonError::into_inner));
        }
        Ok((all, took))
    }

    /// Calls one time after the other until the run is over.
    fn call_on(&self, run: &Run, tally: &Mutex<Tally>, gave_up: &Sender<Failure>) {
        let client = Client::new(&self.target);
        let mut is_first = true;
        while !run.is_over.load(Ordering::Relaxed) {
            let path = self.path(run.next.fetch_add(1, Ordering::Relaxed));
            let begun = Instant::now();
            let answer = client.answer(Method::POST, &path, self.body.clone());
            let took = begun.elapsed();
            let (code, hopeless) = match answer {
                Ok(answer) if answer.status.is_success() => (None, None),
                Ok(answer) => {
                    let code = answer.code();
                    let hopeless = is_hopeless(&code).then(|| answer.refusal());
                    (Some(code), hopeless)
                }
                Err(failure) => (Some(NO_ANSWER.to_owned()), Some(failure)),
            };
            if let Some(failure) = hopeless.filter(|_| is_first) {
                let _ = gave_up.send(failure);
                return;
            }
            is_first = false;
            if code.as_deref() == Some(NO_ANSWER) {
                thread::sleep(PAUSE);
            }
            let mut tally = tally.lock().unwrap_or_else(PoisonError::into_inner);
            match code {
                None => tally.succeeded(took),
                Some(code) => tally.failed(&code),
            }
        }
    }

    fn path(&self, number: u64) -> String {
        match self.keys {
            Some(keys) => self.grain.numbered(number % keys + 1).method_path(&self.method),
            None => self.grain.method_path(&self.method),
        }
    }
}

/// Waits for the end, Ctrl-C, or a caller that gives up.
fn wait(failures: &Receiver<Failure>, interrupt: &Interrupt, end: Instant) -> Result<(), Failure> {
    while !interrupt.is_heard() {
        let left = end.saturating_duration_since(Instant::now());
        match failures.recv_timeout(left.min(LOOK)) {
            Ok(failure) => return Err(failure),
            Err(_) if left.is_zero() => break,
            Err(_) => {}
        }
    }
    Ok(())
}

/// Whether a call that fails so fails again: the command line is wrong, not the moment.
fn is_hopeless(code: &str) -> bool {
    use Code::{BadArguments, Forbidden, Unauthenticated, UnknownMethod, UnknownType};
    let code = Code::from_word(code);
    matches!(
        code,
        Some(BadArguments | Forbidden | Unauthenticated | UnknownMethod | UnknownType)
    )
}
