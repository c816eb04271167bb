//! Guests' log records: each goes into the host's log with its grain and request, and the last ones stay in memory for
//! those who ask. Among them are the host's own records of what happened to a grain: failed turns, upgrades, migrations.
//!
//! **Not here:** how many and how long they may be (`wasm`), other hosts' records (`router`).

mod retained;

use std::borrow::Cow;
use std::sync::Mutex;
use std::time::Duration;

use granary_base::clock::wall_millis;
use granary_core::guest::{LogLevel, LogSource};
use granary_core::id::{GrainKey, GrainName, GrainType, RequestId};
use serde::{Deserialize, Serialize};

use self::retained::Retained;

/// The most records a second that the host writes itself. Grains that fail again and again must not drive out what guests
/// wrote.
const EVENTS_A_SECOND: u32 = 20;
/// Bytes that a record takes besides its texts, about.
const RECORD_BYTES: usize = 160;
/// Bytes of records in one answer: 1 MiB, so that it passes between hosts.
const PAGE_BYTES: usize = 1 << 20;

/// A guest's log record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRecord {
    /// One higher than the number of the record before it on this host. After a restart of the host numbers begin above
    /// all earlier ones.
    pub number: u64,
    /// The time of the record on the host's wall clock: milliseconds since 1970.
    pub at_ms: u64,
    /// The grain's type.
    pub kind: String,
    /// The grain's key.
    pub key: String,
    /// The request during which the guest wrote; zeros during an upgrade.
    pub request: [u8; 16],
    /// `trace`, `debug`, `info`, `warn` or `error`.
    pub level: Cow<'static, str>,
    /// `log`, `stdout` or `stderr`; `host` for what the host says about the grain.
    pub source: Cow<'static, str>,
    /// The text.
    pub message: String,
}

/// The levels of records, from the least grave on.
pub const LEVELS: [&str; 5] = ["trace", "debug", "info", "warn", "error"];

/// Which records somebody wants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogFilter {
    /// The grains' type; all types if `None`.
    pub kind: Option<GrainType>,
    /// The grains' key; all keys if `None`.
    pub key: Option<GrainKey>,
    /// The least grave level, by its place among the five: 0 for all, 4 for errors alone.
    pub severity: u8,
    /// The time of the oldest record, in milliseconds since 1970.
    pub since_ms: u64,
}

/// Some of a host's records, in their order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordsPage {
    pub records: Vec<LogRecord>,
    /// The number from which the next page goes on.
    pub next: u64,
    /// How many records, of all grains, were dropped before they were asked for.
    pub lost: u64,
}

/// The last records of all guests on this host.
#[derive(Debug)]
pub struct Records {
    ring: Mutex<Ring>,
}

#[derive(Debug)]
struct Ring {
    kept: Retained,
    /// The number of the first record since the host's start.
    first: u64,
    /// The number of the next record.
    next: u64,
    /// The present second, and how many records the host has written in it.
    events: (u64, u32),
}

impl Default for Records {
    fn default() -> Records {
        Records::new()
    }
}

impl Records {
    /// Begins without records.
    pub fn new() -> Records {
        // Microseconds: guests may write a hundredth of that many records at most, so a later start has higher numbers.
        Records::from(wall_millis().saturating_mul(1000))
    }

    fn from(first: u64) -> Records {
        Records {
            ring: Mutex::new(Ring {
                kept: Retained::default(),
                first,
                next: first,
                events: (0, 0),
            }),
        }
    }

    /// Writes a guest's record into the host's log, and keeps it.
    pub(super) fn write(
        &self,
        grain: &GrainName,
        request: RequestId,
        level: LogLevel,
        source: LogSource,
        message: &str,
    ) {
        let source = match source {
            LogSource::Log => "log",
            LogSource::Stdout => "stdout",
            LogSource::Stderr => "stderr",
        };
        let level = tell(grain, request, level, source, message);
        let record = LogRecord::new(grain, request, (level, source), message.to_owned());
        self.ring.lock().expect("no panic under this lock").push(record);
    }

    /// Keeps what the host says about a grain. The host's log has its own line about it.
    pub fn note(&self, grain: &GrainName, request: RequestId, level: LogLevel, message: String) {
        let record = LogRecord::new(grain, request, (LEVELS[level as usize], "host"), message);
        let mut ring = self.ring.lock().expect("no panic under this lock");
        let second = record.at_ms / 1000;
        if ring.events.0 != second {
            ring.events = (second, 0);
        }
        if ring.events.1 < EVENTS_A_SECOND {
            ring.events.1 += 1;
            ring.push(record);
        }
    }

