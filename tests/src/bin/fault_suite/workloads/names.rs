//! Clients that rename, rescore and delete members, compete for a few unique names, and look members up, while
//! `granary sync` keeps a table of them. [`history`] checks what they saw, and [`mirror`] runs the sync.
//!
//! Every write sets a whole row that no other write has, so a row that a lookup shows identifies its write.

mod history;
mod mirror;

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use granary_tests::linearizable::Verdict;
use granary_tests::seed::Random;
use granary_tests::{Host, Request};
use serde_json::{Value, json};

use self::history::{Ending, History, Lookup, Rows, Write};
use self::mirror::Mirror;
use super::{Counts, Findings, Workload};
use crate::clients::{Outcome, Session};

/// Members that are written at the same time. They outnumber the names, so that most renames meet a holder.
const ACTIVE: usize = 12;
const NAMES: u64 = 8;
const TEAMS: u64 = 3;
const TAGS: u64 = 4;
const MAX_PAUSE: Duration = Duration::from_millis(200);
/// Covers a sync's request that was waiting for its timeout when the fault was healed, and a new scan.
const SETTLE_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Names {
    state: Mutex<State>,
    /// Started by `prepare`, because the suite also creates workloads only to ask for their guests.
    mirror: Mutex<Option<Mirror>>,
}

#[derive(Debug, Default)]
struct State {
    /// The key of each active member, and the name that was last acknowledged to it.
    active: Vec<(String, Value)>,
    /// Members with a write of unknown outcome, which are left to be deleted. That write may take effect at any time,
    /// so it would excuse every later duplicate and missing row of its member.
    retired: VecDeque<String>,
    /// Numbers keys and writes.
    serial: u64,
    history: History,
    counts: Counts,
}

impl Workload for Names {
    fn guests(&self) -> &'static [&'static str] {
        &["member"]
    }

    fn prepare(&self, _host: &Host) {
        *self.mirror.lock().unwrap() = Some(Mirror::start(0));
    }

    fn step(&self, session: &mut Session<'_>, host: usize) {
        session.pause_up_to(MAX_PAUSE);
        if let Ok(Some(mirror)) = self.mirror.try_lock().as_deref_mut() {
            mirror.kill_if_due(session);
        }
        if session.random.below(3) == 0 {
            return self.look_up(session, host);
        }
        let (key, row) = self.state.lock().unwrap().choose(&mut session.random);
        self.write(session, host, key, row);
    }

    fn check(&self, session: &mut Session<'_>, hosts: &[usize]) -> Findings {
        // Before the export, which activates every grain and so could repair what lookups have lost.
        hosts.iter().for_each(|&host| self.look_up(session, host));
        let mut mirror = self.mirror.lock().unwrap();
        let mirror = mirror.as_mut().expect("the workload is prepared before it is checked");
        let unsettled = self.settle(session, hosts, mirror).err();
        // The test of the checker needs a lookup that shows a member with one write, and a long outage may leave none.
        let (key, row) = self.state.lock().unwrap().newcomer(Value::Null, &mut session.random);
        self.write(session, hosts[0], key, row);
        self.read_pages(session, hosts[0], "by_team", None);
        let state = self.state.lock().unwrap();
        let mut problems = Vec::from_iter(unsettled);
        problems.extend(state.history.violations());
        let is_legal = problems.is_empty();
        problems.extend_from_slice(&mirror.exits);
        Findings {
            counts: state.counts,
            verdict: if is_legal { Verdict::Legal } else { Verdict::Illegal },
            rejects_tampering: state.history.rejects_tampering(),
            problems,
        }
    }
}

impl Names {
    /// Sets a member's row, or deletes the member if `row` is `None`.
    fn write(&self, session: &mut Session<'_>, host: usize, key: String, row: Option<Value>) {
        let path = format!("/v1/grains/member/{key}");
        let (label, request) = match &row {
            Some(row) => {
                let args = json!(["name", "team", "score", "tags", "note"].map(|field| &row[field])).to_string();
                let label = format!("member/{key} set {args}");
                (label, Request::new("POST", format!("{path}/set")).body(args))
            }
            None => (format!("member/{key} delete"), Request::new("DELETE", path)),
        };
        let began = session.now();
        let outcome = session.send(host, &label, &request);
        let ending = match outcome {
            Outcome::Done(_) | Outcome::Committed => Ending::Acknowledged(session.now()),
            Outcome::Refused | Outcome::Unsent => Ending::Refused,
            Outcome::Unknown => Ending::Unknown,
        };
        let mut state = self.state.lock().unwrap();
        state.counts.add(&outcome);
        state.record(key, Write { row, began, ending });
    }

    /// Makes a random lookup.
    fn look_up(&self, session: &mut Session<'_>, host: usize) {
        let random = &mut session.random;
        let (index, filter) = match random.below(4) {
            0 => ("by_name", None),
            1 => ("by_name", Some(("name", name(random.below(NAMES))))),
            2 => ("by_team", Some(("team", team(random)))),
            _ => ("by_tag", Some(("tags", tag(random)))),
        };
        self.read_pages(session, host, index, filter);
    }

