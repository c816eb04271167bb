//! Clients that publish events without retries, and subscribers that resume on any host. The grain also keeps its events
//! in its state, so the final state says which ones were committed.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use granary_tests::linearizable::Verdict;
use granary_tests::streams::Events;
use granary_tests::{Client, Request};

use super::{Counts, Findings, Workload};
use crate::clients::{Outcome, Session};
use crate::testbed::address;

const GRAIN: &str = "courier/stream";
const SUBSCRIBERS: usize = 3;
const MAX_PAUSE: Duration = Duration::from_millis(100);
/// A subscriber stays this long, or until this long has passed without an event.
const VISIT: Duration = Duration::from_secs(3);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Streams {
    last_value: AtomicU64,
    counts: Mutex<Counts>,
    subscribers: [Mutex<Subscriber>; SUBSCRIBERS],
}

#[derive(Debug, Default)]
struct Subscriber {
    cursor: Option<String>,
    /// The value of each event, or `None` for one that a gap announced.
    seen: Vec<Option<u64>>,
    /// The grain is never deleted, so there must be none.
    resets: usize,
}

impl Workload for Streams {
    fn guests(&self) -> &'static [&'static str] {
        &["courier"]
    }

    fn step(&self, session: &mut Session<'_>, host: usize) {
        session.pause_up_to(MAX_PAUSE);
        // At most one subscriber per host, so that most clients keep publishing.
        if let Some(Ok(mut subscriber)) = self.subscribers.get(host).map(Mutex::try_lock) {
            let host = session.any_host();
            return subscriber.visit(session, host, usize::MAX);
        }
        let value = self.last_value.fetch_add(1, Ordering::Relaxed);
        let request = Request::new("POST", format!("/v1/grains/{GRAIN}/announce")).body(format!("[{value}]"));
        let outcome = session.send(host, &format!("{GRAIN} announce {value}"), &request);
        self.counts.lock().unwrap().add(&outcome);
    }

    fn check(&self, session: &mut Session<'_>, hosts: &[usize]) -> Findings {
        let (deadline, path) = (session.now() + CATCH_UP_LIMIT, format!("/v1/grains/{GRAIN}/received"));
        let mut committed: Vec<u64> = Vec::new();
        while session.now() < deadline {
            if let Outcome::Done(reply) = session.send(hosts[0], &path, &Request::new("GET", &path)) {
                committed = serde_json::from_slice(&reply.body).unwrap();
                break;
            }
            session.pause_up_to(MAX_PAUSE);
        }
        let (mut problems, mut rejects_tampering) = (Vec::new(), true);
        for (at, subscriber) in self.subscribers.iter().enumerate() {
            let mut subscriber = subscriber.lock().unwrap();
            while subscriber.seen.len() < committed.len() && session.now() < deadline {
                subscriber.visit(session, hosts[at % hosts.len()], committed.len());
            }
            let Subscriber { seen, resets, .. } = &*subscriber;
            if *resets > 0 || !is_complete(seen, &committed) {
                problems.push(format!(
                    "subscriber {at} had {resets} resets and saw {seen:?} of {committed:?}"
                ));
            }
            let without_one = seen.get(1..).unwrap_or_default();
            let with_uncommitted = [&[Some(u64::MAX)], without_one].concat();
            rejects_tampering &= !is_complete(without_one, &committed) && !is_complete(&with_uncommitted, &committed);
        }
        Findings {
            counts: *self.counts.lock().unwrap(),
            verdict: if problems.is_empty() {
                Verdict::Legal
            } else {
                Verdict::Illegal
            },
            rejects_tampering,
            problems,
        }
    }
}

impl Subscriber {
    /// Resumes on `host` for a while, or until `enough` events are accounted for.
    fn visit(&mut self, session: &Session<'_>, host: usize, enough: usize) {
        let cursor = self.cursor.as_deref().unwrap_or("start");
        let request = Request::new("GET", format!("/v1/events/{GRAIN}/news")).header("last-event-id", cursor);
        let (client, until) = (Client::new(address(host)).with_timeout(VISIT), session.now() + VISIT);
        for event in Events::try_open(client, &request).into_iter().flatten() {
            match event.name.as_str() {
                "" => self.seen.push(event.data.as_u64().or(Some(u64::MAX))),
                "gap" => self
                    .seen
                    .extend((0..event.data["missed"].as_u64().unwrap()).map(|_| None)),
                "reset" => self.resets += 1,
                _ => {}
            }
            self.cursor = event.id.or(self.cursor.take());
            if event.name == "end" || self.seen.len() >= enough || session.now() >= until {
                return;
            }
        }
    }
}

/// Whether a subscriber saw exactly the committed events in order, apart from announced gaps.
fn is_complete(seen: &[Option<u64>], committed: &[u64]) -> bool {
    let mut pairs = seen.iter().zip(committed);
    seen.len() == committed.len() && pairs.all(|(seen, committed)| seen.is_none_or(|seen| seen == *committed))
}
