//! What each grain of a host takes of its resources.

use granary_core::id::GrainId;
use granary_core::time::Time;

use super::load::{Amount, Resource};

/// Turns are counted over the last one to two of these times. Most grains of a busy host aren't called every second: with
/// a short time those that just were would seem to be the ones with much work.
const HALF_NANOS: u64 = 15_000_000_000;
/// A new grain's work counts as spread over at least this time: one call is no load.
const LEAST_NANOS: u64 = 5_000_000_000;

/// A grain's turns of the last half minute at most.
#[derive(Clone, Copy, Debug)]
pub struct WorkWindow {
    since: Time,
    /// When the present half began.
    half: Time,
    present: Turns,
    before: Turns,
}

#[derive(Clone, Copy, Debug, Default)]
struct Turns {
    count: u64,
    nanos: u64,
}

/// What a grain takes of its host.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct GrainWork {
    /// The grain.
    pub grain: GrainId,
    /// Turns a second.
    pub turns: f64,
    /// Microseconds a second in which a turn runs.
    pub micros: f64,
    /// Bytes of its memory.
    pub memory: u64,
}

/// How much a grain takes of one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GrainLoad {
    /// The grain.
    pub grain: GrainId,
    /// How much it takes.
    pub amount: Amount,
}

impl WorkWindow {
    /// A grain that begins now.
    pub fn new(now: Time) -> WorkWindow {
        WorkWindow {
            since: now,
            half: now,
            present: Turns::default(),
            before: Turns::default(),
        }
    }

    /// Counts a turn that ran for so many nanoseconds.
    pub fn count(&mut self, now: Time, nanos: u64) {
        self.pass(now);
        self.present.count += 1;
        self.present.nanos += nanos;
    }

    /// The grain's work; `None` if it wasn't called lately.
    pub fn work(&mut self, now: Time, grain: GrainId, memory: u64) -> Option<GrainWork> {
        self.pass(now);
        let turns = self.before.count + self.present.count;
        let seconds = now.nanos_since(self.since).max(LEAST_NANOS) as f64 / 1e9;
        (turns > 0).then(|| GrainWork {
            grain,
            turns: turns as f64 / seconds,
            micros: (self.before.nanos + self.present.nanos) as f64 / 1e3 / seconds,
            memory,
        })
    }

    /// Forgets what is older than the window.
    fn pass(&mut self, now: Time) {
        let halves = now.nanos_since(self.half) / HALF_NANOS;
        if halves == 0 {
            return;
        }
        let ended = std::mem::take(&mut self.present);
        self.before = if halves == 1 { ended } else { Turns::default() };
        self.since = self.half.plus_nanos((halves - 1) * HALF_NANOS);
        self.half = self.half.plus_nanos(halves * HALF_NANOS);
    }
}

/// How much each grain takes of a resource. The host uses `cpu_micros` a second. What it does for calls besides running
/// them (their way in and out, commits) is shared out by turns.
pub(super) fn loads(resource: Resource, work: &[GrainWork], cpu_micros: Amount) -> Vec<GrainLoad> {
    let in_turns: f64 = work.iter().map(|work| work.micros).sum();
    let turns: f64 = work.iter().map(|work| work.turns).sum();
    let around_a_turn = (cpu_micros as f64 - in_turns).max(0.0) / turns.max(1.0);
    // The window is longer than the host's last measurement, so the turns may add up to more than that.
    let scale = (cpu_micros as f64 / in_turns.max(1.0)).min(1.0);
    let load = |work: &GrainWork| GrainLoad {
        grain: work.grain,
        amount: match resource {
            Resource::Cpu => (work.micros * scale + work.turns * around_a_turn) as Amount,
            Resource::Memory => work.memory,
        },
    };
    work.iter().map(load).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRAIN: GrainId = GrainId([1; 16]);

    fn seconds(seconds: u64) -> Time {
        Time(seconds * 1_000_000_000)
    }

    #[test]
    fn a_window_shows_the_work_of_the_last_half_minute() {
        let mut window = WorkWindow::new(seconds(100));
        assert_eq!(window.work(seconds(100), GRAIN, 7), None);
        window.count(seconds(100), 5_000_000);
        let work = window.work(seconds(101), GRAIN, 7).unwrap();
        assert_eq!((work.turns, work.micros, work.memory), (0.2, 1000.0, 7));
        // Ten calls a second for some minutes, then none.
        (1010..3000).for_each(|tenth| window.count(Time(tenth * 100_000_000), 1_000_000));
        let work = window.work(seconds(300), GRAIN, 7).unwrap();
        assert!(
            (9.0..11.0).contains(&work.turns) && (9_000.0..11_000.0).contains(&work.micros),
            "{work:?}"
        );
        assert_eq!(window.work(seconds(900), GRAIN, 7), None);
    }

    #[test]
    fn work_around_turns_is_shared_out_by_their_number() {
        let work = |number: u8, turns, micros, memory| GrainWork {
            grain: GrainId([number; 16]),
            turns,
            micros,
            memory,
        };
        // 50 ms a second in turns; the host takes 250 ms, 200 of them around 200 turns.
        let all = [work(1, 150.0, 30_000.0, 7), work(2, 50.0, 20_000.0, 8)];
        let amounts = |resource| -> Vec<Amount> {
            loads(resource, &all, 250_000)
                .into_iter()
                .map(|load| load.amount)
                .collect()
        };
        assert_eq!(amounts(Resource::Cpu), [180_000, 70_000]);
        assert_eq!(amounts(Resource::Memory), [7, 8]);
        let scaled = loads(Resource::Cpu, &all, 25_000).into_iter().map(|load| load.amount);
        assert_eq!(
            Vec::from_iter(scaled),
            [15_000, 10_000],
            "never more than the host uses"
        );
    }
}
