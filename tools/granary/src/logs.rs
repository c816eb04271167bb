//! `granary logs`: what guests wrote, on all hosts.

use std::io::{BufRead, BufReader};
use std::time::{Duration, Instant};

use clap::Args;
use granary_api::logs::{LogPage, LogRecord, LostRecords, SilentHosts};
use time::format_description::well_known::iso8601::{Config, EncodedConfig, Iso8601, TimePrecision};
use time::{OffsetDateTime, UtcDateTime};

use crate::address::segment;
use crate::client::{Client, parse};
use crate::document::Document;
use crate::output::{Format, note};
use crate::{Failure, Target, escape};

/// How long a host that is followed may be away.
const PATIENCE: Duration = Duration::from_secs(30);
/// The pause between two attempts to reach the host.
const PAUSE: Duration = Duration::from_millis(500);

/// Show guest logs
#[derive(Args, Debug)]
pub(crate) struct Logs {
    /// Show only this type or grain
    #[arg(value_name = "TYPE[/KEY]")]
    of: Option<String>,
    /// Keep printing new records
    #[arg(short, long)]
    follow: bool,
    /// Minimum level: trace, debug, info, warn or error
    #[arg(long, value_name = "LEVEL")]
    level: Option<String>,
    /// Maximum age of records, for example 10m
    #[arg(long, value_name = "DURATION")]
    since: Option<String>,
    /// Show only records whose message or grain contains this text, or that have this request ID
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Number of recent records to show
    #[arg(short = 'n', long, value_name = "NUMBER", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    last: u32,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Logs {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = Client::new(&self.target);
        let mut path = format!("/v1/logs?limit={}", self.last);
        if let Some(of) = &self.of {
            path += &filter(of);
        }
        for (name, value) in [("level", &self.level), ("since", &self.since), ("search", &self.search)] {
            if let Some(value) = value {
                path += &format!("&{name}={}", segment(value));
            }
        }
        if self.follow {
            return Following::new(&client, path + "&follow=true", self.format).run();
        }
        let page: LogPage<Document<LogRecord>> = client.get(&path)?;
        for host in &page.silent {
            away(host);
        }
        for record in &page.records {
            self.format.print(record, || line(record));
        }
        Ok(())
    }
}

fn filter(of: &str) -> String {
    match of.split_once('/') {
        Some((kind, key)) => format!("&type={}&key={}", segment(kind), segment(key)),
        None => format!("&type={}", segment(of)),
    }
}

/// The log in one stream after the other, each from where the one before ended.
struct Following<'a> {
    client: &'a Client,
    path: String,
    format: Format,
    /// The id of the last event that had one.
    last_id: Option<String>,
    /// When the host was last heard.
    heard: Instant,
}

impl Following<'_> {
    fn new(client: &Client, path: String, format: Format) -> Following<'_> {
        Following {
            client,
            path,
            format,
            last_id: None,
            heard: Instant::now(),
        }
    }

    /// Prints records until the host is away for too long, or refuses.
    fn run(mut self) -> Result<(), Failure> {
        let mut is_first = true;
        loop {
            match self.client.stream(&self.path, self.last_id.as_deref()) {
                Ok(lines) => {
                    self.read(BufReader::new(lines));
                    is_first = false;
                }
                Err(Failure::Unreachable(_) | Failure::NotNow(_)) if !is_first && self.heard.elapsed() < PATIENCE => {}
                Err(failure) => return Err(failure),
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Prints a stream's events until the stream ends or the connection breaks.
    fn read(&mut self, lines: impl BufRead) {
        // Events printed before their id would come again if the connection broke there.
        let mut events: Vec<(String, String)> = Vec::new();
        let mut name = String::new();
        for line in lines.lines() {
            let Ok(line) = line else { return };
            self.heard = Instant::now();
            match line.split_once(": ") {
                Some(("event", event)) => name = event.to_owned(),
                Some(("data", data)) => events.push((std::mem::take(&mut name), data.to_owned())),
                Some(("id", id)) => {
                    self.last_id = Some(id.to_owned());
                    for (name, data) in events.drain(..) {
                        show(&name, &data, self.format);
                    }
                }
                // The end of an event, or a comment that keeps the connection.
                _ => {}
            }
        }
    }
}

fn show(name: &str, data: &str, format: Format) {
    let shown = match name {
        "record" => parse(data).map(|record: Document<LogRecord>| format.print(&record, || line(&record))),
        "lost" => parse(data).map(|LostRecords { records }| {
            note!("granary: {records} records were discarded before they could be read");
        }),
        "silent" => parse(data).map(|SilentHosts { hosts }| hosts.iter().for_each(|host| away(host))),
        _ => Ok(()),
    };
    if let Err(failure) = shown {
        note!("granary: skipped an event: {failure}");
    }
}

fn away(host: &str) {
    note!("granary: host {host} did not respond: its records are not shown");
}

/// A record in a line for people: time, level, grain, message.
fn line(record: &LogRecord) -> String {
    let (at, level) = (moment(record.at_ms), record.level.to_uppercase());
    let grain = format!("{}/{}", record.r#type, escape::key(&record.key));
    format!("{at} {level:<5} {grain}  {}", escape::line(&record.message))
}

/// Milliseconds since 1970 as people write a moment, in UTC.
fn moment(millis: u64) -> String {
    const FORMAT: EncodedConfig = Config::DEFAULT
        .set_time_precision(TimePrecision::Second {
            decimal_digits: std::num::NonZeroU8::new(3),
        })
        .encode();
    let moment = UtcDateTime::from_unix_timestamp_nanos(i128::from(millis) * 1_000_000);
    let written = moment
        .ok()
        .and_then(|moment| OffsetDateTime::from(moment).format(&Iso8601::<FORMAT>).ok());
    written.unwrap_or_else(|| millis.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::parsed;
    use serde_json::json;

    #[test]
    fn a_record_is_a_line_whatever_a_guest_wrote() {
        let record = json!({
            "at_ms": 1_764_005_563_007_u64, "type": "counter", "key": "a/b", "level": "warn",
            "message": "two\nlines, \u{1b}[31mred\u{1b}[0m and grün",
        });
        let says = r"2025-11-24T17:32:43.007Z WARN  counter/a/b  two\nlines, \u{1b}[31mred\u{1b}[0m and grün";
        assert_eq!(line(&parsed(record)), says);
    }

    #[test]
    fn a_type_or_a_grain_is_asked_for() {
        assert_eq!(filter("counter"), "&type=counter");
        assert_eq!(filter("counter/a/b c"), "&type=counter&key=a%2Fb%20c");
    }

    #[test]
    fn what_a_broken_stream_did_not_finish_is_left_for_the_next() {
        let client = Client::new(&Target {
            host: "http://127.0.0.1:1".into(),
            token: None,
            ca_file: None,
            data: None,
        });
        let mut following = Following::new(&client, String::new(), Format::default());
        following
            .read(&b"event: record\ndata: {}\n\nevent: record\ndata: {}\nid: x:2\n\nevent: record\ndata: {}\n\n"[..]);
        assert_eq!(following.last_id.as_deref(), Some("x:2"));
    }
}
