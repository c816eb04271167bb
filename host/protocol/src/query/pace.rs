//! How fast a host reads grains for queries, so that its calls go first.
//!
//! Delay shows that others want the CPUs, as it shows in LEDBAT (RFC 6817) that others want the network. A grain
//! that takes long halves the share of the time that reading gets. While grains take some ten microseconds each, as they
//! should, the share grows again slowly.

/// The whole time. Shares of it are in sixteenths.
const WHOLE: u64 = 16;
/// The least share: a query gets on also on a host that is full.
const LEAST: u64 = 1;
/// A grain that takes so many nanoseconds has waited for a CPU, or its method computes for long.
const LONG: u64 = 1_000_000;
/// After so many nanoseconds of reading without such a grain the share grows.
const CALM: u64 = 1_000_000;
/// The shortest and the longest rest, in nanoseconds. A timer can't do less than the first. A read that took longer than
/// the second has waited for a CPU, and so has rested already.
const RESTS: (u64, u64) = (1_000_000, 10_000_000);

/// The pace of all queries' reads on one host.
#[derive(Debug)]
pub struct Pace {
    share: u64,
    /// Nanoseconds of reading since the share has changed.
    calm: u64,
    /// Nanoseconds of rest that are due.
    due: u64,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace {
            share: WHOLE,
            calm: 0,
            due: 0,
        }
    }
}

impl Pace {
    /// Takes note of a grain that took so many nanoseconds, and returns for how many to rest before the next one.
    pub fn rest_after(&mut self, nanos: u64) -> u64 {
        self.calm += nanos;
        if nanos >= LONG {
            (self.share, self.calm) = ((self.share / 2).max(LEAST), 0);
        } else if self.calm >= CALM {
            (self.share, self.calm) = ((self.share + 1).min(WHOLE), 0);
        }
        self.due += nanos * (WHOLE - self.share) / self.share;
        if self.due < RESTS.0 {
            return 0;
        }
        std::mem::take(&mut self.due).min(RESTS.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The part of the time, in per cent, that reading gets while each of many grains takes so many nanoseconds.
    fn share(pace: &mut Pace, nanos: u64) -> u64 {
        let rests: u64 = (0..10_000).map(|_| pace.rest_after(nanos)).sum();
        10_000 * nanos * 100 / (10_000 * nanos + rests)
    }

    #[test]
    fn reading_gives_way_while_grains_take_long_and_speeds_up_again() {
        let mut pace = Pace::default();
        assert_eq!(share(&mut pace, 20_000), 100);
        assert_eq!(share(&mut pace, 3 * LONG), 23);
        // Most of this time is the way back.
        assert!(share(&mut pace, 20_000) > 60);
        assert_eq!(share(&mut pace, 20_000), 100);
        // A single one doesn't hold reading up for ever.
        assert_eq!(pace.rest_after(60_000 * LONG), RESTS.1);
    }
}
