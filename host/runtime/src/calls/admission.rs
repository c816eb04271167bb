//! Queues, starts and refuses calls from outside: drives `granary_core::admission`. They arrive over HTTP, or from
//! peers that forward them to a grain here.
//!
//! Calls made by turns bypass the queue: the calling turn was already admitted, and its work would be lost.

mod forwarding;

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_core::admission::{Admission, Pacer, Settings, Source, Ticket, Verdict};
use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_core::message::{Envelope, Principal, Work};
use granary_core::time::Time;
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::forwarding::ForwardLimit;
pub(super) use self::forwarding::ForwardPermit;
use super::scheduling_delay;
use crate::activation::cohort;

/// Connections are refused this much faster than calls, because health checks queue behind them in the listen backlog.
const CONNECTION_REFUSAL_FACTOR: u64 = 4;

/// Queues, starts and refuses calls from outside.
#[derive(Debug)]
pub struct AdmissionControl {
    epoch: Instant,
    state: Mutex<State>,
    pub(super) forwarding: ForwardLimit,
    pub(super) forwarding_for_turns: ForwardLimit,
}

#[derive(Debug)]
struct State {
    admission: Admission,
    pacer: Pacer,
    connection_pacer: Pacer,
    waiters: HashMap<Ticket, oneshot::Sender<Verdict>>,
    /// Calls that may start, and are woken together.
    starting: Vec<Ticket>,
    is_probing: bool,
}

/// A call's place in admission control, given up when dropped.
pub struct AdmittedCall<'a> {
    control: &'a Arc<AdmissionControl>,
    /// `None` once the call has been refused.
    ticket: Option<Ticket>,
    /// `Some` while the call waits for its verdict.
    verdict: Option<oneshot::Receiver<Verdict>>,
    arrived: Time,
    started: Time,
    is_answered: bool,
    ran_elsewhere: bool,
}

impl AdmissionControl {
    pub fn new(settings: Settings) -> AdmissionControl {
        AdmissionControl {
            epoch: Instant::now(),
            state: Mutex::new(State {
                admission: Admission::new(settings),
                pacer: Pacer::new(settings.refusals_per_second),
                connection_pacer: Pacer::new(CONNECTION_REFUSAL_FACTOR * settings.refusals_per_second),
                waiters: HashMap::new(),
                starting: Vec::new(),
                is_probing: false,
            }),
            forwarding: ForwardLimit::for_clients(),
            forwarding_for_turns: ForwardLimit::for_turns(),
        }
    }

