//! How long a type keeps replies for repeated calls.
//!
//! A window sets the rate of a table's clock, so that it always lasts [`AGE_LIMIT_MS`] on that clock. Storage and
//! replicas can therefore expire entries without knowing the type.

use std::fmt;

use super::AGE_LIMIT_MS;

/// Units with their seconds, the longest first.
const UNITS: [(char, u32); 4] = [('d', 86_400), ('h', 3_600), ('m', 60), ('s', 1)];

/// The time for which a repeat gets the stored reply, or for which a delivery is retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Window {
    seconds: u32,
}

impl Default for Window {
    fn default() -> Window {
        Window {
            seconds: (AGE_LIMIT_MS / 1000) as u32,
        }
    }
}

impl Window {
    /// The longest window that a type may choose.
    pub const LONGEST: Window = Window { seconds: 30 * 86_400 };

    /// Parses digits followed by `s`, `m`, `h` or `d`, from 1 second to 30 days.
    pub fn from_text(text: &str) -> Option<Window> {
        let mut units = UNITS.iter();
        let (digits, unit) = units.find_map(|&(name, unit)| Some((text.strip_suffix(name)?, unit)))?;
        let seconds = digits.parse::<u32>().ok()?.checked_mul(unit)?;
        (1..=Window::LONGEST.seconds)
            .contains(&seconds)
            .then_some(Window { seconds })
    }

    /// One hour.
    pub const HOUR: Window = Window { seconds: 3_600 };

    /// The length in milliseconds.
    pub fn as_millis(self) -> u64 {
        u64::from(self.seconds) * 1000
    }

    /// How far a table's clock advances in `nanos`, rounded down.
    pub(super) fn table_ms(self, nanos: u64) -> u64 {
        nanos / 1_000_000 * AGE_LIMIT_MS / (u64::from(self.seconds) * 1000)
    }

    /// How long a table's clock needs for `table_ms`, in milliseconds, rounded up.
    pub(super) fn real_ms(self, table_ms: u64) -> u64 {
        (table_ms * u64::from(self.seconds) * 1000).div_ceil(AGE_LIMIT_MS)
    }
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whole = UNITS.into_iter().find(|(_, unit)| self.seconds.is_multiple_of(*unit));
        let (name, unit) = whole.unwrap_or(('s', 1));
        write!(f, "{}{name}", self.seconds / unit)
    }
}
