//! The memory budget holds after every history of grains, not only after a quiet one. Many grains are created, deleted,
//! asked for and never written, grown, evicted, or upgraded. Afterwards, and after a crash, the host
//! serves, and the rest takes little memory.

use std::time::{Duration, Instant};

use granary_tests::{Client, Host, Reply, Request, built, soak, wait};

const MIB: u64 = 1 << 20;
const BUDGET: u64 = 128 * MIB;
const CLIENTS: u64 = 4;
/// The most memory that former grains leave, compared with a host that has served one: the log's index, the store's
/// cache, the allocator's own.
const LEFT: u64 = 64 * MIB;
/// A host keeps free heap for ten seconds, and looks at it once a second.
const KEPT: Duration = Duration::from_secs(12);

/// Grains of a history.
fn grains() -> u64 {
    soak::or(4_000, 200_000)
}

/// Unused grains leave soon, so that the rest can be measured.
const FLAGS: &[&str] = &["--memory-budget", "128MiB", "--idle-timeout", "5s"];

/// Sends a request that the budget may refuse for a while, and never for good.
fn send(client: &mut Client, request: &Request<'_>) -> Reply {
    wait::until("the host has room", || {
        let reply = client.send(request);
        if [200, 204].contains(&reply.status) {
            return Some(reply);
        }
        let problem = reply.json();
        assert_eq!((reply.status, &problem["committed"]), (503, &"no".into()), "{problem}");
        None
    })
}

fn call(client: &mut Client, path: &str, args: &str) -> Reply {
    send(
        client,
        &Request::new("POST", format!("/v1/grains/{path}")).body(args.to_owned()),
    )
}

fn memory(host: &Host, figure: &str) -> u64 {
    host.view()["memory"][figure].as_u64().unwrap()
}

/// The memory that the host takes. Where this is measured, all grains have left before.
fn taken(host: &Host) -> u64 {
    wait::until("unused grains leave", || {
        (!soak::is_on() || memory(host, "grains_in_memory") == 0).then_some(())
    });
    memory(host, "taken_bytes")
}

/// Calls `one` for each of many grains, by some clients at the same time.
fn with_each(host: &Host, one: fn(&mut Client, u64)) {
    let address = host.address();
    let clients: Vec<_> = (0..CLIENTS)
        .map(|number| {
            std::thread::spawn(move || {
                let mut client = Client::new(address);
                let mine = (number..grains()).step_by(CLIENTS as usize);
                mine.for_each(|grain| one(&mut client, grain));
            })
        })
        .collect();
    clients.into_iter().for_each(|client| client.join().unwrap());
}

/// Runs `one` for each of many grains, then checks that the host takes at most `most` more than before.
fn live(name: &str, most: u64, one: fn(&mut Client, u64)) {
    let mut host = Host::start_with(FLAGS);
    host.deploy("probe");
    call(&mut host.client(), "probe/first/add", "[1]");
    let before = taken(&host);
    with_each(&host, one);
    check(&host, name, (before, most));
    host.kill();
    host.start_again();
    check(&host, &format!("{name}, after a crash"), (before, most));
}

fn check(host: &Host, name: &str, (before, most): (u64, u64)) {
    let client = &mut host.client();
    assert_eq!(client.fetch("/readyz").status, 200, "{name}");
    assert_eq!(call(client, "probe/new/get", "").status, 200, "{name}");
    let first = call(client, "probe/first/get", "").integer();
    assert_eq!(first, 1, "{name}");
    let (limit, began) = ((before + most).min(BUDGET), Instant::now());
    let after = wait::until("the host gives free heap back", || {
        let after = taken(host);
        (after <= limit || !soak::is_on() || began.elapsed() > KEPT).then_some(after)
    });
    let figure = format!(
        "{name}: {} MiB after {} grains, {} before",
        after / MIB,
        grains(),
        before / MIB
    );
    soak::measured(&figure, after <= limit);
}

#[test]
fn slow_grains_that_are_created() {
    live("created", BUDGET, |client, grain| {
        assert_eq!(call(client, &format!("probe/{grain}/add"), "[1]").integer(), 1);
    });
}

#[test]
fn slow_grains_that_are_deleted_at_once() {
    live("deleted", LEFT, |client, grain| {
        assert_eq!(call(client, &format!("probe/{grain}/add"), "[1]").integer(), 1);
        send(client, &Request::new("DELETE", format!("/v1/grains/probe/{grain}")));
    });
}

#[test]
fn a_deletion_is_forgotten_once_the_grain_has_left_memory() {
    let host = Host::start_with(&["--idle-timeout", "1s"]);
    host.deploy("probe");
    let client = &mut host.client();
    call(client, "probe/a/add", "[1]");
    send(client, &Request::new("DELETE", "/v1/grains/probe/a"));
    wait::until("the grain leaves", || {
        (memory(&host, "grains_in_memory") == 0).then_some(())
    });
    assert_eq!(call(client, "probe/a/add", "[1]").integer(), 1);
    let status = client.fetch("/v1/grains/probe/a");
    assert_eq!(status.value()["seq"], 1, "its numbers begin anew: no tombstone is left");
}

#[test]
fn slow_keys_that_are_asked_for_and_never_written() {
    live("asked for", LEFT, |client, grain| {
        assert_eq!(call(client, &format!("probe/{grain}/get"), "").integer(), 0);
    });
}

#[test]
fn slow_grains_that_grow_and_shrink() {
    live("grown and shrunk", LEFT, |client, grain| {
        // Few grains with much memory, again and again.
        let key = grain % 50;
        call(client, &format!("probe/{key}/allocate"), "[200000]");
        if grain % 7 == 0 {
            send(client, &Request::new("DELETE", format!("/v1/grains/probe/{key}")));
        }
    });
}

#[test]
fn slow_grains_that_are_upgraded() {
    let mut host = Host::start_with(FLAGS);
    // Each deploy has a connection of its own: the host has closed an idle one by the second deploy.
    host.client()
        .deploy("shape", &built::module_bytes("shape-1"))
        .expect(201);
    with_each(&host, |client, grain| {
        drop(call(client, &format!("shape/{grain}/add"), "[1]"))
    });
    host.client()
        .deploy("shape", &built::module_bytes("shape-2"))
        .expect(201);
    with_each(&host, |client, grain| {
        assert_eq!(call(client, &format!("shape/{grain}/add"), "[1]").integer(), 2);
    });
    host.kill();
    host.start_again();
    assert_eq!(call(&mut host.client(), "shape/1/add", "[1]").integer(), 3);
    let after = taken(&host);
    soak::measured(&format!("upgraded: {} MiB after a crash", after / MIB), after <= BUDGET);
}
