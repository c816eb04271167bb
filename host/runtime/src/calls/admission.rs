//! Takes calls from outside on, or refuses them when more come than the host can do: drives
//! `granary_core::admission`. They come by HTTP, or from other hosts that pass them on to their grains here.
//!
//! Calls of turns aren't refused: the turn that makes one was taken on before, and its work would be lost.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use granary_base::clock::Clock;
use granary_core::admission::{Admission, Settings};
use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_core::time::Time;

use super::scheduling_delay::SchedulingDelay;

/// Calls in flight are counted by their grains' hashes in so many places: two grains that share one are rare, and
/// harmless.
const PLACES: usize = 4096;
/// With so many calls of one grain in flight, further ones are the first to be refused.
const CROWD: u32 = 8;
const UNPOISONED: &str = "no panic under this lock";

/// Admits or refuses calls from outside.
#[derive(Debug)]
pub struct AdmissionControl {
    clock: Clock,
    admission: Mutex<Admission>,
    scheduling_delay: SchedulingDelay,
    by_grain: Box<[AtomicU32]>,
    in_flight: AtomicUsize,
    /// Calls in flight that weren't of a crowd when they came.
    single: AtomicUsize,
}

/// A call that was taken on.
pub struct AdmittedCall<'a> {
    admission_control: &'a AdmissionControl,
    place: &'a AtomicU32,
    is_crowded: bool,
    /// When the call began to wait, and for how long it did.
    came: Time,
    waited_nanos: u64,
    ran_elsewhere: bool,
}

impl AdmissionControl {
    pub fn new(settings: Settings) -> AdmissionControl {
        AdmissionControl {
            clock: Clock::start(),
            admission: Mutex::new(Admission::new(settings)),
            scheduling_delay: SchedulingDelay::default(),
            by_grain: (0..PLACES).map(|_| AtomicU32::new(0)).collect(),
            in_flight: AtomicUsize::new(0),
            single: AtomicUsize::new(0),
        }
    }

    /// Takes on a call that another host has passed on, or refuses it. Its wait for a worker thread is still ahead.
    pub(crate) fn admit_passed_on(&self, grain: &GrainName) -> Result<AdmittedCall<'_>, CallFailure> {
        let mut admitted = self.admit(grain, self.scheduling_delay.sample())?;
        admitted.came = admitted.came.plus_nanos(admitted.waited_nanos);
        Ok(admitted)
    }

    /// Takes a call on, or refuses it, by its wait for a worker thread and the number of others in flight.
    pub fn admit(&self, grain: &GrainName, waited: Duration) -> Result<AdmittedCall<'_>, CallFailure> {
        let place = &self.by_grain[place(grain)];
        let is_crowded = place.load(Ordering::Relaxed) >= CROWD;
        // A crowd that waits is no reason to refuse others, however long it is.
        let ahead = if is_crowded { &self.in_flight } else { &self.single };
        let (now, waited_nanos) = (self.clock.time(), waited.as_nanos() as u64);
        let ahead = ahead.load(Ordering::Relaxed);
        let mut admission = self.admission.lock().expect(UNPOISONED);
        let is_taken = admission.admits(now, waited_nanos, ahead, is_crowded);
        drop(admission);
        if !is_taken {
            let detail = "the host is overloaded and is shedding load: retry later, or reduce the request rate";
            return Err(CallFailure::before(Code::Overloaded, detail));
        }
        place.fetch_add(1, Ordering::Relaxed);
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        self.single.fetch_add(usize::from(!is_crowded), Ordering::Relaxed);
        Ok(AdmittedCall {
            admission_control: self,
            place,
            is_crowded,
            came: Time(now.0.saturating_sub(waited_nanos)),
            waited_nanos,
            ran_elsewhere: false,
        })
    }
}

impl AdmittedCall<'_> {
    /// Notes that the call's turn ran on another host.
    pub fn ran_elsewhere(&mut self) {
        self.ran_elsewhere = true;
    }

    /// Notes that the call is answered, and returns how long that took. A call whose client went away isn't answered.
    pub fn answered(self) -> Duration {
        let AdmissionControl { admission, clock, .. } = self.admission_control;
        let took_nanos = clock.time().nanos_since(self.came);
        let mut admission = admission.lock().expect(UNPOISONED);
        if self.ran_elsewhere {
            admission.answered_elsewhere(self.waited_nanos);
        } else {
            admission.answered(took_nanos);
        }
        Duration::from_nanos(took_nanos)
    }
}

impl Drop for AdmittedCall<'_> {
    fn drop(&mut self) {
        let AdmissionControl { in_flight, single, .. } = self.admission_control;
        self.place.fetch_sub(1, Ordering::Relaxed);
        in_flight.fetch_sub(1, Ordering::Relaxed);
        single.fetch_sub(usize::from(!self.is_crowded), Ordering::Relaxed);
    }
}

fn place(grain: &GrainName) -> usize {
    let mut hasher = DefaultHasher::new();
    (grain.kind.as_str(), grain.key.as_str()).hash(&mut hasher);
    hasher.finish() as usize % PLACES
}

#[cfg(test)]
mod tests {
    use granary_core::id::{GrainKey, GrainType};

    use super::*;

    const LONG: Duration = Duration::from_millis(1);

    /// Any wait is long, any answer late, each call a window.
    fn strict(always: usize) -> AdmissionControl {
        AdmissionControl::new(Settings {
            target_nanos: 0,
            wait_nanos: 0,
            window_nanos: 1,
            least_samples: 1,
            always,
        })
    }

    fn grain(key: &str) -> GrainName {
        GrainName::new(GrainType::new("counter").unwrap(), GrainKey::new(key).unwrap())
    }

    #[test]
    fn a_surplus_hears_that_it_is_one() {
        let admission_control = strict(0);
        let grain = grain("a");
        let refusal = loop {
            match admission_control.admit(&grain, LONG) {
                Ok(entered) => drop(entered.answered()),
                Err(refusal) => break refusal,
            }
        };
        assert_eq!(refusal.code, Code::Overloaded);
        assert_eq!(admission_control.by_grain[place(&grain)].load(Ordering::Relaxed), 0);
        assert_eq!(admission_control.in_flight.load(Ordering::Relaxed), 0);
        assert_eq!(admission_control.single.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_crowd_that_waits_keeps_nobody_else_out() {
        let admission_control = strict(CROWD as usize + 1);
        let admit = |key| admission_control.admit(&grain(key), LONG);
        let mut waiting: Vec<_> = (0..CROWD).map(|_| admit("a").ok().unwrap()).collect();
        let mut refused = 0;
        while refused < 100 {
            match admit("a") {
                // The crowd grows until it is refused.
                Ok(entered) => waiting.push(entered),
                Err(_) => refused += 1,
            }
            // And still there's room for calls to other grains.
            admit("b").ok().unwrap().answered();
        }
        waiting.clear();
        assert_eq!(admission_control.single.load(Ordering::Relaxed), 0);
    }
}