    /// Waits until a call may start, or fails with `overloaded` well before its `timeout`. Must be polled in the
    /// context of the runtime that runs turns.
    pub async fn admit<'a>(
        self: &'a Arc<Self>,
        source: Source,
        grain: &GrainName,
        timeout: Duration,
    ) -> Result<AdmittedCall<'a>, CallFailure> {
        let mut call = self.arrive(source, grain, timeout);
        let Some(verdict) = &mut call.verdict else {
            return Ok(call);
        };
        let verdict = verdict.await.expect("a waiter is only removed with a verdict");
        (call.verdict, call.started) = (None, self.now());
        if verdict == Verdict::Start {
            return Ok(call);
        }
        call.ticket = None;
        let detail = format!(
            "the host is overloaded and could not start the call within {} ms: retry later, or reduce the request rate",
            call.waited().as_millis()
        );
        Err(CallFailure::before(Code::Overloaded, detail))
    }

    /// Returns how long to delay a response that refuses a call because of load.
    pub fn refusal_delay(&self) -> Duration {
        let now = self.now();
        Duration::from_nanos(self.lock().pacer.refused(now))
    }

    /// Returns how long to stop accepting after a connection was refused. Zero unless calls are waiting for the CPU time.
    pub fn connection_refusal_delay(&self) -> Duration {
        let (now, mut state) = (self.now(), self.lock());
        if !state.admission.has_waiting() {
            return Duration::ZERO;
        }
        Duration::from_nanos(state.connection_pacer.refused(now))
    }

    fn arrive<'a>(self: &'a Arc<Self>, source: Source, grain: &GrainName, timeout: Duration) -> AdmittedCall<'a> {
        let (now, grain) = (self.now(), hash(grain));
        let timeout = u64::try_from(timeout.as_nanos()).unwrap_or(u64::MAX);
        let mut state = self.lock();
        let (ticket, starts) = state.admission.arrive(now, source, grain, timeout);
        let verdict = (!starts).then(|| {
            let (sender, receiver) = oneshot::channel();
            state.waiters.insert(ticket, sender);
            receiver
        });
        if !starts && !std::mem::replace(&mut state.is_probing, true) {
            tokio::spawn(self.clone().probe());
        }
        AdmittedCall {
            control: self,
            ticket: Some(ticket),
            verdict,
            arrived: now,
            started: now,
            is_answered: false,
            ran_elsewhere: false,
        }
    }

    /// Reports the scheduling delay until no call waits.
    async fn probe(self: Arc<Self>) {
        loop {
            let delay = scheduling_delay::measure().await.as_nanos() as u64;
            let (now, mut verdicts) = (self.now(), Vec::new());
            let mut state = self.lock();
            state.admission.probed(now, delay, &mut verdicts);
            self.pass_on(&mut state, verdicts);
            state.is_probing = state.admission.has_waiting();
            if !state.is_probing {
                return;
            }
        }
    }

    /// Refuses calls at once, and starts them as a cohort. Woken one by one, each new call would run between two replies,
    /// and the steps of a call would push each other's code out of the CPU caches.
    fn pass_on(self: &Arc<Self>, state: &mut State, verdicts: Vec<(Ticket, Verdict)>) {
        let has_task = !state.starting.is_empty();
        for (ticket, verdict) in verdicts {
            match verdict {
                Verdict::Start => state.starting.push(ticket),
                Verdict::Refuse => state.notify(ticket, verdict),
            }
        }
        if !has_task && !state.starting.is_empty() {
            tokio::spawn(self.clone().start_cohort());
        }
    }

    async fn start_cohort(self: Arc<Self>) {
        cohort::join().await;
        let mut state = self.lock();
        for ticket in std::mem::take(&mut state.starting) {
            state.notify(ticket, Verdict::Start);
        }
    }

    fn now(&self) -> Time {
        Time(self.epoch.elapsed().as_nanos() as u64)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }
}

impl State {
    fn notify(&mut self, ticket: Ticket, verdict: Verdict) {
        if let Some(waiter) = self.waiters.remove(&ticket) {
            // Cannot fail: a call removes its waiter under this lock before it drops the receiver.
            let _ = waiter.send(verdict);
        }
    }
}

impl AdmittedCall<'_> {
    /// How much of its deadline the call spent in the queue.
    pub fn waited(&self) -> Duration {
        Duration::from_nanos(self.started.nanos_since(self.arrived))
    }

    /// Notes that the call's turn ran on another host, so its duration says nothing about this one.
    pub fn ran_elsewhere(&mut self) {
        self.ran_elsewhere = true;
    }

    /// Ends a call that was answered. A call that is refused later, or abandoned by its client, is just dropped.
    pub fn answered(mut self) {
        self.is_answered = true;
    }
}

impl Drop for AdmittedCall<'_> {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        let (now, mut verdicts) = (self.control.now(), Vec::new());
        let mut state = self.control.lock();
        // Refusals are sent under the lock, so a call that is cancelled while it waits sees here whether it got one.
        match self.verdict.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Ok(Verdict::Refuse)) => return,
            Some(Err(_)) => drop(state.waiters.remove(&ticket)),
            Some(Ok(Verdict::Start)) | None => {}
        }
        if self.is_answered {
            state.pacer.answered();
        }
        let ran = (self.is_answered && !self.ran_elsewhere).then(|| now.nanos_since(self.started));
        state.admission.leave(now, ticket, ran, &mut verdicts);
        self.control.pass_on(&mut state, verdicts);
    }
}

