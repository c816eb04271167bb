//! Clients that move money between accounts: none may be lost or made. Each client repeats a transfer under its
//! idempotency key until it knows the outcome.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use granary_tests::seed::Random;
use granary_tests::{Cluster, Request, wait};

use crate::targets::{Line, Targets};

const ACCOUNTS: u64 = 8;
const START: i64 = 1000;
/// A transfer whose outcome isn't known after this time fails the test.
const PATIENCE: Duration = Duration::from_secs(90);

/// Clients that transfer money.
pub(crate) struct Bankers(Vec<JoinHandle<Done>>);

/// How transfers ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Done {
    pub(crate) moved: u64,
    /// Refused by the account's own rules.
    pub(crate) refused: u64,
    /// Repeated requests.
    pub(crate) repeats: u64,
}

impl Bankers {
    /// Opens the accounts first.
    pub(crate) fn start(cluster: &Cluster, targets: &Arc<Targets>, threads: usize, random: &mut Random) -> Bankers {
        let mut client = cluster.running().next().unwrap().client();
        for account in 0..ACCOUNTS {
            let path = format!("sync-bank/b{account}/deposit");
            client.call(&path, &format!("[{START}]")).expect(200);
        }
        let start = |thread| {
            let (targets, random) = (targets.clone(), random.fork());
            std::thread::spawn(move || work(&targets, thread, random))
        };
        Bankers((0..threads).map(start).collect())
    }

    /// Adds up the clients' results after [`Targets::end`].
    pub(crate) fn done(self) -> Done {
        let mut all = Done::default();
        for thread in self.0 {
            let done = thread.join().unwrap();
            all.moved += done.moved;
            all.refused += done.refused;
            all.repeats += done.repeats;
        }
        all
    }
}

fn work(targets: &Targets, thread: usize, mut random: Random) -> Done {
    let mut done = Done::default();
    let mut line = Line::default();
    let mut number = 0;
    while !targets.is_over() {
        number += 1;
        let from = random.below(ACCOUNTS);
        let to = (from + 1 + random.below(ACCOUNTS - 1)) % ACCOUNTS;
        let request = Request::new("POST", format!("/v1/grains/sync-bank/b{from}/transfer"))
            .header("idempotency-key", &format!("{thread}-{number}"))
            .header("granary-timeout", "5s")
            .body(format!("[\"b{to}\", {}]", 1 + random.below(5)));
        let began = Instant::now();
        loop {
            match line.any(targets, &mut random).try_send(&request) {
                Ok(reply) if reply.status == 200 => {
                    done.moved += 1;
                    break;
                }
                // The host stores this error, so a repeat would get it again.
                Ok(reply) if reply.json()["code"] == "guest_error" => {
                    done.refused += 1;
                    break;
                }
                Ok(reply) => assert!(began.elapsed() < PATIENCE, "{}", reply.text()),
                Err(error) => {
                    line.close();
                    assert!(began.elapsed() < PATIENCE, "{error}");
                }
            }
            done.repeats += 1;
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    done
}

/// Checks that all money is in the accounts.
pub(crate) fn check(cluster: &Cluster) {
    let mut client = cluster.running().next().unwrap().client();
    let balance = |account: u64| {
        wait::until("an account can be read", || {
            let reply = client.call(&format!("sync-bank/b{account}/balance"), "[]");
            (reply.status == 200).then(|| reply.integer())
        })
    };
    assert_eq!(
        (0..ACCOUNTS).map(balance).sum::<i64>(),
        START * i64::try_from(ACCOUNTS).unwrap()
    );
}
