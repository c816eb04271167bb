//! Which calls a host takes on when more come in than it can do.
//!
//! A host that takes on everything keeps everybody waiting. With more calls than its processors can do, the number in
//! flight only grows, and with it every call's latency. So the host takes on no more calls in a second than it answers
//! as soon as two signs come together:
//!
//! - **the processors are busy**: most calls wait for a worker thread before anybody looks at them;
//! - **calls take long**: most answered calls had been in flight for longer than the target.
//!
//! Neither sign is enough. Calls take long on an idle host when guests or disks are slow, and fewer calls at a time
//! wouldn't make them faster. Processors are busy on a host that is used well. While both signs hold, the host takes on
//! somewhat fewer calls than it answers, else somewhat more. When that refuses no call, all are taken on.
//!
//! A rate is set once in a window, and a host that slows down for one window has a long queue by then. So after both
//! signs a call is also refused by its own wait for a worker thread, at once. That limit falls while the signs hold,
//! else it rises, and it ends at the target.
//!
//! Most limits by latency bound the number in flight; this one bounds a rate. Calls that wait for something else than a
//! processor, a hot grain's mailbox say, are in flight as well. There may be thousands, and refusing others doesn't
//! make them fewer.
//!
//! Where a call comes in, another host may run its turn. How long that takes says nothing about this host's processors,
//! so only a long wait on this side counts. The other host decides for itself whether it takes the call on.
//!
//! Calls to a grain that has many in flight are refused first, and don't count for other grains. A flood of one grain
//! mustn't push out calls to another.
//!
//! **Not here:** how waits are measured and calls counted (`granary_host::http`).

use crate::time::Time;

/// When calls are refused as surplus: limits and times of the admission control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// How long a call may be in flight on a busy host.
    pub target_nanos: u64,
    /// Most calls waiting longer than this for a worker thread means that the processors are busy.
    pub wait_nanos: u64,
    /// How often the rate is set anew.
    pub window_nanos: u64,
    /// Answers that a window needs. With fewer it's made longer, up to 20 times.
    pub least_samples: u32,
    /// While fewer calls are in flight none is refused: so many keep the processors at work.
    pub always: usize,
}

impl Settings {
    /// The usual settings: 10 ms in flight, 0.5 ms of waiting, windows of 30 ms with at least 16 calls. With fewer than
    /// 64 calls in flight for each worker thread none is refused.
    pub fn of_threads(threads: usize) -> Settings {
        Settings {
            target_nanos: 10_000_000,
            wait_nanos: 500_000,
            window_nanos: 30_000_000,
            least_samples: 16,
            always: threads.saturating_mul(64),
        }
    }
}

/// Decides which calls a host takes on. Each call goes through [`Admission::admits`], each answered one through
/// [`Admission::answered`].
#[derive(Clone, Debug)]
pub struct Admission {
    settings: Settings,
    /// The rate of calls taken on; `None` without an overload.
    rate: Option<Rate>,
    /// Nanoseconds that a call may have waited for a worker thread; `None` some time after an overload.
    wait_limit: Option<f64>,
    /// Whether most calls of the last window were for crowded grains. Then the limit is for those alone.
    is_flooded: bool,
    window_began: Time,
    window: Window,
}

/// A token bucket.
#[derive(Clone, Copy, Debug)]
struct Rate {
    calls_a_nano: f64,
    tokens: f64,
    filled: Time,
}

impl Rate {
    fn take(&mut self, now: Time, most_nanos: u64, is_crowded: bool) -> bool {
        let most = self.calls_a_nano * most_nanos as f64 + 1.0;
        let more = self.calls_a_nano * now.nanos_since(self.filled) as f64;
        self.tokens = (self.tokens + more).min(most);
        self.filled = now;
        // Half of the bucket is for grains that aren't crowded.
        let kept = if is_crowded { most / 2.0 } else { 0.0 };
        let is_there = self.tokens >= 1.0 + kept;
        if is_there {
            self.tokens -= 1.0;
        }
        is_there
    }
}

/// Counts of calls since the window's begin.
#[derive(Clone, Copy, Debug, Default)]
struct Window {
    came: u32,
    /// Calls that came for crowded grains.
    crowded: u32,
    /// Calls that came and had waited long for a worker thread.
    waited: u32,
    /// Calls that the rate has refused.
    refused: u32,
    answered: u32,
    /// Answered calls whose time says something about this host.
    timed: u32,
    /// Those of them that had been in flight for longer than the target; `very_slow`: than twice that.
    slow: u32,
    very_slow: u32,
}

