//! What all clients of a scenario share: a clock, a log of every request, and the interpretation of `committed`.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use granary_tests::seed::Random;
use granary_tests::{Client, Reply, Request};
use serde_json::Value;

use crate::testbed::address;

/// The deadline of every request. It is short, so that a lost request adds little to a measured outage.
const DEADLINE: &str = "2s";
/// A paused host does not enforce the deadline. It may still run the request when it resumes.
const TIMEOUT: Duration = Duration::from_secs(3);

/// What a client learns from one request.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// A successful reply.
    Done(Reply),
    /// An error with `committed: yes`.
    Committed,
    /// An error with `committed: no`.
    Refused,
    /// An error with `committed: unknown`, or no reply.
    Unknown,
    /// The host accepted no connection.
    Unsent,
}

/// The state that the clients of one scenario share.
#[derive(Debug)]
pub(crate) struct Clients {
    hosts: usize,
    started: Instant,
    is_over: AtomicBool,
    log: Mutex<Vec<String>>,
}

/// One client, with a connection to each host that it has called.
#[derive(Debug)]
pub(crate) struct Session<'a> {
    clients: &'a Clients,
    connections: BTreeMap<usize, Client>,
    pub(crate) random: Random,
}

impl Clients {
    pub(crate) fn new(hosts: usize) -> Clients {
        let clients = Clients {
            hosts,
            started: Instant::now(),
            is_over: AtomicBool::new(false),
            log: Mutex::default(),
        };
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        clients.note(&format!("== the Unix time is {:.3}", unix.as_secs_f64()));
        clients
    }

    pub(crate) fn session(&self, random: Random) -> Session<'_> {
        Session {
            clients: self,
            connections: BTreeMap::new(),
            random,
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Tells the clients to stop.
    pub(crate) fn stop(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    /// Adds a line to the log.
    pub(crate) fn note(&self, line: &str) {
        let line = format!("{:7.3} {line}\n", self.now().as_secs_f64());
        self.log.lock().unwrap().push(line);
    }

    pub(crate) fn log(&self) -> String {
        self.log.lock().unwrap().concat()
    }
}

impl Session<'_> {
    /// Sends a request once. `label` describes it in the log.
    pub(crate) fn send(&mut self, host: usize, label: &str, request: &Request<'_>) -> Outcome {
        let began = self.now().as_secs_f64();
        let connect = || Client::new(address(host)).with_timeout(TIMEOUT);
        let connection = self.connections.entry(host).or_insert_with(connect);
        let result = connection.try_send(&request.clone().header("granary-timeout", DEADLINE));
        let text = match &result {
            Ok(reply) => format!("{} {}", reply.status, reply.text().trim_end()),
            Err(error) => error.to_string(),
        };
        self.clients
            .note(&format!("host {host}, sent at {began:.3}: {label}: {text}"));
        Outcome::of(result)
    }

    /// Adds a line to the log.
    pub(crate) fn note(&self, line: &str) {
        self.clients.note(line);
    }

    /// A random host, which may not be running.
    pub(crate) fn any_host(&mut self) -> usize {
        self.random.below(self.clients.hosts as u64) as usize
    }

    pub(crate) fn pause_up_to(&mut self, limit: Duration) {
        std::thread::sleep(Duration::from_micros(self.random.below(limit.as_micros() as u64)));
    }

    pub(crate) fn now(&self) -> Duration {
        self.clients.now()
    }

    pub(crate) fn is_over(&self) -> bool {
        self.clients.is_over.load(Ordering::Relaxed)
    }
}

impl Outcome {
    fn of(result: io::Result<Reply>) -> Outcome {
        match result {
            Ok(reply) if (200..300).contains(&reply.status) => Outcome::Done(reply),
            Ok(reply) => {
                let problem: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
                match problem["committed"].as_str() {
                    Some("yes") => Outcome::Committed,
                    Some("no") => Outcome::Refused,
                    _ => Outcome::Unknown,
                }
            }
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => Outcome::Unsent,
            Err(_) => Outcome::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_committed_no_and_a_refused_connection_rule_out_an_effect() {
        let reply = |status, body: &str| {
            Outcome::of(Ok(Reply {
                status,
                headers: Vec::new(),
                body: body.into(),
            }))
        };
        assert!(matches!(reply(204, ""), Outcome::Done(_)));
        assert!(matches!(reply(504, r#"{"committed":"no"}"#), Outcome::Refused));
        assert!(matches!(reply(410, r#"{"committed":"yes"}"#), Outcome::Committed));
        assert!(matches!(reply(503, r#"{"committed":"unknown"}"#), Outcome::Unknown));
        assert!(matches!(reply(503, ""), Outcome::Unknown));
        let error = |kind: ErrorKind| Outcome::of(Err(kind.into()));
        assert!(matches!(error(ErrorKind::ConnectionRefused), Outcome::Unsent));
        assert!(matches!(error(ErrorKind::ConnectionReset), Outcome::Unknown));
    }
}
