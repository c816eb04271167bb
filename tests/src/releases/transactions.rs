//! Payments between accounts of the type `depot` that a crash has interrupted, and how they must end.
//!
//! Recorded fixtures depend on the keys and amounts here.

use serde_json::{Value, json};

use super::{get, send};
use crate::streams::Events;
use crate::{Host, Request, wait};

const OPENING: i64 = 100;
const AMOUNT: i64 = 30;

/// Has an intent in a payee, and no decision in its root.
pub const UNDECIDED: Payment = Payment {
    root: "ann",
    payees: ["bob", "cy"],
};
/// If the fact `has_decided` is true, its root has the decision while the payees have only their intents. Otherwise it
/// has not begun.
pub const DECIDED: Payment = Payment {
    root: "di",
    payees: ["ed", "flo"],
};

/// One transaction, which changes the memory, the row, a topic and a blob of each of its three accounts.
#[derive(Debug)]
pub struct Payment {
    /// The key of the account that pays.
    pub root: &'static str,
    /// The participants' keys.
    pub payees: [&'static str; 2],
}

/// Deploys the type and opens the accounts.
pub fn fill(host: &Host, depot: &[u8]) {
    let mut client = host.client();
    client.deploy("depot", depot).expect(201);
    for key in [UNDECIDED.keys(), DECIDED.keys()].concat() {
        for (method, argument) in [("rename", json!(key)), ("deposit", json!(OPENING))] {
            let args = json!([argument]).to_string();
            send(
                host,
                &Request::new("POST", format!("/v1/grains/depot/{key}/{method}")).body(args),
            )
            .expect(200);
        }
        // Moving the blob takes another commit, which must not come between those of a payment.
        wait::until_equal("the statement is in the blob store", json!(0), || {
            get(host, &format!("/v1/blobs/depot/{key}"))["usage"]["unwritten_bytes"].take()
        });
    }
}

/// Checks that each payment has happened wholly or not at all, and that its client's retry leaves it done once.
pub fn check(host: &Host, facts: &Value) {
    let has_decided = facts["has_decided"].as_bool().unwrap();
    for (payment, is_done) in [(UNDECIDED, false), (DECIDED, has_decided)] {
        payment.check(host, if is_done { Payment::AFTER } else { Payment::BEFORE });
        // This would wait in vain for a grain that is still held.
        send(host, &payment.request()).expect(200);
        payment.check(host, Payment::AFTER);
        for key in payment.payees {
            send(
                host,
                &Request::new("POST", format!("/v1/grains/depot/{key}/deposit")).body("[1]"),
            )
            .expect(200);
            let mut events = Events::open(host, &format!("/v1/events/depot/{key}/deposits?cursor=start"));
            events.expect("ready");
            assert_eq!([(); 3].map(|()| events.expect("")), [OPENING, AMOUNT, 1], "{key}");
        }
    }
}

impl Payment {
    /// The balances of the root and the payees without the payment.
    pub const BEFORE: [i64; 3] = [OPENING; 3];
    const AFTER: [i64; 3] = [OPENING - 2 * AMOUNT, OPENING + AMOUNT, OPENING + AMOUNT];

    /// The call, with an idempotency key.
    pub fn request(&self) -> Request<'static> {
        Request::new("POST", format!("/v1/grains/depot/{}/pay", self.root))
            .header("idempotency-key", "payment")
            .body(json!([self.payees, AMOUNT]).to_string())
    }

    /// The balances of the root and the payees.
    pub fn balances(&self, host: &Host) -> [i64; 3] {
        let balance = |key| get(host, &format!("/v1/grains/depot/{key}/balance"));
        self.keys().map(|key| balance(key).as_i64().unwrap())
    }

    fn check(&self, host: &Host, balances: [i64; 3]) {
        assert_eq!(self.balances(host), balances, "the payment of {}", self.root);
        for (key, cents) in std::iter::zip(self.keys(), balances) {
            let statement = get(host, &format!("/v1/grains/depot/{key}/text?name=statement"));
            assert_eq!(statement, cents.to_string(), "{key}");
            wait::until_equal(
                "the row has the balance",
                json!({ "name": key, "cents": cents }),
                || get(host, &format!("/v1/find/depot/by_name?equals={key}"))["rows"][0]["row"].clone(),
            );
        }
    }

    fn keys(&self) -> [&'static str; 3] {
        [self.root, self.payees[0], self.payees[1]]
    }
}