    /// The next `most` records from number `after` on that pass the filter; without a number the last `most`.
    pub fn page(&self, filter: &LogFilter, after: Option<u64>, most: usize) -> RecordsPage {
        let ring = self.ring.lock().expect("no panic under this lock");
        match after {
            Some(after) => ring.following(filter, after, most),
            None => ring.last(filter, most),
        }
    }

    /// How many records are kept, and their bytes.
    pub(super) fn kept(&self) -> (usize, usize) {
        let ring = self.ring.lock().expect("no panic under this lock");
        ring.kept.size()
    }
}

/// Writes a record into the host's log. Returns the level's name.
fn tell(grain: &GrainName, request: RequestId, level: LogLevel, source: &str, message: &str) -> &'static str {
    let (kind, key) = (grain.kind.as_str(), grain.key.as_str());
    macro_rules! record {
        ($level:ident) => {{
            tracing::$level!(target: "granary::guest", kind, key, %request, source, "{message}");
            stringify!($level)
        }};
    }
    match level {
        LogLevel::Trace => record!(trace),
        LogLevel::Debug => record!(debug),
        LogLevel::Info => record!(info),
        LogLevel::Warn => record!(warn),
        LogLevel::Error => record!(error),
    }
}

impl Ring {
    fn push(&mut self, mut record: LogRecord) {
        record.number = self.next;
        self.next += 1;
        self.kept.push(record);
    }

    fn following(&self, filter: &LogFilter, after: u64, most: usize) -> RecordsPage {
        // A number from before this start of the host, or from a clock that was set back, makes all records new.
        let after = if (self.first..=self.next).contains(&after) {
            after
        } else {
            self.first
        };
        let mut page = Gathered::new(most);
        let (mut next, mut lost) = (after, 0);
        for record in self.kept.since(after) {
            if filter.passes(record) && !page.takes(record) {
                break;
            }
            lost += record.number - next;
            next = record.number + 1;
        }
        RecordsPage {
            records: page.records,
            next,
            lost,
        }
    }

    fn last(&self, filter: &LogFilter, most: usize) -> RecordsPage {
        let mut page = Gathered::new(most);
        let newest_first = self.kept.since(0).rev().filter(|record| filter.passes(record));
        for record in newest_first {
            if !page.takes(record) {
                break;
            }
        }
        page.records.reverse();
        RecordsPage {
            records: page.records,
            next: self.next,
            lost: 0,
        }
    }
}

/// Records that are gathered until there are enough.
struct Gathered {
    records: Vec<LogRecord>,
    bytes: usize,
    most: usize,
}

impl Gathered {
    fn new(most: usize) -> Gathered {
        Gathered {
            records: Vec::new(),
            bytes: 0,
            most,
        }
    }

    /// Adds a record, if it has room: the first one always has.
    fn takes(&mut self, record: &LogRecord) -> bool {
        let bytes = self.bytes + record.bytes();
        let has_room = self.records.len() < self.most && (bytes <= PAGE_BYTES || self.records.is_empty());
        if has_room {
            self.bytes = bytes;
            self.records.push(record.clone());
        }
        has_room
    }
}

impl LogFilter {
    /// The time so long ago, as in [`LogFilter::since_ms`].
    pub fn time_of(ago: Duration) -> u64 {
        wall_millis().saturating_sub(ago.as_millis() as u64)
    }

    fn passes(&self, record: &LogRecord) -> bool {
        let is_kind = self.kind.as_ref().is_none_or(|kind| kind.as_str() == record.kind);
        let is_grain = is_kind && self.key.as_ref().is_none_or(|key| key.as_str() == record.key);
        let severity = LEVELS.iter().position(|level| *level == record.level);
        is_grain && record.at_ms >= self.since_ms && severity >= Some(usize::from(self.severity))
    }
}

impl LogRecord {
    /// A record of now, without its number.
    fn new(
        grain: &GrainName,
        request: RequestId,
        (level, source): (&'static str, &'static str),
        message: String,
    ) -> LogRecord {
        LogRecord {
            number: 0,
            at_ms: wall_millis(),
            kind: grain.kind.as_str().to_owned(),
            key: grain.key.as_str().to_owned(),
            request: request.0,
            level: level.into(),
            source: source.into(),
            message,
        }
    }

    fn bytes(&self) -> usize {
        RECORD_BYTES + self.kind.len() + self.key.len() + self.message.len()
    }
}

