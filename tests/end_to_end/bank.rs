//! The bank that transfers by messages: its total under concurrent transfers and kills.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use granary_tests::seed::{self, Random};
use granary_tests::{Client, Host, Request, wait};
use serde_json::json;

fn balance(client: &mut Client, key: &str) -> i64 {
    client.fetch(&format!("/v1/grains/bank/{key}/balance")).integer()
}

/// Waits until the recipients have confirmed all transfers of this account.
fn drain(client: &mut Client, key: &str) {
    wait::until_equal("the transfers are confirmed", 0, || {
        client.fetch(&format!("/v1/grains/bank/{key}/in_doubt")).integer()
    });
}

/// Clients transfer in a cycle while the host is killed. They use no idempotency keys and repeat nothing.
#[test]
fn the_total_is_exact_after_kills_without_keys_or_retries() {
    const ACCOUNTS: u64 = 4;
    const START: i64 = 1_000_000;
    const KILLS: u64 = 3;
    const ROUND: u64 = 60;
    let mut random = Random::new(seed::of_this_run());
    let mut host = Host::start();
    host.deploy("bank");
    let keys: Vec<String> = (0..ACCOUNTS).map(|account| format!("a{account}")).collect();
    for key in &keys {
        host.client()
            .call(&format!("bank/{key}/deposit"), &format!("[{START}]"))
            .expect(200);
    }
    let (address, accepted) = (Mutex::new(host.address()), AtomicU64::new(0));
    std::thread::scope(|scope| {
        for from in 0..ACCOUNTS {
            let (address, accepted, mut random) = (&address, &accepted, random.fork());
            scope.spawn(move || {
                while accepted.load(Ordering::SeqCst) < (KILLS + 1) * ROUND {
                    transfer_once(address, from, (from + 1) % ACCOUNTS, &mut random);
                    accepted.fetch_add(1, Ordering::SeqCst);
                }
            });
        }
        for kill in 1..=KILLS {
            let is_due = || (accepted.load(Ordering::SeqCst) >= kill * ROUND).then_some(());
            wait::until("the next kill is due", is_due);
            host.kill();
            host.start_again();
            *address.lock().unwrap() = host.address();
        }
    });
    let mut client = host.client();
    keys.iter().for_each(|key| drain(&mut client, key));
    let balances: Vec<i64> = keys.iter().map(|key| balance(&mut client, key)).collect();
    assert_eq!(balances.iter().sum::<i64>(), START * ACCOUNTS as i64, "{balances:?}");
    assert!(balances.iter().any(|balance| *balance != START), "no money moved");
}

/// Makes new transfers of random amounts until one is accepted.
fn transfer_once(address: &Mutex<SocketAddr>, from: u64, to: u64, random: &mut Random) {
    wait::until("a transfer is accepted", || {
        let body = json!([format!("a{to}"), 1 + random.below(1000)]).to_string();
        let request = Request::new("POST", format!("/v1/grains/bank/a{from}/transfer")).body(body);
        let address = *address.lock().unwrap();
        let reply = Client::new(address).try_send(&request).ok()?;
        Some(reply.expect(200).integer())
    });
}
