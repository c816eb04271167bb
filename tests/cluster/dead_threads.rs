//! A host of which one thread has died ends, instead of going on without it.

use std::collections::BTreeSet;

use granary_tests::{Cluster, Host, Request, postgres, wait};

/// The host's own threads; [`TASKS`] are tasks that stand for one.
const THREADS: [&str; 13] = [
    "checkpointer",
    "cluster-codec",
    "cluster-journal",
    "cluster-reads",
    "cluster-task",
    "disk-room",
    "interrupt-tick",
    "log-spares",
    "log-writer",
    "members",
    "memory-budget",
    "net",
    "postgres",
];
const TASKS: [&str; 15] = [
    "cluster",
    "compaction",
    "heartbeat",
    "idle",
    "indexes",
    "keys",
    "net-accept",
    "net-frames",
    "net-peer",
    "net-renewal",
    "net-watchdog",
    "replies",
    "revisions",
    "rows",
    "tables",
];
/// Those that only one kind of storage has.
const OF_POSTGRES: [&str; 5] = ["compaction", "heartbeat", "indexes", "postgres", "tables"];
const OF_EMBEDDED: [&str; 1] = ["cluster-journal"];
/// Threads of libraries, and the first thread: their death costs one request's work at most. Threads that write logs
/// and output may stall or end without any harm to the service.
const OTHERS: [&str; 6] = ["background", "granary", "log", "sabotaged", "stdout", "tokio-rt-worker"];
/// Threads of the store that keeps heads are named so, and watched separately.
const STORE: &str = "sled-io-";
/// /proc cuts a thread's name to this length.
const NAME_BYTES: usize = 15;
/// How a host ends after a thread's death, as docs/reference/cluster.md says.
const EXIT_STATUS: &str = "exit status: 70";

#[test]
fn slow_a_host_of_which_a_thread_has_died_ends() {
    let mut cluster = Cluster::start_with(2, &["--cluster-threads", "2"]);
    let host = &mut cluster.hosts[1];
    assert_eq!(unknown(host), BTreeSet::new(), "threads that this test doesn't kill");
    let absent: &[&str] = if postgres::is_selected() {
        &OF_EMBEDDED
    } else {
        &OF_POSTGRES
    };
    for name in THREADS.iter().chain(&TASKS).filter(|name| !absent.contains(name)) {
        host.kill();
        host.sabotage(Some(format!("dead-thread:{name}").leak()));
        let status = match host.try_start() {
            Ok(()) => wait::until("it ends", || host.end()).to_string(),
            // The host ended before it served.
            Err(said) => said,
        };
        assert!(status.contains(EXIT_STATUS), "{name}: {status}");
        assert!(host.log().contains("killed on purpose"), "{name}: {}", host.log());
    }
    host.sabotage(None);
    host.start_again();
    cluster.settle();
    a_host_whose_part_in_its_cluster_hangs_is_not_ready(&mut cluster.hosts[1]);
}

/// A thread that hangs doesn't end the host, but `/readyz` says that the host isn't ready.
fn a_host_whose_part_in_its_cluster_hangs_is_not_ready(host: &mut Host) {
    host.kill();
    host.sabotage(Some("stalled-thread:cluster"));
    host.start_again();
    until_unready(host, "the cluster task");
    host.kill();
    host.sabotage(None);
    host.start_again();
    wait::until("it's ready", || {
        (host.client().fetch("/readyz").status == 200).then_some(())
    });
}

#[test]
fn a_host_whose_log_hangs_is_not_ready() {
    let mut host = Host::start();
    host.deploy("counter");
    host.kill();
    host.sabotage(Some("stalled-thread:log-writer"));
    host.start_again();
    assert_eq!(host.client().fetch("/readyz").status, 200, "nothing is to be written");
    let add = Request::new("POST", "/v1/grains/counter/a/add").header("granary-timeout", "100ms");
    let reply = host.client().send(&add.body("[1]"));
    reply.problem(504, "deadline");
    until_unready(&host, "the commit log");
}

fn until_unready(host: &Host, told: &str) {
    let reply = wait::until("it says that it isn't ready", || {
        let reply = host.client().fetch("/readyz");
        (reply.status == 503).then_some(reply)
    });
    assert!(reply.text().contains(told), "{}", reply.text());
    assert_eq!(host.client().fetch("/healthz").status, 200);
}

fn unknown(host: &Host) -> BTreeSet<String> {
    let tasks = std::fs::read_dir(format!("/proc/{}/task", host.pid())).unwrap();
    let names = tasks.filter_map(|task| std::fs::read_to_string(task.unwrap().path().join("comm")).ok());
    let is_known = |name: &str| {
        let mut known = THREADS.iter().chain(&OTHERS);
        name.starts_with(STORE) || known.any(|known| known[..known.len().min(NAME_BYTES)] == *name)
    };
    names
        .map(|name| name.trim_end().to_owned())
        .filter(|name| !is_known(name))
        .collect()
}