impl Window {
    /// Whether the processors are busy.
    fn is_busy(&self, least: u32) -> bool {
        self.came >= least && self.waited > self.came / 2
    }

    /// How many calls to take on for each answered one.
    fn share(&self, least: u32) -> f64 {
        let is_most = |some: u32| self.timed >= least && some > self.timed / 2;
        match (self.is_busy(least), is_most(self.slow), is_most(self.very_slow)) {
            (true, true, true) => FAR_FEWER,
            (true, true, false) => FEWER,
            _ => MORE,
        }
    }
}

/// Calls taken on for each answered one: while most take over twice the target, while most take over the target, and
/// else.
const FAR_FEWER: f64 = 0.5;
const FEWER: f64 = 0.9;
const MORE: f64 = 1.05;
/// A call that is taken on waits for a worker thread about so often: to be read, for its turn, and twice for its reply.
const WAITS: f64 = 4.0;
/// How many times longer than usual a window may be.
const LONGEST: u64 = 20;

impl Admission {
    /// Admits all calls at first.
    pub fn new(settings: Settings) -> Admission {
        Admission {
            settings,
            rate: None,
            wait_limit: None,
            is_flooded: false,
            window_began: Time::default(),
            window: Window::default(),
        }
    }

    /// Whether to take on a call that has waited `waited_nanos` for a worker thread, with `in_flight` others.
    /// `is_crowded` says that many of those are for the same grain. For other calls `in_flight` leaves out the calls to
    /// crowded grains.
    pub fn admits(&mut self, now: Time, waited_nanos: u64, in_flight: usize, is_crowded: bool) -> bool {
        let passed = now.nanos_since(self.window_began);
        if self.is_over(passed) {
            self.rate = self.next_rate(now, passed);
            self.wait_limit = self.next_wait_limit(passed);
            self.is_flooded = self.window.crowded > self.window.came / 2;
            self.window = Window::default();
            self.window_began = now;
        }
        let window = &mut self.window;
        window.came = window.came.saturating_add(1);
        window.crowded += u32::from(is_crowded);
        window.waited += u32::from(waited_nanos > self.settings.wait_nanos);
        let is_few = in_flight < self.settings.always;
        let is_spared = is_few || (self.is_flooded && !is_crowded);
        if !is_spared && self.wait_limit.is_some_and(|limit| waited_nanos as f64 > limit) {
            return false;
        }
        let Some(rate) = &mut self.rate else { return true };
        let is_taken = rate.take(now, self.settings.target_nanos, is_crowded) || is_few;
        window.refused += u32::from(!is_taken);
        is_taken
    }

    /// Notes that a call which was taken on is answered, after `took_nanos` in flight.
    pub fn answered(&mut self, took_nanos: u64) {
        self.window.answered = self.window.answered.saturating_add(1);
        self.time(took_nanos);
    }

    /// Notes that another host has answered a call which was taken on here. How long that took says nothing about this
    /// host, unless the call had waited here for longer than the target.
    pub fn answered_elsewhere(&mut self, waited_nanos: u64) {
        self.window.answered = self.window.answered.saturating_add(1);
        if waited_nanos > self.settings.target_nanos {
            self.time(waited_nanos);
        }
    }

    fn time(&mut self, took_nanos: u64) {
        let window = &mut self.window;
        window.timed += 1;
        window.slow += u32::from(took_nanos > self.settings.target_nanos);
        window.very_slow += u32::from(took_nanos > self.settings.target_nanos.saturating_mul(2));
    }

    /// Whether calls may be refused at present.
    pub fn is_overloaded(&self) -> bool {
        self.rate.is_some() || self.wait_limit.is_some()
    }

    fn is_over(&self, passed: u64) -> bool {
        let window = self.settings.window_nanos;
        let enough = self.window.answered >= self.settings.least_samples;
        passed >= if enough { window } else { window.saturating_mul(LONGEST) }
    }

    fn next_wait_limit(&self, passed: u64) -> Option<f64> {
        let settings = &self.settings;
        if passed >= settings.window_nanos.saturating_mul(LONGEST) {
            // Calls have paused, or are too few to go by.
            return None;
        }
        let (share, target) = (self.window.share(settings.least_samples), settings.target_nanos as f64);
        if share >= 1.0 {
            return Some(self.wait_limit? * share).filter(|limit| *limit < target);
        }
        let before = self.wait_limit.unwrap_or(target).min(target / WAITS);
        Some((before * share).max(settings.wait_nanos as f64))
    }

