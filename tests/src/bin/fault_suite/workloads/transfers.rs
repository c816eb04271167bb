//! Clients that move money between accounts in transactions, without idempotency keys or retries, and audit all accounts
//! with a serializable read. Every audit must find the exact total, and no account may stay held after the fault.

use std::sync::Mutex;
use std::time::Duration;

use granary_tests::linearizable::Verdict;
use granary_tests::{Host, Request};
use serde_json::json;

use super::{Counts, Findings, Workload};
use crate::clients::{Outcome, Session};

const ACCOUNTS: usize = 100;
/// Enough that no transfer fails for lack of funds.
const OPENING: i64 = 1_000_000_000;
const TOTAL: i64 = OPENING * ACCOUNTS as i64;
const MAX_PAUSE: Duration = Duration::from_millis(200);
/// An audit holds every account, so frequent ones would leave no time for transfers.
const AUDIT_PAUSE: Duration = Duration::from_secs(3);
/// Covers a few rounds of the commit protocol that were waiting for their timeout when the fault was healed.
const RELEASE_LIMIT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Transfers(Mutex<History>);

#[derive(Clone, Debug)]
struct History {
    counts: Counts,
    /// Each account's lowest and highest possible balance, given what the clients were told.
    bounds: [(i64, i64); ACCOUNTS],
    audits: Vec<i64>,
    next_audit: Duration,
}

impl Workload for Transfers {
    fn guests(&self) -> &'static [&'static str] {
        &["teller"]
    }

    fn prepare(&self, host: &Host) {
        let mut client = host.client();
        for account in 0..ACCOUNTS {
            client
                .call(&format!("teller/{account}/set"), &format!("[{OPENING}]"))
                .expect(200);
        }
    }

    fn step(&self, session: &mut Session<'_>, host: usize) {
        session.pause_up_to(MAX_PAUSE);
        if self.0.lock().unwrap().begin_audit(session.now()) {
            return self.audit(session, host);
        }
        let from = session.random.below(ACCOUNTS as u64) as usize;
        let to = (from + 1 + session.random.below(ACCOUNTS as u64 - 1) as usize) % ACCOUNTS;
        let cents = 1 + session.random.below(1000) as i64;
        let outcome = call(
            session,
            host,
            &format!("{from}/transfer"),
            format!(r#"["{to}", {cents}]"#),
        );
        self.0.lock().unwrap().record(&outcome, [(from, -cents), (to, cents)]);
    }

    fn check(&self, session: &mut Session<'_>, hosts: &[usize]) -> Findings {
        let balances = released(session, hosts);
        self.audit(session, hosts[0]);
        let history = self.0.lock().unwrap();
        let mut problems = match &balances {
            Ok(balances) => history.violations(balances),
            Err(account) => vec![format!(
                "teller/{account} is still held or unavailable after {RELEASE_LIMIT:?}"
            )],
        };
        let verdict = if problems.is_empty() {
            Verdict::Legal
        } else {
            Verdict::Illegal
        };
        if history.audits.is_empty() {
            problems.push("no audit of the transfers has succeeded".to_owned());
        }
        Findings {
            counts: history.counts,
            verdict,
            rejects_tampering: balances.is_ok_and(|balances| history.rejects_tampering(balances)),
            problems,
        }
    }
}

impl Transfers {
    fn audit(&self, session: &mut Session<'_>, host: usize) {
        let keys = Vec::from_iter((0..ACCOUNTS).map(|account| account.to_string()));
        let request = Request::new("POST", format!("/v1/grains/teller/auditor-{host}/audit"));
        let outcome = session.send(host, "teller audit", &request.body(json!([keys]).to_string()));
        let mut history = self.0.lock().unwrap();
        history.counts.add(&outcome);
        if let Outcome::Done(reply) = outcome {
            history.audits.push(reply.integer());
        }
    }
}

impl Default for History {
    fn default() -> History {
        History {
            counts: Counts::default(),
            bounds: [(OPENING, OPENING); ACCOUNTS],
            audits: Vec::new(),
            next_audit: Duration::ZERO,
        }
    }
}

impl History {
    fn begin_audit(&mut self, now: Duration) -> bool {
        let is_due = now >= self.next_audit;
        if is_due {
            self.next_audit = now + AUDIT_PAUSE;
        }
        is_due
    }

    fn record(&mut self, outcome: &Outcome, changes: [(usize, i64); 2]) {
        self.counts.add(outcome);
        for (account, change) in changes {
            let (least, most) = match outcome {
                Outcome::Done(_) | Outcome::Committed => (change, change),
                Outcome::Unknown => (change.min(0), change.max(0)),
                Outcome::Refused | Outcome::Unsent => (0, 0),
            };
            self.bounds[account].0 += least;
            self.bounds[account].1 += most;
        }
    }

    fn violations(&self, balances: &[i64]) -> Vec<String> {
        let totals = self
            .audits
            .iter()
            .map(|total| ("an audit", *total))
            .chain([("the final total", balances.iter().sum())]);
        let wrong = totals.filter(|(_, total)| *total != TOTAL);
        let mut found =
            Vec::from_iter(wrong.map(|(what, total)| format!("{what} of the transfers is off by {}", total - TOTAL)));
        for (account, (balance, (least, most))) in balances.iter().zip(self.bounds).enumerate() {
            if !(least..=most).contains(balance) {
                found.push(format!("teller/{account} has {balance} instead of {least} to {most}"));
            }
        }
        found
    }

    /// Whether a wrong audit, the loss of all transfers and half a transfer are each found.
    fn rejects_tampering(&self, mut balances: Vec<i64>) -> bool {
        let misaudited = History {
            audits: vec![TOTAL + 1],
            ..self.clone()
        };
        let wrong_audit = misaudited.violations(&balances);
        balances[0] += 1;
        [
            wrong_audit,
            self.violations(&[OPENING; ACCOUNTS]),
            self.violations(&balances),
        ]
        .iter()
        .all(|found| !found.is_empty())
    }
}

fn call(session: &mut Session<'_>, host: usize, path: &str, args: String) -> Outcome {
    let label = format!("teller/{path} {args}");
    session.send(
        host,
        &label,
        &Request::new("POST", format!("/v1/grains/teller/{path}")).body(args),
    )
}

/// The balances once two passes agree, or the account that does not answer. A held grain answers no read.
fn released(session: &mut Session<'_>, hosts: &[usize]) -> Result<Vec<i64>, usize> {
    let (deadline, mut previous) = (session.now() + RELEASE_LIMIT, Vec::new());
    loop {
        let read = |account: usize| loop {
            match call(
                session,
                hosts[account % hosts.len()],
                &format!("{account}/balance"),
                "[]".to_owned(),
            ) {
                Outcome::Done(reply) => return Ok(reply.integer()),
                _ if session.now() >= deadline => return Err(account),
                _ => session.pause_up_to(MAX_PAUSE),
            }
        };
        let balances = (0..ACCOUNTS).map(read).collect::<Result<Vec<_>, _>>()?;
        if balances == previous {
            return Ok(balances);
        }
        previous = balances;
    }
}
