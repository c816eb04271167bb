//! Clients add to, read, delete and remake counters, over HTTP alone, while hosts are killed and restarted. One counter
//! has to be able to give the same answers.
//!
//! An ordinary run of the tests has 40 s of this; `cargo xtask soak` has ten. `GRANARY_LIFETIMES_SECONDS` sets the
//! time, `GRANARY_SEED` repeats the choices (not the timing of the hosts).

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use granary_tests::linearizable::Verdict;
use granary_tests::linearizable::counter::{self, Act, MAX_ADDS, Operation};
use granary_tests::seed::{self, Random};
use granary_tests::{Cluster, Request, soak, wait};

use crate::chaos::number;
use crate::targets::{Line, Targets};
use crate::writers::{Failed, judged};

/// Few clients: the search for an order has to choose among operations that overlap.
const CLIENTS: u64 = 4;
/// Counters at a time; when one has had its operations, another takes its place.
const KEYS: u64 = 4;
/// Operations on a counter, which has room for only `MAX_ADDS` adds.
const OPERATIONS: u64 = 80;
/// From the last fault until all hosts see one cluster, on any machine.
const HEALING_MOST: Duration = Duration::from_secs(60);

type Histories = BTreeMap<String, Vec<Operation>>;

#[test]
fn slow_what_clients_saw_of_counters_that_are_deleted_and_made_again_is_one_order_of_it_all() {
    let mut random = Random::new(seed::of_this_run());
    let mut cluster = Cluster::start(3);
    cluster.deploy("counter");
    let targets = Arc::new(Targets::new(&cluster));
    let clients = start(&targets, &mut random);
    let end = Instant::now() + Duration::from_secs(number("GRANARY_LIFETIMES_SECONDS", soak::or(15, 600)));
    let mut struck = [0; 3];
    while Instant::now() < end {
        struck[strike(&mut cluster, &targets, &mut random)] += 1;
        std::thread::sleep(Duration::from_millis(random.below(3000)));
    }
    let [killed, restarted, all] = struck;
    println!("{killed} hosts killed, {restarted} restarted, all killed {all} times");
    wait::within(HEALING_MOST, "all see one cluster", || {
        cluster.is_settled().then_some(())
    });
    std::thread::sleep(Duration::from_secs(2));
    targets.end();
    let mut histories = Histories::new();
    for client in clients {
        for (key, operations) in client.join().unwrap() {
            histories.entry(key).or_default().extend(operations);
        }
    }
    report(&histories);
    for (key, operations) in histories {
        assert_eq!(counter::check(&operations), Verdict::Legal, "{key}: {operations:?}");
    }
}

/// Kills one host (0), restarts one (1) or kills all at once (2), and returns which. All run again afterwards.
fn strike(cluster: &mut Cluster, targets: &Targets, random: &mut Random) -> usize {
    let victim = random.below(3) as usize;
    let pause = Duration::from_millis(random.below(2500));
    let kind = random.below(8);
    let (victims, kind) = match kind {
        0 => (0..3, 2),
        1..4 => (victim..victim + 1, 1),
        _ => (victim..victim + 1, 0),
    };
    for at in victims.clone() {
        match kind {
            1 => drop(cluster.hosts[at].stop()),
            _ => cluster.hosts[at].kill(),
        }
    }
    if kind != 2 {
        targets.take(cluster);
    }
    std::thread::sleep(pause);
    for at in victims {
        cluster.hosts[at].start_again();
    }
    targets.take(cluster);
    kind
}

fn start(targets: &Arc<Targets>, random: &mut Random) -> Vec<JoinHandle<Histories>> {
    let clock = Instant::now();
    let start = |client| {
        let (targets, random) = (targets.clone(), random.fork());
        std::thread::spawn(move || work(&targets, client, clock, random))
    };
    (0..CLIENTS).map(start).collect()
}

fn work(targets: &Targets, client: u64, clock: Instant, mut random: Random) -> Histories {
    let now = || u64::try_from(clock.elapsed().as_nanos()).unwrap();
    let mut histories = Histories::new();
    let mut line = Line::default();
    let mut next_bits: BTreeMap<String, u64> = BTreeMap::new();
    // Clients go on to the next counters at their own pace, and meet on most.
    for number in 0.. {
        if targets.is_over() {
            break;
        }
        let (round, place) = (number / (KEYS * OPERATIONS / CLIENTS), random.below(KEYS));
        let key = format!("l{round}-{place}");
        // The clients take turns with a counter's bits, so that no two adds have the same.
        let bit = next_bits.entry(key.clone()).or_insert(client);
        let act = match random.below(20) {
            0..2 => Act::Delete,
            7.. if *bit < u64::from(MAX_ADDS) => Act::Add(std::mem::replace(bit, *bit + CLIENTS) as u32),
            _ => Act::Read,
        };
        let path = format!("/v1/grains/counter/{key}");
        let request = match act {
            Act::Add(bit) => Request::new("POST", format!("{path}/add")).body(format!("[{}]", 1_i64 << bit)),
            Act::Read => Request::new("GET", format!("{path}/get")),
            Act::Delete => Request::new("DELETE", path),
        };
        let began = now();
        let answered = line.any(targets, &mut random).try_send(&request);
        let operation = |ended, value| Operation {
            act,
            began,
            ended,
            value,
        };
        let failed = match answered {
            Ok(reply) if reply.status == 200 || reply.status == 204 => {
                let value = (reply.status == 200).then(|| reply.integer());
                let ended = Some(now());
                histories.entry(key).or_default().push(operation(ended, value));
                continue;
            }
            Ok(reply) => judged(&reply),
            // No host has received the request.
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => Failed::Unharmed(error.to_string()),
            Err(error) => Failed::Unknown(error.to_string()),
        };
        if let Failed::Unknown(_) = failed {
            line.close();
            histories.entry(key).or_default().push(operation(None, None));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    histories
}

/// Prints how much was tested, and fails when it's too little.
fn report(histories: &Histories) {
    let all = || histories.values().flatten();
    let count = |is_it: fn(&Operation) -> bool| all().filter(|operation| is_it(operation)).count();
    let deleted = count(|operation| operation.act == Act::Delete && operation.ended.is_some());
    let open = count(|operation| operation.ended.is_none());
    println!(
        "{} counters, {} operations, {deleted} deletions, {open} whose outcome isn't known",
        histories.len(),
        all().count()
    );
    assert!(all().count() > 500 && deleted > 20, "nothing was tested");
}
