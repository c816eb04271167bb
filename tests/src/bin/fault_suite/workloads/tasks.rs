//! Clients that start tasks without idempotency keys or retries, and deploy now and then. Each task awaits another in a
//! grain of its own, which adds 1, sleeps and adds 10. Every task must end, and take effect once or not at all.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use granary_tests::linearizable::Verdict;
use granary_tests::{Request, built};
use serde_json::{Value, json};

use super::{Counts, Findings, Workload};
use crate::clients::{Outcome, Session};

/// The grains that run the outer tasks, several at a time.
const PARENTS: usize = 4;
const STARTS_PER_DEPLOY: usize = 30;
const MAX_PAUSE: Duration = Duration::from_millis(800);
const DRAIN_LIMIT: Duration = Duration::from_secs(90);
/// What one inner task adds.
const TOTAL: u64 = 11;

#[derive(Debug, Default)]
pub(super) struct Tasks {
    next: AtomicUsize,
    starts: Mutex<BTreeMap<usize, Start>>,
    counts: Mutex<Counts>,
}

/// What the client was told.
#[derive(Clone, Debug)]
enum Start {
    Accepted(String),
    Refused,
    Unknown,
}

impl Workload for Tasks {
    fn guests(&self) -> &'static [&'static str] {
        &["worker"]
    }

    fn step(&self, session: &mut Session<'_>, host: usize) {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        if number % STARTS_PER_DEPLOY == STARTS_PER_DEPLOY - 1 {
            // An empty custom section makes it another module. There are two, so that the hosts compile each once.
            let section = [0, 2, 1, b"ab"[number / STARTS_PER_DEPLOY % 2]];
            let module = [&built::module_bytes("worker")[..], &section].concat();
            session.send(
                host,
                "deploy worker",
                &Request::new("PUT", "/v1/modules/worker").body(module),
            );
        }
        let path = format!("/v1/grains/worker/{}/child", number % PARENTS);
        let request = Request::new("POST", &path).header("prefer", "respond-async");
        let args = json!([format!("inner-{number}"), 300]).to_string();
        let outcome = session.send(host, &format!("{path} {number}"), &request.body(args));
        self.counts.lock().unwrap().add(&outcome);
        let start = match outcome {
            Outcome::Done(reply) => Start::Accepted(reply.header("granary-task").unwrap().to_owned()),
            Outcome::Refused | Outcome::Unsent => Start::Refused,
            Outcome::Committed | Outcome::Unknown => Start::Unknown,
        };
        self.starts.lock().unwrap().insert(number, start);
        session.pause_up_to(MAX_PAUSE);
    }

    fn check(&self, session: &mut Session<'_>, hosts: &[usize]) -> Findings {
        let deadline = session.now() + DRAIN_LIMIT;
        let mut read = |path: String, is_final: fn(&Value) -> bool| loop {
            let host = hosts[session.any_host() % hosts.len()];
            match session.send(host, &path, &Request::new("GET", &path)) {
                Outcome::Done(reply) if is_final(&reply.json()) => return Ok(reply.json()),
                _ if session.now() > deadline => return Err(format!("{path} did not settle within {DRAIN_LIMIT:?}")),
                _ => session.pause_up_to(MAX_PAUSE),
            }
        };
        let (starts, mut rejects_tampering) = (self.starts.lock().unwrap(), false);
        let mut check = || -> Result<(), String> {
            for parent in 0..PARENTS {
                let is_empty = |page: &Value| page["tasks"] == json!([]) && page["failures"] == json!([]);
                read(format!("/v1/tasks/worker/{parent}?unfinished=true"), is_empty)?;
            }
            for (number, start) in &*starts {
                let total = read(format!("/v1/grains/worker/inner-{number}/get"), Value::is_u64)?;
                let total = total.as_u64().unwrap();
                if !start.allows(total) {
                    return Err(format!("task {number} is {start:?}, and has added {total}"));
                }
                if let Start::Accepted(id) = start {
                    rejects_tampering = !start.allows(0) && !start.allows(total + TOTAL);
                    read(format!("/v1/tasks/worker/{}/{id}/result", number % PARENTS), |result| {
                        *result == 1
                    })?;
                }
            }
            Ok(())
        };
        let problem = check().err();
        Findings {
            counts: *self.counts.lock().unwrap(),
            verdict: if problem.is_none() {
                Verdict::Legal
            } else {
                Verdict::Illegal
            },
            rejects_tampering,
            problems: Vec::from_iter(problem),
        }
    }
}

impl Start {
    fn allows(&self, total: u64) -> bool {
        match self {
            Start::Accepted(_) => total == TOTAL,
            Start::Refused => total == 0,
            Start::Unknown => total == 0 || total == TOTAL,
        }
    }
}
