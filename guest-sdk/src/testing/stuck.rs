//! Ends a test that would never end. A grain in an endless loop can't be stopped from outside, so the whole program is.
//!
//! One thread for all hosts looks once a second. It counts its looks and reads no clock: a program that stands still in
//! a debugger isn't stuck.

use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once, PoisonError, Weak};
use std::thread;
use std::time::Duration;

/// A real host ends a turn after 5 s of processor time. Tests run unoptimised code on busy machines.
const LOOKS: u32 = 60;

/// What a host did last.
#[derive(Debug, Default)]
pub(super) struct Pulse {
    /// Calls that have begun or ended.
    beats: AtomicU64,
    /// The calls that have begun and not ended, and the last one's name.
    open: Mutex<(u32, String)>,
}

impl Pulse {
    /// A pulse that is watched as long as its host is there.
    pub(super) fn watched() -> Arc<Self> {
        static BEGIN: Once = Once::new();
        static WATCHED: Mutex<Vec<Watched>> = Mutex::new(Vec::new());

        let pulse = Arc::new(Self::default());
        let watched = Watched {
            pulse: Arc::downgrade(&pulse),
            beats: 0,
            silent: 0,
        };
        WATCHED.lock().unwrap_or_else(PoisonError::into_inner).push(watched);
        BEGIN.call_once(|| {
            thread::spawn(|| {
                loop {
                    thread::sleep(Duration::from_secs(1));
                    look(&mut WATCHED.lock().unwrap_or_else(PoisonError::into_inner));
                }
            });
        });
        pulse
    }

    pub(super) fn begins(&self, call: String) {
        self.beats.fetch_add(1, Ordering::Relaxed);
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        *open = (open.0 + 1, call);
    }

    pub(super) fn ends(&self) {
        self.beats.fetch_add(1, Ordering::Relaxed);
        self.open.lock().unwrap_or_else(PoisonError::into_inner).0 -= 1;
    }
}

struct Watched {
    pulse: Weak<Pulse>,
    beats: u64,
    silent: u32,
}

impl Watched {
    /// Looks once more: the call that doesn't end, when that's certain.
    fn stuck_in(&mut self, pulse: &Pulse) -> Option<String> {
        let beats = pulse.beats.load(Ordering::Relaxed);
        let open = pulse.open.lock().unwrap_or_else(PoisonError::into_inner);
        if open.0 == 0 || beats != self.beats {
            (self.beats, self.silent) = (beats, 0);
            return None;
        }
        self.silent += 1;
        (self.silent >= LOOKS).then(|| open.1.clone())
    }
}

fn look(watched: &mut Vec<Watched>) {
    watched.retain_mut(|watched| {
        let Some(pulse) = watched.pulse.upgrade() else {
            return false;
        };
        if let Some(call) = watched.stuck_in(&pulse) {
            give_up(&format!(
                "no grain has made or returned from a call for {LOOKS} s; the last call was {call}. Check for an \
                 infinite loop or a lock shared between grains. A real host would fail the turn with `turn_timeout`"
            ));
        }
        true
    });
}

/// Ends the program with a sentence. Written past the test harness, which would keep it.
pub(super) fn give_up(why: &str) -> ! {
    let _ = writeln!(std::io::stderr(), "\ngranary_sdk::testing: {why}");
    std::process::exit(101)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_call_that_is_silent_for_long_is_stuck() {
        let pulse = Arc::new(Pulse::default());
        let mut watched = Watched {
            pulse: Arc::downgrade(&pulse),
            beats: 0,
            silent: 0,
        };
        let mut looks = |count: u32| (0..count).find_map(|_| watched.stuck_in(&pulse));
        assert_eq!(looks(2 * LOOKS), None, "nothing runs");
        pulse.begins("`add` of counter/a".to_owned());
        assert_eq!(looks(LOOKS), None);
        pulse.begins("`add` of counter/b".to_owned());
        pulse.ends();
        assert_eq!(looks(LOOKS), None, "something has happened");
        assert_eq!(looks(1).as_deref(), Some("`add` of counter/b"));
    }
}
