//! Orders and stock on the SDK's test host, in virtual time and with a fake payment server.

use std::collections::BTreeSet;

use granary_sdk::effects::Response;
use granary_sdk::serde_json::{self, Value};
use granary_sdk::testing::{Fail, Host, seeds, simulate};

use super::*;

const HOLD: Duration = Duration::from_secs(HOLD_SECONDS);

/// Five books at 12.00 each.
fn shop(host: Host) -> Host {
    let host = host.with::<Order>().with::<Stock>();
    host.set_config::<Order>("payment-url", "https://payments.example/charges");
    assert_eq!(host.grain::<Stock>("book").restock(5, 1200), Ok(5));
    host
}

/// The order `o1` has reserved two books.
fn shop_with_order() -> Host {
    let host = shop(Host::new());
    assert_eq!(host.grain::<Order>("o1").place("book".into(), 2), Ok(Status::Reserving));
    host.settle();
    assert_eq!(outcome(&host), (Status::AwaitingPayment, 3));
    host
}

/// The status of `o1` and the number of books available.
fn outcome(host: &Host) -> (Status, u32) {
    let status = host.grain::<Order>("o1").status().unwrap();
    (status, host.grain::<Stock>("book").available().unwrap())
}

fn idempotency_key(request: &Request) -> String {
    let header = request.headers.iter().find(|header| header.name == "idempotency-key");
    header.unwrap().value.clone()
}

#[test]
fn a_paid_order_keeps_its_items() {
    let host = shop_with_order();
    assert_eq!(host.grain::<Order>("o1").pay("visa".into()), Ok(Status::Charging));
    let again = host.grain::<Order>("o1").pay("visa".into());
    assert_eq!(again, Err(CallError::Guest(OrderError::WrongStatus(Status::Charging))));
    let requests = host.respond(|request| {
        let charge: Value = serde_json::from_slice(&request.body).unwrap();
        assert_eq!(charge, json!({"order": "o1", "card": "visa", "cents": 2400}));
        Ok(Response::new(201, ""))
    });
    assert_eq!(requests, 1);
    host.advance(HOLD);
    assert_eq!(outcome(&host), (Status::Paid, 3));
}

#[test]
fn a_declined_card_releases_the_items() {
    let host = shop_with_order();
    host.grain::<Order>("o1").pay("empty".into()).unwrap();
    host.respond(|_| Ok(Response::new(402, "")));
    host.advance(HOLD);
    assert_eq!(outcome(&host), (Status::Declined, 5));
}

#[test]
fn an_unpaid_order_expires() {
    let host = shop_with_order();
    host.advance(HOLD - Duration::from_millis(1));
    assert_eq!(outcome(&host), (Status::AwaitingPayment, 3));
    host.advance(Duration::from_millis(1));
    assert_eq!(outcome(&host), (Status::Expired, 5));
    let late = host.grain::<Order>("o1").pay("visa".into());
    assert_eq!(late, Err(CallError::Guest(OrderError::WrongStatus(Status::Expired))));
}

#[test]
fn a_charge_with_an_unknown_outcome_is_repeated_under_its_key() {
    let host = shop_with_order();
    host.grain::<Order>("o1").pay("visa".into()).unwrap();
    let mut keys = BTreeSet::new();
    let mut answer = |status| {
        host.respond(|request| {
            keys.insert(idempotency_key(request));
            Ok(Response::new(status, ""))
        })
    };
    assert_eq!(answer(500), 1);
    // The server is silent for longer than the items would have been held.
    host.advance(HOLD + RETRY_DELAY * 2);
    assert_eq!(outcome(&host), (Status::Charging, 3));
    while answer(200) == 0 {
        host.advance(RETRY_DELAY);
    }
    assert_eq!(outcome(&host), (Status::Paid, 3));
    assert_eq!(keys.len(), 1);
}

#[test]
fn cancelling_an_unpaid_order_releases_the_items() {
    let host = shop_with_order();
    host.tasks::<Order>("o1")[0].cancel();
    assert_eq!(outcome(&host), (Status::Expired, 5));
}

/// Answers late, so that a test can cancel an order during `reserve`.
#[derive(Default, Serialize, Deserialize)]
struct SlowStock {
    reserved: u32,
}

#[grain(name = "checkout-stock")]
#[allow(unreachable_pub, reason = "a grain's methods are `pub`")]
impl SlowStock {
    #[task]
    pub async fn reserve(task: Task<Self>, quantity: u32) -> Result<Option<u64>, String> {
        task.shield(task.sleep(RETRY_DELAY)).await?;
        if quantity > 5 {
            return Err("too many".to_owned());
        }
        task.with(|stock| stock.reserved += quantity);
        Ok(Some(0))
    }

