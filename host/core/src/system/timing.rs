//! When schedules run. All times are Unix milliseconds.

use std::sync::Arc;

use super::encoding::Encoding;
use crate::codec::{DecodeError, Reader};

/// A stored time that should be in the past, but is this far ahead, shows that a clock was set back.
pub const STEP_MS: u64 = 5_000;

/// The latest time that can be scheduled: the start of the year 9999.
pub const TIME_LIMIT_MS: u64 = 253_370_764_800_000;

/// When a guest wants a schedule to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Timing {
    /// Once, after this many milliseconds.
    After(u64),
    /// Once, at this time.
    At(u64),
    /// Repeatedly.
    Repeat(Repeat),
}

/// The runs of a schedule after its next one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// There are none.
    Never,
    /// At this interval in milliseconds.
    Every(u64),
    /// Whenever the expression matches the local time.
    Cron {
        /// Five fields, or six with seconds first.
        expression: Arc<str>,
        /// An IANA time zone.
        zone: Arc<str>,
    },
}

impl Encoding for Repeat {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Repeat::Never => out.push(0),
            Repeat::Every(ms) => {
                out.push(1);
                ms.put(out);
            }
            Repeat::Cron { expression, zone } => {
                out.push(2);
                expression.put(out);
                zone.put(out);
            }
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Repeat, DecodeError> {
        match reader.byte()? {
            0 => Ok(Repeat::Never),
            1 => Encoding::take(reader).map(Repeat::Every),
            2 => Encoding::take(reader).map(|(expression, zone)| Repeat::Cron { expression, zone }),
            _ => Err(reader.error("a repetition from 0 to 2")),
        }
    }
}
