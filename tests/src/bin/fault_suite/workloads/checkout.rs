//! Clients that place and pay orders without idempotency keys or retries. Whatever the clients were told, every order
//! must end, the payment server must see one key per order, and exactly the paid orders must keep their stock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use granary_tests::cli::granary;
use granary_tests::linearizable::Verdict;
use granary_tests::web_server::{Received, WebServer};
use granary_tests::{Host, Request, secrets};
use serde_json::Value;

use super::{Counts, Findings, Workload};
use crate::clients::{Outcome, Session};

const OPENING_STOCK: usize = 1_000_000;
const MAX_PAUSE: Duration = Duration::from_millis(500);
/// Covers a request whose host died, and the order's own retry after it.
const DRAIN_LIMIT: Duration = Duration::from_secs(90);

#[derive(Debug)]
pub(super) struct Checkout {
    payments: WebServer,
    orders: AtomicUsize,
    counts: Mutex<Counts>,
}

/// What the orders, the stock and the payment server say at the end.
#[derive(Clone, Debug)]
struct Books {
    /// By order number.
    statuses: Vec<String>,
    available: usize,
    /// The idempotency keys that the server saw, by order number.
    keys: BTreeMap<usize, BTreeSet<String>>,
}

impl Default for Checkout {
    fn default() -> Checkout {
        let charge = |request: &Received, _| {
            let is_declined = field(request, "card") == "declined";
            (if is_declined { 402 } else { 201 }, Vec::new())
        };
        Checkout {
            payments: WebServer::start(charge),
            orders: AtomicUsize::new(0),
            counts: Mutex::default(),
        }
    }
}

impl Workload for Checkout {
    fn guests(&self) -> &'static [&'static str] {
        &["checkout-stock", "checkout-order"]
    }

    fn prepare(&self, host: &Host) {
        self.payments.allow(host, "checkout-order");
        secrets::set(host, "checkout-order", "payment-token", self.payments.origin()).ok();
        for (name, value) in [("payment-url", &*self.payments.url("/charges")), ("hold-seconds", "3")] {
            granary(host, &["config", "set", "checkout-order", name, value]).ok();
        }
        let restock = format!("[{OPENING_STOCK}, 100]");
        host.client().call("checkout-stock/book/restock", &restock).expect(200);
    }

    fn step(&self, session: &mut Session<'_>, host: usize) {
        let order = self.orders.fetch_add(1, Ordering::Relaxed);
        for (method, body) in [
            ("place", r#"["book", 1]"#.to_owned()),
            ("pay", format!("[{:?}]", card(order))),
        ] {
            let path = format!("/v1/grains/checkout-order/{order}/{method}");
            let outcome = session.send(host, &path, &Request::new("POST", &path).body(body));
            self.counts.lock().unwrap().add(&outcome);
            session.pause_up_to(MAX_PAUSE);
        }
    }

    fn check(&self, session: &mut Session<'_>, hosts: &[usize]) -> Findings {
        let (deadline, mut statuses) = (session.now() + DRAIN_LIMIT, Vec::new());
        let (mut books, mut problem) = (None, Some(format!("an order did not end within {DRAIN_LIMIT:?}")));
        // The last releases may still be on their way when every order has ended.
        while problem.is_some() && session.now() < deadline {
            session.pause_up_to(MAX_PAUSE);
            if let Some(read) = self.books(session, hosts, &mut statuses) {
                problem = read.discrepancy();
                books = Some(read);
            }
        }
        let is_tampering_rejected = |mut books: Books| {
            let charged = books
                .keys
                .first_entry()
                .map(|keys| keys.into_mut().insert("second".into()));
            charged.is_some() && books.discrepancy().is_some()
        };
        Findings {
            counts: *self.counts.lock().unwrap(),
            verdict: if problem.is_none() {
                Verdict::Legal
            } else {
                Verdict::Illegal
            },
            rejects_tampering: books.is_some_and(is_tampering_rejected),
            problems: Vec::from_iter(problem),
        }
    }
}

impl Checkout {
    /// The books, once every order has ended. `statuses` keeps the final ones between attempts.
    fn books(&self, session: &mut Session<'_>, hosts: &[usize], statuses: &mut Vec<String>) -> Option<Books> {
        let mut read =
            |at: usize, path: String| match session.send(hosts[at % hosts.len()], &path, &Request::new("GET", &path)) {
                Outcome::Done(reply) => Some(reply.value()),
                _ => None,
            };
        for order in statuses.len()..self.orders.load(Ordering::Relaxed) {
            let status = read(order, format!("/v1/grains/checkout-order/{order}/status"))?;
            let is_final = |status: &&str| ["New", "Paid", "Declined", "Expired"].contains(status);
            statuses.push(status.as_str().filter(is_final)?.to_owned());
        }
        let available = read(0, "/v1/grains/checkout-stock/book/available".into())?.as_u64()? as usize;
        let mut keys: BTreeMap<usize, BTreeSet<String>> = BTreeMap::new();
        for charge in self.payments.received("/charges") {
            let order = field(&charge, "order").parse().unwrap();
            keys.entry(order)
                .or_default()
                .insert(charge.headers["idempotency-key"].clone());
        }
        Some(Books {
            statuses: statuses.clone(),
            available,
            keys,
        })
    }
}

impl Books {
    fn discrepancy(&self) -> Option<String> {
        for (order, status) in self.statuses.iter().enumerate() {
            let keys = self.keys.get(&order).map_or(0, BTreeSet::len);
            let is_right = match (keys, card(order)) {
                (0, _) => status == "New" || status == "Expired",
                (1, "declined") => status == "Declined",
                (1, _) => status == "Paid",
                _ => false,
            };
            if !is_right {
                return Some(format!("order {order} is {status}, and was charged under {keys} keys"));
            }
        }
        let paid = self.statuses.iter().filter(|status| *status == "Paid").count();
        let available = self.available;
        (available + paid != OPENING_STOCK).then(|| format!("{paid} orders are paid, but {available} items are left"))
    }
}

fn card(order: usize) -> &'static str {
    ["visa", "visa", "declined"][order % 3]
}

fn field(request: &Received, name: &str) -> String {
    let body: Value = serde_json::from_slice(&request.body).unwrap();
    body[name].as_str().unwrap().to_owned()
}