    pub fn release(&mut self, quantity: u32) {
        self.reserved = self.reserved.checked_sub(quantity).unwrap();
    }
}

#[test]
fn cancelling_during_the_reservation_releases_only_what_was_reserved() {
    for (quantity, is_refused) in [(2, false), (6, true)] {
        let host = Host::new().with::<Order>().with::<SlowStock>();
        host.grain::<Order>("o1").place("book".into(), quantity).unwrap();
        let task = host.tasks::<Order>("o1").remove(0);
        task.cancel();
        host.advance(RETRY_DELAY);
        assert_eq!(
            task.result().unwrap().is_err_and(|error| error.is_cancelled()),
            is_refused
        );
        assert_eq!(host.state("o1", Order::status), Some(Status::Expired));
        assert_eq!(host.state("book", |stock: &SlowStock| stock.reserved), Some(0));
    }
}

#[test]
fn a_charge_survives_a_cancellation_and_crashes() {
    let host = shop_with_order().crash_at_every_await();
    host.grain::<Order>("o1").pay("visa".into()).unwrap();
    host.tasks::<Order>("o1")[0].cancel();
    let mut keys = Vec::new();
    host.respond(|request| {
        keys.push(idempotency_key(request));
        Ok(Response::new(201, ""))
    });
    assert_eq!(keys, ["6f31"; 2]);
    assert_eq!(outcome(&host), (Status::Paid, 3));
}

#[test]
fn a_state_without_a_card_loads() {
    let saved = r#"{"status": "Paid", "product": "book", "quantity": 2, "total_cents": 2400}"#;
    assert_eq!(
        granary_sdk::testing::load::<Order>(1, saved).unwrap().status(),
        Status::Paid
    );
}

#[test]
fn competing_orders_never_oversell_whatever_fails() {
    const ORDERS: [&str; 4] = ["o1", "o2", "o3", "o4"];
    seeds(0..100, |host| {
        let host = shop(host);
        let break_one = || {
            let failure = [Fail::Trap, Fail::ReplyLost, Fail::HostDies { after_calls: 1 }][host.choose(3)].clone();
            match host.choose(2) {
                0 => host.fail_next::<Stock>("book", failure),
                _ => host.fail_next::<Order>(ORDERS[host.choose(4)], failure),
            }
        };
        let ctx = host.outside();
        break_one();
        let _ = ctx.all(ORDERS.map(|key| ctx.prepare::<Order>(key).place("book".into(), 2)));
        break_one();
        host.settle();
        let _ = ctx.all(ORDERS.map(|key| ctx.prepare::<Order>(key).pay("visa".into())));
        break_one();
        let mut charges = 0;
        host.respond(|_| {
            let is_accepted = host.choose(2) == 0;
            charges += u32::from(is_accepted);
            Ok(Response::new(if is_accepted { 201 } else { 402 }, ""))
        });
        // A reservation that has trapped is repeated, and its hold begins later.
        host.advance(2 * HOLD);
        let is_paid = |key: &&str| host.state(key, Order::status) == Some(Status::Paid);
        assert_eq!(ORDERS.into_iter().filter(is_paid).count(), charges as usize);
        assert!(charges <= 2);
        assert_eq!(host.state("book", Stock::available), Some(5 - 2 * charges));
        assert_eq!(host.dead_letters(), []);
    });
}

#[test]
fn an_order_is_charged_under_one_key_although_hosts_crash() {
    simulate(0..100, |host| {
        let host = shop(host);
        host.grain::<Order>("o1").place("book".into(), 2).unwrap();
        host.settle();
        assert_eq!(host.grain::<Order>("o1").pay("visa".into()), Ok(Status::Charging));
        let mut keys = BTreeSet::new();
        host.respond(|request| {
            keys.insert(idempotency_key(request));
            Ok(Response::new(201, ""))
        });
        host.advance(HOLD);
        assert_eq!((outcome(&host), keys.len()), ((Status::Paid, 3), 1));
    });
}

#[test]
fn only_open_orders_of_version_1_stay_on_their_code() {
    let load = |status: &str| {
        let saved = json!({"status": status, "product": "book", "quantity": 2, "total_cents": 2400});
        granary_sdk::testing::load::<Order>(1, &saved.to_string()).is_ok()
    };
    assert_eq!(["Reserving", "AwaitingPayment", "Charging"].map(load), [false; 3]);
    assert_eq!(
        ["New", "Paid", "OutOfStock", "Declined", "Expired"].map(load),
        [true; 5]
    );
}
