//! Both types together, on the SDK's test host.

use granary_sdk::testing::{Fail, Host};

use crate::{Order, Status, Stock};

fn shop() -> Host {
    Host::new().with::<Order>().with::<Stock>()
}

#[test]
fn an_order_that_found_nothing_is_notified_of_the_next_delivery() {
    let host = shop();
    let order = host.grain::<Order>("1");
    assert_eq!(order.place("tea".into(), 2), Ok(None));

    assert_eq!(host.grain::<Stock>("tea").restock(5), Ok(5));
    host.settle();
    assert_eq!(order.status(), Ok(Status::BackInStock { product: "tea".into() }));

    let reservation = order.place("tea".into(), 2).unwrap().unwrap();
    assert_eq!(order.status(), Ok(Status::Placed { reservation }));
    assert_eq!(host.grain::<Stock>("tea").free(), Ok(3));
}

#[test]
fn a_crash_reserves_nothing_and_the_retry_reserves_once() {
    let host = shop();
    host.grain::<Stock>("tea").restock(5).unwrap();
    let client = host.idempotent("checkout-1");
    host.fail_next::<Order>("1", Fail::HostDies { after_calls: 1 });
    client.grain::<Order>("1").place("tea".into(), 2).unwrap_err();
    assert_eq!(host.grain::<Stock>("tea").free(), Ok(5));
    client.grain::<Order>("1").place("tea".into(), 2).unwrap();
    assert_eq!(host.grain::<Stock>("tea").free(), Ok(3));
}
