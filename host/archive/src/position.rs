//! The address of a commit in an archive.

use std::fmt;
use std::str::FromStr;

use crate::run::Record;

/// Identifies one of a grain's commits for as long as it is in the archive. Written as `POINT.ORDINAL`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The first recovery point that includes the commit.
    pub point: u64,
    /// Counts the grain's commits at that point.
    pub ordinal: u32,
}

impl Position {
    pub(crate) fn of(record: &Record) -> Position {
        Position {
            point: record.point,
            ordinal: record.ordinal,
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.point, self.ordinal)
    }
}

impl FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> Result<Position, String> {
        let numbers = text
            .split_once('.')
            .and_then(|(point, ordinal)| point.parse().ok().zip(ordinal.parse().ok()));
        let (point, ordinal) =
            numbers.ok_or_else(|| format!("invalid position `{text}`: expected two numbers, as in 12.0"))?;
        Ok(Position { point, ordinal })
    }
}
