//! `granary watch` and `granary subscribe`: a live read's values or a topic's events, one line of JSON each.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::address::{Address, segment};
use crate::client::Client;
use crate::output::{note, out};
use crate::{Failure, Target, call, escape};

/// How long the host may be away before the command gives up.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

/// Print the value of a read method, and again whenever it changes
#[derive(Args, Debug)]
pub(crate) struct Watch {
    /// Grain address, as TYPE/KEY
    grain: Address,
    /// Read method to watch
    method: String,
    /// `name=value` pairs (text for a string parameter, otherwise JSON), or one JSON object
    arguments: Vec<String>,
    /// Exit after this many values
    #[arg(short = 'n', long, value_name = "NUMBER", value_parser = crate::units::positive)]
    count: Option<u64>,
    #[command(flatten)]
    target: Target,
}

/// Print the events that a grain publishes to a topic
#[derive(Args, Debug)]
pub(crate) struct Subscribe {
    /// Grain address, as TYPE/KEY
    grain: Address,
    /// Topic to subscribe to
    topic: String,
    /// Start after this cursor, or at `start` for all events that are still kept [default: new events only]
    #[arg(long, value_name = "CURSOR")]
    cursor: Option<String>,
    /// Exit after this many events
    #[arg(short = 'n', long, value_name = "NUMBER", value_parser = crate::units::positive)]
    count: Option<u64>,
    #[command(flatten)]
    target: Target,
}

impl Watch {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = Client::new(&self.target);
        let method = || call::described(&client, self.grain.parts().0, &self.method);
        let body = call::body(&self.arguments, method).map_err(Failure::Usage)?;
        let by_name =
            serde_json::from_slice::<BTreeMap<String, &RawValue>>(if body.is_empty() { b"{}" } else { &body });
        let by_name = by_name.map_err(|_| Failure::Usage("expected name=value pairs or one JSON object".to_owned()))?;
        let pair = |(name, json): (&String, &&RawValue)| format!("{}.json={}", segment(name), segment(json.get()));
        let query = by_name.iter().map(pair).collect::<Vec<_>>().join("&");
        let path = format!("/v1/watch/{}/{}?{query}", self.grain.segments(), segment(&self.method));
        watch(&client, &path, self.count, &print_line)
    }
}

impl Subscribe {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let path = format!("/v1/events/{}/{}", self.grain.segments(), segment(&self.topic));
        Printer::new(self.cursor, self.count, &print_line).run(&Client::new(&self.target), &path)
    }
}

/// Prints one value or event.
type Print<'a> = &'a dyn Fn(&str) -> Result<(), Failure>;

/// Prints the values of a live read or lookup, up to `count` of them.
pub(crate) fn watch(client: &Client, path: &str, count: Option<u64>, print: Print<'_>) -> Result<(), Failure> {
    Printer::new(None, count, print).run(client, path)
}

fn print_line(data: &str) -> Result<(), Failure> {
    out!("{data}");
    Ok(())
}

/// Prints a stream across reconnections.
struct Printer<'a> {
    print: Print<'a>,
    cursor: Option<String>,
    left: u64,
    /// A live read starts with its current value after each reconnection.
    last_value: Option<String>,
}

impl<'a> Printer<'a> {
    fn new(cursor: Option<String>, count: Option<u64>, print: Print<'a>) -> Printer<'a> {
        Printer {
            print,
            cursor,
            left: count.unwrap_or(u64::MAX),
            last_value: None,
        }
    }

    fn run(mut self, client: &Client, path: &str) -> Result<(), Failure> {
        let mut heard = None::<Instant>;
        loop {
            match client.stream(path, self.cursor.as_deref()) {
                Ok(lines) => {
                    self.read(BufReader::new(lines))?;
                    heard = Some(Instant::now());
                }
                Err(Failure::Unreachable(_) | Failure::NotNow(_))
                    if heard.is_some_and(|heard| heard.elapsed() < RECONNECT_TIMEOUT) => {}
                Err(failure) => return Err(failure),
            }
            if self.left == 0 {
                return Ok(());
            }
            std::thread::sleep(RECONNECT_PAUSE);
        }
    }

    /// Returns when the connection ends or enough has been printed.
    fn read(&mut self, lines: impl BufRead) -> Result<(), Failure> {
        let mut fields = BTreeMap::new();
        for line in lines.lines().map_while(Result::ok) {
            if let Some((name, value)) = line.split_once(": ") {
                fields.insert(name.to_owned(), value.to_owned());
            } else if let (true, Some(data)) = (line.is_empty(), fields.remove("data")) {
                self.cursor = fields.remove("id").or(self.cursor.take());
                self.show(fields.remove("event").as_deref(), data)?;
            }
            if self.left == 0 {
                break;
            }
        }
        Ok(())
    }

    fn show(&mut self, name: Option<&str>, data: String) -> Result<(), Failure> {
        let field = |name: &str| serde_json::from_str::<Value>(&data).unwrap_or_default()[name].take();
        let detail = || escape::line(field("detail").as_str().unwrap_or_default());
        match name {
            // Only subscriptions have a cursor, and their events may repeat.
            None if self.cursor.is_none() && self.last_value.as_ref() == Some(&data) => {}
            None => {
                (self.print)(&data)?;
                (self.left, self.last_value) = (self.left - 1, Some(data));
            }
            Some("failed") => {
                self.last_value = None;
                note!("granary: the read failed: {}", detail());
            }
            Some("gap") => note!("granary: {} events are no longer kept", field("missed")),
            Some("reset") => note!("granary: the topic has started again, so earlier events may be missing"),
            Some("end") if field("retryable") != true => return Err(Failure::Refused(detail())),
            Some(_) => {}
        }
        Ok(())
    }
}
