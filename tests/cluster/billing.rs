//! Subscriptions bill through their operator's mistakes, with no command but those that repair the cause.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use granary_tests::cli::granary;
use granary_tests::web_server::{Received, WebServer};
use granary_tests::{Cluster, Host, soak, tasks, wait};
use serde_json::json;

static IS_DOWN: AtomicBool = AtomicBool::new(false);
/// The idempotency key of each receipt that the mail server has accepted, by customer and period.
static RECEIPTS: Mutex<BTreeMap<(usize, usize), Vec<String>>> = Mutex::new(BTreeMap::new());

fn mail_server(request: &Received, _: usize) -> (u16, Vec<u8>) {
    if IS_DOWN.load(Ordering::SeqCst) {
        return (503, Vec::new());
    }
    let (customer, period) = str::from_utf8(&request.body).unwrap().split_once(' ').unwrap();
    let mut receipts = RECEIPTS.lock().unwrap();
    let keys = receipts.entry((customer.parse().unwrap(), period.parse().unwrap()));
    keys.or_default().push(request.headers["idempotency-key"].clone());
    (200, Vec::new())
}

struct Business {
    customers: usize,
    period_ms: u64,
    outage: Duration,
    patience: Duration,
}

impl Business {
    fn periods(&self) -> Vec<usize> {
        let receipts = RECEIPTS.lock().unwrap();
        let billed = |customer| receipts.range((customer, 0)..(customer + 1, 0)).count();
        (0..self.customers).map(billed).collect()
    }

    fn until_each_is_billed(&self, when: &str) {
        let before = self.periods();
        wait::within(self.patience, &format!("billing goes on after {when}"), || {
            let mut pairs = self.periods().into_iter().zip(&before);
            pairs.all(|(now, before)| now > *before).then_some(())
        });
    }

    fn until_stalled(&self, host: &Host, cause: &str) {
        wait::within(self.patience, &format!("the status shows `{cause}`"), || {
            let status = granary(host, &["status"]).stdout;
            let is_it = |line: &str| line.starts_with("stalled ") && line.contains(cause);
            status.lines().any(is_it).then_some(())
        });
    }
}

#[test]
fn slow_each_customer_is_charged_once_per_period() {
    let (customers, period_ms, outage, patience) = soak::or(
        (12, 500, Duration::from_secs(2), wait::PATIENCE),
        (1000, 20_000, Duration::from_secs(60), Duration::from_secs(300)),
    );
    let business = Business {
        customers,
        period_ms,
        outage,
        patience,
    };
    let (mut cluster, server) = (Cluster::start(3), WebServer::start(mail_server));
    cluster.deploy("machine");
    cluster.deploy("saga");
    for customer in 0..business.customers {
        let args = json!([1, 1_000_000, server.url("/receipts"), business.period_ms]);
        tasks::start(
            &cluster.hosts[customer % 3],
            &format!("saga/{customer}/bill"),
            &args.to_string(),
        );
    }
    let host = &cluster.hosts[0];
    business.until_stalled(host, "origin");
    server.allow(host, "saga");
    business.until_each_is_billed("a forgotten origin");

    let buggy = granary_tests::built::module("machine-2");
    granary(host, &["deploy", buggy.to_str().unwrap()]).ok();
    business.until_stalled(host, "cannot charge");
    granary(host, &["rollback", "machine"]).ok();
    business.until_each_is_billed("a trapping deploy");

    IS_DOWN.store(true, Ordering::SeqCst);
    std::thread::sleep(business.outage);
    IS_DOWN.store(false, Ordering::SeqCst);
    business.until_each_is_billed("an outage");

    for at in 0..3 {
        assert!(cluster.hosts[at].stop().success());
        cluster.hosts[at].start_again();
        cluster.settle();
    }
    business.until_each_is_billed("a rolling restart");
    let repeated = RECEIPTS.lock().unwrap().values().filter(|keys| keys.len() > 1).count();
    assert_eq!(repeated, 0, "only a crash may repeat a request that has succeeded");

    cluster.hosts[1].kill();
    business.until_each_is_billed("a kill");
    for (customer, billed) in business.periods().into_iter().enumerate() {
        let charges = cluster.hosts[0].served(&format!("machine/{customer}/notes"), "[]");
        let charges: Vec<usize> = serde_json::from_value(charges.value()).unwrap();
        assert_eq!(
            charges,
            Vec::from_iter(1..=charges.len().max(billed)),
            "customer {customer}"
        );
    }
    for (receipt, keys) in &*RECEIPTS.lock().unwrap() {
        assert!(
            keys.iter().all(|key| *key == keys[0]),
            "{receipt:?} has the keys {keys:?}"
        );
    }
    let stalled = cluster.hosts[0].client().fetch("/v1/stalled-tasks").value();
    assert_eq!(stalled["types"], json!([]));
}