/// Whether a client waits for the request, rather than a turn or a host. Only such requests are queued and limited.
pub(super) fn is_from_outside(envelope: &Envelope) -> bool {
    envelope.principal() == Principal::Client && envelope.work != Work::Delete
}

fn hash(grain: &GrainName) -> u64 {
    let mut hasher = DefaultHasher::new();
    (grain.kind.as_str(), grain.key.as_str()).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use granary_core::id::{GrainKey, GrainType};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    fn one_slot() -> Arc<AdmissionControl> {
        Arc::new(AdmissionControl::new(Settings {
            slots: 1,
            ..Settings::of_threads(1)
        }))
    }

    fn grain() -> GrainName {
        GrainName::new(GrainType::new("counter").unwrap(), GrainKey::new("a").unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn idle_workers_start_calls_beyond_the_slots_and_the_probe_then_ends() {
        let (control, grain) = (one_slot(), grain());
        let first = control.admit(Source::Client, &grain, TIMEOUT).await.unwrap();
        let second = control.admit(Source::Client, &grain, TIMEOUT).await.unwrap();
        assert!(first.waited().is_zero() && !second.waited().is_zero());
        assert!(!control.lock().is_probing);
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_cannot_start_in_time_is_refused() {
        let (control, grain) = (one_slot(), grain());
        let _running = control.admit(Source::Client, &grain, TIMEOUT).await.unwrap();
        let refused = control.admit(Source::Client, &grain, Duration::from_millis(1)).await;
        assert_eq!(refused.err().unwrap().code, Code::Overloaded);
    }

    #[tokio::test(start_paused = true)]
    async fn refused_connections_are_paced_only_while_calls_wait() {
        let (control, grain) = (one_slot(), grain());
        let longest = || (0..1_000).map(|_| control.connection_refusal_delay()).max();
        let _running = control.arrive(Source::Client, &grain, TIMEOUT);
        assert_eq!(longest(), Some(Duration::ZERO));
        let _waiting = control.arrive(Source::Client, &grain, TIMEOUT);
        assert_eq!(longest(), Some(Duration::from_millis(150)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_call_frees_its_place_whatever_its_verdict() {
        let (control, grain) = (one_slot(), grain());
        let arrive = |timeout| control.arrive(Source::Client, &grain, timeout);
        for is_woken in [false, true] {
            let [running, refused, started, queued] = [TIMEOUT, Duration::ZERO, TIMEOUT, TIMEOUT].map(arrive);
            tokio::time::advance(Duration::from_micros(1)).await;
            running.answered();
            if is_woken {
                control.clone().start_cohort().await;
            }
            assert_eq!(control.lock().waiters.len(), if is_woken { 1 } else { 2 });
            drop((queued, refused, started));
            assert!(control.lock().waiters.is_empty());
            let next = [TIMEOUT; 2].map(arrive);
            assert_eq!(next.each_ref().map(|call| call.verdict.is_none()), [true, false]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn queued_calls_start_after_the_replies_that_are_ready() {
        let settings = Settings {
            slots: 2,
            ..Settings::of_threads(1)
        };
        let (control, grain) = (Arc::new(AdmissionControl::new(settings)), grain());
        let [first, second, mut queued @ ..] =
            [TIMEOUT; 4].map(|timeout| control.arrive(Source::Client, &grain, timeout));
        first.answered();
        second.answered();
        let verdicts = queued.each_mut().map(|call| call.verdict.as_mut().unwrap());
        assert!(verdicts.iter().all(|verdict| verdict.is_empty()));
        let began = Instant::now();
        for verdict in verdicts {
            assert_eq!(verdict.await, Ok(Verdict::Start));
        }
        assert!(began.elapsed().is_zero(), "they did not wait for the probe");
    }
}
