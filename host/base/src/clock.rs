//! This host's clocks, the one place that reads what time it is.
//!
//! Deadlines, ages and waits go by the clock that nobody sets. The clock on the wall is for people to read and for
//! guests that ask. Certificates and join tokens use it, too, since they have to hold beyond one process.
//! `docs/reference/time.md` lists all uses.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use granary_core::time::Time;
use rustix::time::{ClockId, clock_gettime};

/// The clock of a host, which counts from the host's start.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    started: u64,
    /// The clock's time at `started`.
    from: u64,
}

impl Clock {
    /// A clock that starts now.
    pub fn start() -> Clock {
        Clock {
            started: steady_nanos(),
            from: 0,
        }
    }

    /// The clock of a host that has been up for so long.
    pub fn started_before(up: Duration) -> Clock {
        Clock {
            from: up.as_nanos() as u64,
            ..Clock::start()
        }
    }

    /// The time now. Nobody sets this clock, and it goes on while the machine sleeps: a promise until a moment isn't
    /// kept beyond it.
    pub fn time(&self) -> Time {
        Time(self.from + steady_nanos().saturating_sub(self.started))
    }
}

fn steady_nanos() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    // Neither part of it is ever negative.
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}

/// Now, on the wall clock, unless the time is [pinned](pin).
pub fn wall() -> SystemTime {
    match PINNED.load(Ordering::Relaxed) {
        UNPINNED => system_wall(),
        boot_ms => {
            UNIX_EPOCH + Duration::from_nanos(steady_nanos().saturating_add_signed(boot_ms.saturating_mul(1_000_000)))
        }
    }
}

/// When the machine booted, in Unix milliseconds, according to the system's wall clock. Only a step changes that.
pub fn system_boot_ms() -> i64 {
    // Read between two looks at the other clock, so that losing the processor in between is not taken for a step.
    loop {
        let (before, wall, after) = (steady_nanos(), system_wall(), steady_nanos());
        if after - before < 5_000_000 {
            let wall = wall.duration_since(UNIX_EPOCH).unwrap_or_default();
            return ((wall.as_nanos() as i128 - i128::from(after)) / 1_000_000) as i64;
        }
    }
}

/// Milliseconds since the machine booted.
pub fn uptime_ms() -> i64 {
    (steady_nanos() / 1_000_000) as i64
}

/// Makes [`wall`] follow the monotonic clock, as if the machine had booted at `boot_ms`. A step of the system's clock
/// then has no effect until the next call. `None` follows the system's clock again.
pub fn pin(boot_ms: Option<i64>) {
    PINNED.store(boot_ms.unwrap_or(UNPINNED), Ordering::Relaxed);
}

const UNPINNED: i64 = i64::MIN;
static PINNED: AtomicI64 = AtomicI64::new(UNPINNED);

#[expect(clippy::disallowed_methods, reason = "the one place that reads the wall clock")]
fn system_wall() -> SystemTime {
    match BENT.get() {
        None => SystemTime::now(),
        Some(file) => bent(SystemTime::now(), file),
    }
}

/// The time since 1970 on the wall clock; zero when that is set to before 1970.
pub fn unix_time() -> Duration {
    wall().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Milliseconds since 1970 on the wall clock.
pub fn wall_millis() -> u64 {
    unix_time().as_millis() as u64
}

/// The file in which a test says how wrong the wall clock goes.
static BENT: OnceLock<PathBuf> = OnceLock::new();

/// For tests of the whole program: from now on the wall clock is wrong by as many seconds as this file says, which may
/// change.
pub fn bend(file: PathBuf) {
    let _ = BENT.set(file);
}

fn bent(now: SystemTime, file: &PathBuf) -> SystemTime {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let seconds: i64 = text.trim().parse().unwrap_or(0);
    let by = Duration::from_secs(seconds.unsigned_abs());
    let moved = if seconds < 0 {
        now.checked_sub(by)
    } else {
        now.checked_add(by)
    };
    moved.unwrap_or(now)
}