#[cfg(test)]
mod tests {
    use super::retained::{KEPT, KEPT_BYTES};
    use super::*;

    fn grain(key: &str) -> GrainName {
        GrainName::new(GrainType::new("x").unwrap(), GrainKey::new(key).unwrap())
    }

    fn write(records: &Records, key: &str, message: &str) {
        records.write(
            &grain(key),
            RequestId([7; 16]),
            LogLevel::Warn,
            LogSource::Stdout,
            message,
        );
    }

    fn messages(page: &RecordsPage) -> Vec<&str> {
        page.records.iter().map(|record| record.message.as_str()).collect()
    }

    #[test]
    fn the_last_ones_and_then_what_follows() {
        let records = Records::from(100);
        let all = LogFilter::default();
        assert_eq!(records.page(&all, None, 10).next, 100);
        for (key, message) in [("a", "1"), ("b", "2"), ("a", "3")] {
            write(&records, key, message);
        }
        let page = records.page(&all, None, 2);
        assert_eq!((messages(&page), page.next, page.lost), (vec!["2", "3"], 103, 0));
        assert_eq!((&*page.records[0].level, &*page.records[0].source), ("warn", "stdout"));
        assert!(records.page(&all, Some(103), 2).records.is_empty());
        let page = records.page(&all, Some(100), 2);
        assert_eq!((messages(&page), page.next), (vec!["1", "2"], 102));
        let of_a = LogFilter {
            key: Some(GrainKey::new("a").unwrap()),
            ..all
        };
        let page = records.page(&of_a, Some(100), 1);
        assert_eq!((messages(&page), page.next), (vec!["1"], 102));
        let page = records.page(&of_a, Some(page.next), 1);
        assert_eq!((messages(&page), page.next), (vec!["3"], 103));
        for foreign in [0, 99, 104, u64::MAX] {
            let page = records.page(&of_a, Some(foreign), 10);
            assert_eq!((messages(&page), page.next, page.lost), (vec!["1", "3"], 103, 0));
        }
    }

    #[test]
    fn less_grave_and_older_ones_are_left_out() {
        let records = Records::from(0);
        write(&records, "a", "it has the level warn");
        let found = |severity, since_ms| {
            let filter = LogFilter {
                severity,
                since_ms,
                ..LogFilter::default()
            };
            records.page(&filter, None, 10).records.len()
        };
        let [before, after] = [wall_millis() - 60_000, wall_millis() + 60_000];
        assert_eq!([found(3, before), found(4, before), found(3, after)], [1, 0, 0]);
    }

    #[test]
    fn a_noisy_grain_drops_its_own_records_and_followers_learn_how_many() {
        for message in ["short".to_owned(), "x".repeat(8 << 10)] {
            let records = Records::from(0);
            write(&records, "quiet", "first");
            for _ in 0..2 * KEPT {
                write(&records, "noisy", &message);
            }
            write(&records, "quiet", "last");
            let quiet = LogFilter {
                key: Some(GrainKey::new("quiet").unwrap()),
                ..LogFilter::default()
            };
            let page = records.page(&quiet, Some(0), 10);
            assert_eq!(messages(&page), ["first", "last"]);
            assert_eq!(page.lost, page.next - records.kept().0 as u64);
        }
    }

    #[test]
    fn many_quiet_grains_drop_the_oldest_records() {
        let records = Records::from(0);
        for number in 0..KEPT + 5 {
            write(&records, &number.to_string(), &number.to_string());
        }
        let page = records.page(&LogFilter::default(), Some(0), 1);
        assert_eq!((messages(&page), page.lost), (vec!["5"], 5));
    }

    #[test]
    fn what_is_dropped_is_counted_and_memory_is_bounded() {
        let records = Records::from(0);
        let all = LogFilter::default();
        for number in 0..KEPT + 5 {
            write(&records, "a", &number.to_string());
        }
        let page = records.page(&all, Some(2), 1);
        assert_eq!((messages(&page), page.next, page.lost), (vec!["5"], 6, 3));
        let long = "x".repeat(8 << 10);
        for _ in 0..KEPT {
            write(&records, "a", &long);
        }
        let (kept, bytes) = records.kept();
        assert!(bytes <= KEPT_BYTES && kept > 100, "{kept} records, {bytes} bytes");
        let page = records.page(&all, None, KEPT);
        assert!(page.records.len() * long.len() <= PAGE_BYTES && page.records.len() > 100);
    }
}
