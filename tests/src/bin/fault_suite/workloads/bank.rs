//! Clients that transfer money between accounts without idempotency keys or retries. A transfer is a message, so the
//! total must be exact once all messages have been delivered.

use std::sync::Mutex;
use std::time::Duration;

use granary_tests::linearizable::Verdict;
use granary_tests::{Host, Request};

use super::{Counts, Findings, Workload};
use crate::clients::{Outcome, Session};

const ACCOUNTS: usize = 8;
/// Enough that no transfer fails for lack of funds.
const OPENING: i64 = 1_000_000_000;
const MAX_PAUSE: Duration = Duration::from_millis(100);
/// Covers a delivery that was waiting for its timeout when the fault was healed, and the backoff after it.
const DRAIN_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Bank {
    counts: Mutex<Counts>,
}

/// An account's balance, and the amount of its transfers that are not confirmed yet.
type Account = (i64, i64);

impl Workload for Bank {
    fn guests(&self) -> &'static [&'static str] {
        &["bank"]
    }

    fn prepare(&self, host: &Host) {
        for account in 0..ACCOUNTS {
            let path = format!("bank/a{account}/deposit");
            host.client().call(&path, &format!("[{OPENING}]")).expect(200);
        }
    }

    fn step(&self, session: &mut Session<'_>, host: usize) {
        session.pause_up_to(MAX_PAUSE);
        let from = session.random.below(ACCOUNTS as u64);
        let to = (from + 1 + session.random.below(ACCOUNTS as u64 - 1)) % ACCOUNTS as u64;
        let body = format!(r#"["a{to}", {}]"#, 1 + session.random.below(1000));
        let label = format!("bank/a{from} transfer {body}");
        let request = Request::new("POST", format!("/v1/grains/bank/a{from}/transfer")).body(body);
        let outcome = session.send(host, &label, &request);
        self.counts.lock().unwrap().add(&outcome);
    }

    fn check(&self, session: &mut Session<'_>, hosts: &[usize]) -> Findings {
        let accounts = drained(session, hosts);
        let is_legal = accounts.as_deref().is_some_and(is_exact);
        let is_tampering_rejected = |mut accounts: Vec<Account>| {
            let has_moved = accounts.iter().any(|(balance, _)| *balance != OPENING);
            accounts[0].0 += 1;
            has_moved && !is_exact(&accounts)
        };
        let problem = match &accounts {
            None => format!("the bank's messages did not drain within {DRAIN_LIMIT:?}"),
            Some(accounts) => format!("the bank's total is wrong: {accounts:?}"),
        };
        Findings {
            counts: *self.counts.lock().unwrap(),
            verdict: if is_legal { Verdict::Legal } else { Verdict::Illegal },
            rejects_tampering: accounts.is_some_and(is_tampering_rejected),
            problems: Vec::from_iter((!is_legal).then_some(problem)),
        }
    }
}

/// The accounts, once two passes agree and find no transfer in flight.
fn drained(session: &mut Session<'_>, hosts: &[usize]) -> Option<Vec<Account>> {
    let (deadline, mut previous) = (session.now() + DRAIN_LIMIT, None);
    while session.now() < deadline {
        let mut read = |account: usize, method: &str| {
            let path = format!("/v1/grains/bank/a{account}/{method}");
            match session.send(hosts[account % hosts.len()], &path, &Request::new("GET", &path)) {
                Outcome::Done(reply) => Some(reply.integer()),
                _ => None,
            }
        };
        let all = (0..ACCOUNTS).map(|account| read(account, "balance").zip(read(account, "in_doubt")));
        let accounts = all.collect::<Option<Vec<Account>>>();
        let accounts = accounts.filter(|accounts| accounts.iter().all(|(_, in_flight)| *in_flight == 0));
        if accounts.is_some() && accounts == previous {
            return accounts;
        }
        previous = accounts;
        session.pause_up_to(MAX_PAUSE);
    }
    None
}

fn is_exact(accounts: &[Account]) -> bool {
    accounts.iter().map(|(balance, _)| balance).sum::<i64>() == OPENING * ACCOUNTS as i64
}