    /// Reads all pages of a lookup, and records it if no row may be missing.
    fn read_pages(&self, session: &mut Session<'_>, host: usize, index: &str, filter: Option<(&'static str, Value)>) {
        let random = &mut session.random;
        let (order, limit) = (
            ["asc", "desc"][random.below(2) as usize],
            [10, 1000, 1000][random.below(3) as usize],
        );
        let equals = Vec::from_iter(filter.iter().map(|(_, value)| value));
        let mut args = json!({ "equals": equals, "order": order, "limit": limit });
        let (began, mut rows) = (session.now(), Rows::new());
        loop {
            let request = Request::new("POST", format!("/v1/find/member/{index}")).body(args.to_string());
            let outcome = session.send(host, &format!("find {index} {args}"), &request);
            self.state.lock().unwrap().counts.add(&outcome);
            // Without `partial`, a page that may lack rows is an error.
            let Outcome::Done(reply) = outcome else { return };
            let page = reply.json();
            let found = page["rows"].as_array().unwrap().iter();
            rows.extend(found.map(|found| (found["key"].as_str().unwrap().to_owned(), found["row"].clone())));
            if page["cursor"].is_null() {
                break;
            }
            assert!(session.now() < began + SETTLE_LIMIT, "the pages of {args} do not end");
            args["cursor"] = page["cursor"].clone();
        }
        let time = began..session.now();
        self.state
            .lock()
            .unwrap()
            .history
            .lookups
            .push(Lookup { filter, time, rows });
    }

    /// Waits until every name has one holder, and the synced table equals an export.
    fn settle(&self, session: &mut Session<'_>, hosts: &[usize], mirror: &mut Mirror) -> Result<(), String> {
        mirror.move_to_one_of(hosts);
        let deadline = session.now() + SETTLE_LIMIT;
        loop {
            let host = hosts[session.any_host() % hosts.len()];
            match self.compare(session, host, mirror) {
                Err(_) if session.now() < deadline => session.pause_up_to(5 * MAX_PAUSE),
                result => return result.map_err(|problem| format!("after {SETTLE_LIMIT:?}, {problem}")),
            }
        }
    }

    fn compare(&self, session: &mut Session<'_>, host: usize, mirror: &mut Mirror) -> Result<(), String> {
        let began = session.now();
        let exported = mirror::export(host)?;
        self.state.lock().unwrap().history.exports.push(Lookup {
            filter: None,
            time: began..session.now(),
            rows: exported.clone(),
        });
        let mut problem = None;
        for name in (0..NAMES).map(name) {
            let holders = exported.iter().filter(|(_, row)| row["name"] == name);
            let holders = Vec::from_iter(holders.map(|(key, _)| key));
            if holders.len() != 1 {
                problem = Some(format!("the name {name} has the holders {holders:?} instead of one"));
            }
            // A name that nobody has must be available, whatever claims the fault has left behind.
            if holders.is_empty() {
                let (key, row) = self.state.lock().unwrap().newcomer(name, &mut session.random);
                self.write(session, host, key, row);
            }
        }
        problem.map_or_else(|| mirror.compare(&exported), Err)
    }
}

impl State {
    /// Picks the next write.
    fn choose(&mut self, random: &mut Random) -> (String, Option<Value>) {
        while self.active.len() < ACTIVE {
            let key = self.new_key();
            self.active.push((key, Value::Null));
        }
        let (key, current) = self.active[random.below(ACTIVE as u64) as usize].clone();
        match random.below(20) {
            // It is never written again, so its row must outlast the fault in every index.
            0 => self.newcomer(Value::Null, random),
            1..4 if !self.retired.is_empty() => {
                self.retired.rotate_left(1);
                (self.retired[0].clone(), None)
            }
            1..6 => (key, None),
            6..10 => (key, Some(self.new_row(current, random))),
            10 => (key, Some(self.new_row(Value::Null, random))),
            _ => (key, Some(self.new_row(name(random.below(NAMES)), random))),
        }
    }

    fn record(&mut self, key: String, write: Write) {
        match (write.ending, self.active.iter().position(|(active, _)| *active == key)) {
            (Ending::Acknowledged(_), Some(at)) => self.active[at].1 = write.name().clone(),
            (Ending::Acknowledged(_), None) if write.row.is_none() => self.retired.retain(|retired| *retired != key),
            (Ending::Unknown, Some(at)) => self.retired.push_back(self.active.swap_remove(at).0),
            _ => {}
        }
        self.history.writes.entry(key).or_default().push(write);
    }

    fn newcomer(&mut self, name: Value, random: &mut Random) -> (String, Option<Value>) {
        (self.new_key(), Some(self.new_row(name, random)))
    }

    fn new_key(&mut self) -> String {
        self.serial += 1;
        format!("m{}", self.serial)
    }

    fn new_row(&mut self, name: Value, random: &mut Random) -> Value {
        self.serial += 1;
        json!({
            "name": name,
            "team": team(random),
            "score": random.below(1000),
            "tags": [tag(random), tag(random)],
            "note": format!("w{}", self.serial),
        })
    }
}

fn name(number: u64) -> Value {
    format!("n{number}").into()
}

fn team(random: &mut Random) -> Value {
    format!("t{}", random.below(TEAMS)).into()
}

fn tag(random: &mut Random) -> Value {
    format!("g{}", random.below(TAGS)).into()
}
