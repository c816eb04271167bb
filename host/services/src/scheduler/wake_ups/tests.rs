//! Grains of one type on a simulated clock. Those whose key starts with `slow` run until the test ends them.

use granary_core::id::GrainKey;

use super::*;

struct Host {
    wake_ups: WakeUps,
    index: DueIndex,
    start: Instant,
    now_ms: u64,
    /// Oldest first.
    waiting: VecDeque<GrainName>,
    /// When each other grain has run.
    quick_ms: Vec<u64>,
}

impl Host {
    fn new() -> Host {
        Host {
            wake_ups: WakeUps::new(),
            index: DueIndex::default(),
            start: Instant::now(),
            now_ms: 0,
            waiting: VecDeque::new(),
            quick_ms: Vec::new(),
        }
    }

    fn schedule(&mut self, prefix: &str, count: usize, due_ms: u64) {
        for number in 0..count {
            let key = GrainKey::new(&format!("{prefix}{number}")).unwrap();
            let grain = GrainName::new(GrainType::new("job").unwrap(), key);
            self.index.set(&grain, Agenda::at(due_ms), self.now_ms);
        }
    }

    fn now(&self) -> Instant {
        self.start + Duration::from_millis(self.now_ms)
    }

    /// Sleeps for as long as each step says.
    fn run_until(&mut self, end_ms: u64) {
        while self.now_ms < end_ms {
            let now = self.now();
            let (grain, wait_ms) = self.wake_ups.step(&mut self.index, (now, self.now_ms), |_| 0);
            match grain {
                Some(grain) if grain.key.as_str().starts_with("slow") => self.waiting.push_back(grain),
                Some(grain) => {
                    self.quick_ms.push(self.now_ms);
                    assert_eq!(self.wake_ups.finish(&grain, now), None);
                }
                None => {}
            }
            self.now_ms = wait_ms.map_or(end_ms, |wait_ms| end_ms.min(self.now_ms + wait_ms));
        }
    }

    fn finish_oldest(&mut self) -> GrainName {
        let grain = self.waiting.pop_front().unwrap();
        self.wake_ups.finish(&grain, self.now());
        grain
    }
}

#[test]
fn unrelated_grains_overtake_the_backlog_of_their_type() {
    let mut host = Host::new();
    host.schedule("slow", 5000, 0);
    host.schedule("during", 1, 340);
    host.schedule("after", 1000, 2000);
    host.run_until(3000);
    assert_eq!(host.quick_ms[0], 400);
    assert_eq!(host.quick_ms[1..], [2000; 1000]);
    assert_eq!(host.waiting.len(), PARALLEL / 2 + 10 * TRIALS);
    assert!(host.wake_ups.lanes.is_empty());
}

#[test]
fn grains_that_are_slow_again_and_again_leave_room_for_overtaking() {
    let mut host = Host::new();
    host.schedule("slow", 2000, 0);
    host.run_until(2000);
    let mut woken = HashSet::new();
    for _ in 0..2000 {
        let grain = host.finish_oldest();
        host.index.set(&grain, Agenda::at(host.now_ms), host.now_ms);
        woken.insert(grain);
        host.run_until(host.now_ms + 40);
    }
    assert_eq!((woken.len(), host.waiting.len()), (2000, PARALLEL / 2));
    let due_ms = host.now_ms;
    host.schedule("quick", 1, due_ms);
    host.run_until(due_ms + 1);
    assert_eq!(host.quick_ms, [due_ms]);
}

#[test]
fn a_steady_stream_of_slow_grains_is_bounded_and_the_backlog_still_moves() {
    let mut host = Host::new();
    (0..1000).for_each(|number| host.schedule(&format!("slow{number}-"), 1, number * 50));
    host.run_until(60_000);
    assert_eq!(host.waiting.len(), PARALLEL);
    host.finish_oldest();
    host.run_until(60_001);
    assert_eq!(host.waiting.back().unwrap().key.as_str(), "slow512-0");
}

#[test]
fn a_grain_has_one_wake_up_at_a_time_and_misses_none() {
    let mut host = Host::new();
    for due_ms in [0, 10] {
        host.schedule("slow", 1, due_ms);
        host.run_until(due_ms + 1);
    }
    assert_eq!(host.waiting.len(), 1);
    assert_eq!(host.wake_ups.finish(&host.waiting[0], host.now()), Some(Agenda::at(0)));
}
