//! Lets the engine run what is due, and moves its clock.

use std::time::Duration;

use granary_grain::schedules;
use granary_grain::staged::TurnEffects;

use crate::Grain;
use crate::effects::Schedule;

use super::Host;
use super::client::name_of;
use super::imports::read_schedules;

/// Ends a test whose grain never stops answering its client.
const ROUNDS: usize = 100_000;

impl Host {
    /// Runs all messages, schedules, tasks and close hooks that are due, and all that they cause. This
    /// does not advance the clock, so a retry after a transient failure needs [`Host::advance`].
    ///
    /// Effects stay pending until then, so a test can inspect the state in between. On a seeded host, messages from
    /// different senders or to different recipients can overtake each other.
    ///
    /// ```
    /// # use granary_sdk::prelude::*;
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # pub struct Counter { value: i64 }
    /// # #[grain]
    /// # impl Counter {
    /// #     pub fn add(&mut self, n: i64) -> i64 { self.value += n; self.value }
    /// # }
    /// let host = granary_sdk::testing::Host::new().with::<Counter>();
    /// let value = || host.state("alice", |counter: &Counter| counter.value);
    ///
    /// host.outside().send::<Counter>("alice").add(5).unwrap();
    /// assert_eq!(value(), None);
    /// host.settle();
    /// assert_eq!(value(), Some(5));
    /// ```
    ///
    /// # Panics
    /// If the grains never stop sending messages.
    pub fn settle(&self) {
        for _ in 0..ROUNDS {
            self.local().settle();
            // A grain whose state fails to load stays on its revision, as after `Host::upgrade`.
            let has_more = !self.local().upgrade_released().is_empty();
            let has_more = self.offer_parts() || has_more;
            #[cfg(feature = "http")]
            let has_more = self.serve_clients() || has_more;
            if !has_more {
                return;
            }
        }
        panic!(
            "a response is still streaming after {ROUNDS} rounds of delivery: check for tasks that loop without a sleep"
        );
    }

    /// Advances the virtual clock of [`Context::now`](crate::Context::now), which starts at 2026-01-01T00:00:00Z.
    /// `std::time` is not mocked.
    ///
    /// Messages, schedules and request timeouts that become due run at their exact times, as in [`Host::settle`].
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use granary_sdk::testing::Host;
    /// let host = Host::new();
    /// let start = host.outside().now();
    /// host.advance(Duration::from_secs(60));
    /// assert_eq!(host.outside().now(), start + Duration::from_secs(60));
    /// ```
    pub fn advance(&self, time: Duration) {
        let (start, delay) = {
            let notes = self.notes();
            (notes.elapsed, notes.delay)
        };
        loop {
            self.settle();
            // Fail-overs come on top, or a timer that a repeated turn has set would be missed.
            let end = start + time + (self.notes().delay - delay);
            let (next_ms, now_ms) = (self.local().next_due_ms(), self.local().wall_ms());
            #[cfg(feature = "http")]
            let next_ms = next_ms.into_iter().chain(self.notes().clients.next_expiry_ms()).min();
            let whole = Duration::from_millis(self.notes().elapsed.as_millis() as u64);
            match next_ms.map(|next_ms| whole + Duration::from_millis(next_ms - now_ms)) {
                Some(next) if next <= end => self.set_clock(next),
                _ => return self.set_clock(end),
            }
        }
    }

    /// Advances the clock without running anything in between, as in an outage, and then [settles](Self::settle). A
    /// repeating schedule runs once for all the runs that it missed.
    pub fn jump(&self, time: Duration) {
        let end = self.notes().elapsed + time;
        self.set_clock(end);
        self.settle();
    }

    /// Returns a grain's schedules, sorted by name.
    pub fn schedules<G: Grain>(&self, key: &str) -> Vec<Schedule> {
        let effects = name_of::<G>(key).and_then(|grain| self.local().effects(&grain));
        read_schedules(&schedules::functions::list(&TurnEffects::new(effects)))
    }

    fn set_clock(&self, elapsed: Duration) {
        self.notes().elapsed = elapsed;
        let wall_ms = self.notes().now_ms();
        self.local().jump_to(wall_ms);
    }
}