    fn next_rate(&self, now: Time, passed: u64) -> Option<Rate> {
        let share = self.window.share(self.settings.least_samples);
        if share >= 1.0 && self.window.refused == 0 {
            return None;
        }
        let before = self.rate.unwrap_or(Rate {
            calls_a_nano: 0.0,
            tokens: f64::INFINITY,
            filled: now,
        });
        Some(Rate {
            calls_a_nano: f64::from(self.window.answered) / passed as f64 * share,
            ..before
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::rng::Rng;

    /// Work for a call, in microseconds of the one processor: `TAKE` and `FINISH`, or `REFUSE`.
    const TAKE: u64 = 20;
    const FINISH: u64 = 30;
    const REFUSE: u64 = 10;
    /// The usual target, in microseconds.
    const TARGET: u64 = 10_000;

    enum Task {
        /// A call that came at this microsecond.
        Take { came: u64, is_crowded: bool },
        /// A call that was taken on.
        Finish { came: u64, is_crowded: bool },
    }

    #[derive(Debug, Default)]
    struct Seen {
        refused: usize,
        /// Refused calls to grains that nobody floods.
        refused_elsewhere: usize,
        answered: usize,
        /// Sorted latencies of the second half.
        latencies: Vec<u64>,
    }

    impl Seen {
        fn p99(&self) -> u64 {
            self.latencies[self.latencies.len() * 99 / 100]
        }
    }

    /// Runs a processor that does one task after the other, for four seconds with `percent` of the calls that it can
    /// do. `others` are in flight all the time without wanting the processor. Nine of ten calls are of one grain if
    /// `is_flood`.
    fn offered(percent: u64, others: usize, is_flood: bool) -> Seen {
        const END: u64 = 4_000_000;
        let mut admission = Admission::new(Settings::of_threads(1));
        let (mut rng, mut seen) = (Rng::new(percent), Seen::default());
        let (mut now, mut next) = (0, 0);
        // All calls in flight, and those of no crowd.
        let (mut tasks, mut in_flight, mut single) = (VecDeque::new(), others, others);
        let most = 2 * (TAKE + FINISH) * 100 / percent;
        while now < END {
            while next <= now {
                let is_crowded = is_flood && rng.below(10) > 0;
                tasks.push_back(Task::Take { came: next, is_crowded });
                next += rng.below(most + 1);
            }
            match tasks.pop_front() {
                None => now = next,
                Some(Task::Take { came, is_crowded }) => {
                    let ahead = if is_crowded { in_flight } else { single };
                    if admission.admits(Time(now * 1000), (now - came) * 1000, ahead, is_crowded) {
                        in_flight += 1;
                        single += usize::from(!is_crowded);
                        tasks.push_back(Task::Finish { came, is_crowded });
                        now += TAKE;
                    } else {
                        seen.refused += 1;
                        seen.refused_elsewhere += usize::from(!is_crowded);
                        now += REFUSE;
                    }
                }
                Some(Task::Finish { came, is_crowded }) => {
                    now += FINISH;
                    in_flight -= 1;
                    single -= usize::from(!is_crowded);
                    seen.answered += 1;
                    // With its first wait, as a host counts it.
                    admission.answered((now - came) * 1000);
                    if now > END / 2 {
                        seen.latencies.push(now - came);
                    }
                }
            }
        }
        seen.latencies.sort_unstable();
        seen
    }

    #[test]
    fn what_the_host_can_do_is_not_refused() {
        for percent in [20, 60, 90] {
            assert_eq!(offered(percent, 0, false).refused, 0, "{percent} %");
        }
    }

    #[test]
    fn a_surplus_is_refused_and_the_others_are_answered_soon() {
        for percent in [120, 150, 200, 300] {
            let seen = offered(percent, 0, false);
            assert!(seen.p99() < TARGET * 3 / 2, "{percent} %: {} us", seen.p99());
            // All that the refusals leave of the processor goes into answers: a + r = offered, 50 a + 10 r = all.
            let all = 4_000_000.0;
            let calls = all / 50.0 * percent as f64 / 100.0;
            let best = (all - 10.0 * calls) / 40.0;
            assert!(
                seen.answered as f64 > 0.9 * best,
                "{percent} %: {} of {best}",
                seen.answered
            );
        }
    }

    #[test]
    fn calls_that_wait_for_something_else_take_nobodys_place() {
        let (alone, among) = (offered(150, 0, false), offered(150, 5_000, false));
        let share = among.answered as f64 / alone.answered as f64;
        assert!(share > 0.95, "{share}");
        assert!(among.p99() < 3 * TARGET, "{} us", among.p99());
        assert_eq!(offered(90, 5_000, false).refused, 0);
    }

    #[test]
    fn a_flood_of_one_grain_pushes_out_no_others() {
        for percent in [150, 200] {
            let seen = offered(percent, 0, true);
            assert!(seen.refused > 10_000, "{percent} %: {} refused", seen.refused);
            assert_eq!(seen.refused_elsewhere, 0, "{percent} %");
        }
    }

    #[test]
    fn slow_guests_on_an_idle_host_are_no_overload() {
        let mut admission = Admission::new(Settings::of_threads(1));
        for number in 0..10_000 {
            assert!(admission.admits(Time(number * 1_000_000), 100_000, 2_000, false));
            admission.answered(900_000_000);
        }
    }

    /// Whether a busy host refuses calls that others answer after a second, when they had waited here for so long.
    fn refuses_calls_answered_elsewhere(waited_nanos: u64) -> bool {
        let mut admission = Admission::new(Settings::of_threads(1));
        for number in 0..10_000 {
            admission.admits(Time(number * 1_000_000), waited_nanos, 2_000, false);
            admission.answered_elsewhere(waited_nanos);
        }
        admission.is_overloaded()
    }

    #[test]
    fn another_hosts_slowness_is_no_overload_here_but_a_long_wait_is() {
        assert!(!refuses_calls_answered_elsewhere(5_000_000));
        assert!(refuses_calls_answered_elsewhere(15_000_000));
    }

    #[test]
    fn a_few_calls_are_always_taken_on() {
        let mut admission = Admission::new(Settings::of_threads(2));
        for number in 0..10_000 {
            // A machine that others keep busy.
            assert!(admission.admits(Time(number * 1_000_000), 50_000_000, 127, false));
            admission.answered(900_000_000);
        }
        assert!(admission.is_overloaded());
        let refused = (0..100).filter(|_| !admission.admits(Time(10_000_000_000), 50_000_000, 128, false));
        assert!(refused.count() > 90);
    }

    #[test]
    fn an_overload_ends_when_nobody_is_refused() {
        let mut admission = Admission::new(Settings::of_threads(1));
        for number in 0..1_000 {
            admission.admits(Time(number * 1_000_000), 5_000_000, 200, false);
            admission.answered(20_000_000);
        }
        assert!(admission.is_overloaded());
        for number in 1_000..3_000 {
            admission.admits(Time(number * 1_000_000), 10_000, 20, false);
            admission.answered(1_000_000);
        }
        assert!(!admission.is_overloaded());
    }

    /// Offers a call each millisecond, with 200 in flight. Returns how many were refused.
    fn refused(admission: &mut Admission, ms: std::ops::Range<u64>, waited_us: u64, took_ms: u64) -> usize {
        let is_refused = |ms: &u64| {
            let is_taken = admission.admits(Time(ms * 1_000_000), waited_us * 1000, 200, false);
            admission.answered(took_ms * 1_000_000);
            !is_taken
        };
        ms.filter(is_refused).count()
    }

    #[test]
    fn a_long_wait_is_refused_at_once_soon_after_an_overload_but_not_in_a_burst() {
        let mut admission = Admission::new(Settings::of_threads(1));
        assert_eq!(refused(&mut admission, 0..30, 8000, 30), 0);
        refused(&mut admission, 30..300, 8000, 30);
        refused(&mut admission, 300..400, 100, 1);
        assert_eq!(refused(&mut admission, 400..500, 100, 1), 0);
        assert_eq!(refused(&mut admission, 500..505, 8000, 30), 5);
        assert_eq!(refused(&mut admission, 2000..2030, 8000, 30), 0);
    }

    /// Callers that come again at once keep the queue as long as it is, however many are refused.
    #[test]
    fn refusals_by_wait_end_when_calls_are_quick_again_though_the_wait_stays() {
        let mut admission = Admission::new(Settings::of_threads(1));
        refused(&mut admission, 0..300, 3000, 30);
        assert!(refused(&mut admission, 300..2000, 3000, 6) > 0);
        assert_eq!(refused(&mut admission, 2000..3000, 3000, 6), 0);
    }
}
