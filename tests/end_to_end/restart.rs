//! Planned restarts: another program takes the host over, and neither grains nor callers notice more than a pause.

mod binaries;

use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use granary_tests::host::signal;
use granary_tests::occupied::occupy;
use granary_tests::{Client, Host, Request, built, soak, wait};

const CLIENTS: u64 = 4;
/// A wait between two steps of a restart has no other cause than the machine. The bar is for a quiet one.
const PAUSE_BAR: Duration = Duration::from_secs(2);

fn grains() -> u64 {
    soak::or(400, 100_000)
}

/// Restarts the host, with the grains that are in memory.
fn restart(host: &Host) {
    assert_eq!(host.restart().json()["keeps_memories"], true);
}

fn figure(host: &Host, name: &str) -> u64 {
    host.metric(name).unwrap() as u64
}

/// Waits until the host has started `count` times, its first start included.
fn until_started(host: &Host, count: usize) {
    wait::until_equal("the host has started", count, || {
        host.log().matches(": started ").count()
    });
}

/// Ends the clients' work also when the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Adds 1 to a grain. `before` is its value.
fn add(client: &mut Client, grain: u64, before: i64) {
    let reply = client.call(&format!("probe/{grain}/add"), "[1]");
    assert_eq!(reply.expect(200).integer(), before + 1, "grain {grain}");
}

#[test]
fn callers_see_a_pause_and_grains_go_on_with_their_memories() {
    let host = Host::start();
    host.deploy("probe");
    let stopping = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let stop = Stop(&stopping);
        let clients: Vec<_> = (0..CLIENTS)
            .map(|number| {
                let (host, stopping) = (&host, &stopping);
                scope.spawn(move || {
                    let mut client = host.client();
                    let (mut longest, mut calls) = (Duration::ZERO, 0);
                    for round in 0.. {
                        for grain in (number..grains()).step_by(CLIENTS as usize) {
                            let begun = Instant::now();
                            add(&mut client, grain, round);
                            longest = longest.max(begun.elapsed());
                            calls += 1;
                        }
                        if stopping.load(Ordering::Relaxed) {
                            break;
                        }
                    }
                    (longest, calls)
                })
            })
            .collect();
        wait::within(Duration::from_secs(300), "all grains are in memory", || {
            (figure(&host, "granary_activations") == grains()).then_some(())
        });
        for _ in 0..2 {
            restart(&host);
            // A grain that a turn was running on in the last moment would be read from the disk.
            assert_eq!(figure(&host, "granary_loads_total"), 0);
        }
        drop(stop);
        let clients = clients.into_iter().map(|client| client.join().unwrap());
        let (longest, calls) = clients.fold((Duration::ZERO, 0), |all, one| (all.0.max(one.0), all.1 + one.1));
        let measured = format!("{} grains, {calls} calls, the longest took {longest:?}", grains());
        soak::measured(&measured, longest <= PAUSE_BAR);
    });
    let mut client = host.client();
    for grain in 0..grains() {
        client.call(&format!("probe/{grain}/get"), "").expect(200);
    }
    let all = [
        figure(&host, "granary_resumed_total"),
        figure(&host, "granary_loads_total"),
    ];
    assert_eq!(all, [grains(), 0]);
}

#[test]
fn an_idle_connection_goes_on_also_in_the_middle_of_a_request() {
    let host = Host::start();
    host.deploy("probe");
    let mut idle = host.client();
    add(&mut idle, 1, 0);
    let mut half = host.client();
    half.write_bytes(b"POST /v1/grains/probe/1/add HTTP/1.1\r\nhost: localhost\r\ncontent-le")
        .unwrap();
    // The host has read the bytes by the time it answers another caller's next call.
    add(&mut host.client(), 2, 0);
    restart(&host);
    // Neither client connects anew: its write would fail.
    half.write_bytes(b"ngth: 3\r\n\r\n[1]").unwrap();
    assert_eq!(half.read().unwrap().expect(200).integer(), 2);
    idle.write_bytes(b"GET /v1/grains/probe/1/get HTTP/1.1\r\nhost: localhost\r\n\r\n")
        .unwrap();
    assert_eq!(idle.read().unwrap().expect(200).integer(), 2);
}

#[test]
fn slow_long_turns_finish_before_the_restart_while_other_callers_are_served() {
    let host = Host::start();
    host.deploy("probe");
    let mut client = host.client();
    let with_caller = occupy(&host, "awaited");
    // This turn goes on after its caller has given up.
    let abandoned = Request::new("POST", "/v1/grains/probe/abandoned/sleep_ms").header("granary-timeout", "200ms");
    client.send(&abandoned.body("[1500]")).problem(504, "deadline");

    host.order_restart(None).expect(202);
    host.has_logged("the restart is waiting for slow requests or turns");
    add(&mut client, 1, 0);
    with_caller.release();
    add(&mut host.client(), 1, 1);
    until_started(&host, 2);
    assert!(!host.log().contains("aborting"), "{}", host.log());
    add(&mut client, 1, 2);
}

#[test]
fn what_reads_have_left_in_memory_is_there_and_joins_the_next_commit() {
    // A parked grain, and one that keeps its instance.
    [0, 1_000_000].into_iter().for_each(reads_join_the_next_commit);
}

fn reads_join_the_next_commit(state_bytes: usize) {
    let mut host = Host::start();
    host.deploy("probe");
    let mut client = host.client();
    client.call("probe/1/fill", &format!("[{state_bytes}, 7]")).expect(200);
    add(&mut client, 1, 0);
    let count = |client: &mut Client| client.call("probe/1/count_reads", "").expect(200).integer();
    assert_eq!([count(&mut client), count(&mut client)], [1, 2]);
    restart(&host);
    assert_eq!(
        count(&mut client),
        3,
        "it's the memory that goes on, not what is stored"
    );
    add(&mut client, 1, 1);
    host.kill();
    host.start_again();
    let mut client = host.client();
    assert_eq!(count(&mut client), 4);
    add(&mut client, 1, 2);
}

#[test]
fn smoke_volatile_grains_and_stored_replies_are_kept() {
    let mut host = Host::start();
    host.deploy("probe-volatile");
    host.deploy("probe");
    let mut client = host.client();
    client.call("probe-volatile/a/add", "[5]").expect(200);
    let once = Request::new("POST", "/v1/grains/probe/a/add")
        .header("idempotency-key", "once")
        .body("[5]");
    assert_eq!(client.send(&once).expect(200).integer(), 5);
    restart(&host);
    assert_eq!(client.call("probe-volatile/a/get", "").expect(200).integer(), 5);
    assert_eq!(client.send(&once).expect(200).integer(), 5, "the repeat has no effect");
    assert_eq!(client.call("probe/a/get", "").expect(200).integer(), 5);
    // A grain that nobody has called since the restart leaves like others.
    client.call("probe/b/add", "[1]").expect(200);
    restart(&host);
    assert_eq!(figure(&host, "granary_handed_over_grains"), 3);
    assert!(host.stop().success());
}

#[test]
fn a_program_that_cannot_take_over_changes_nothing() {
    let host = Host::start();
    host.deploy("probe");
    let mut client = host.client();
    add(&mut client, 1, 0);
    for (binary, why) in [("/bin/true", "cannot take over"), ("/no/such/file", "cannot run")] {
        let refusal = host.order_restart(Some(binary)).json();
        assert_eq!(refusal["code"], "bad_arguments");
        assert!(refusal["detail"].as_str().unwrap().contains(why), "{refusal}");
    }
    let by_port = Request::new("POST", "/v1/cluster/restart").body("{}");
    assert_eq!(host.client().send(&by_port).status, 401, "it's the owner's business");
    add(&mut client, 1, 1);
}

#[test]
fn a_program_that_fails_to_start_gives_everything_back() {
    let host = Host::start();
    host.deploy("probe");
    let mut client = host.client();
    add(&mut client, 1, 0);
    let program = built::spoilt(host.scratch(), "--memory-limit nonsense");
    assert_eq!(host.order_restart(Some(&program)).status, 202);
    host.next_program();
    host.has_logged("falling back to the previous binary");
    add(&mut client, 1, 1);
    assert_eq!(figure(&host, "granary_loads_total"), 0);
}

/// By then the program has taken the memories, which nobody else may believe in any more.
#[test]
fn slow_a_program_that_fails_late_gives_back_what_is_on_the_disk() {
    let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let host = Host::start_with(&["--cluster-join-after", "200ms"]);
    host.deploy("probe");
    add(&mut host.client(), 1, 0);
    let other = format!("--cluster-listen {}", taken.local_addr().unwrap());
    let program = built::spoilt(host.scratch(), &other);
    for value in 1..3 {
        assert_eq!(host.order_restart(Some(&program)).status, 202);
        host.next_program();
        add(&mut host.client(), 1, value);
        assert_eq!(figure(&host, "granary_loads_total"), 1);
    }
}

#[test]
fn slow_a_restart_with_settings_that_are_wrong_by_now_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tokens");
    std::fs::write(&file, "a 0123456789abcdef read\n").unwrap();
    let host = Host::start_with(&["--token-file", file.to_str().unwrap()]);
    std::fs::write(&file, "nonsense\n").unwrap();
    let refusal = host.order_restart(None).json();
    assert_eq!(refusal["code"], "bad_arguments", "{refusal}");
    host.owner().fetch("/v1/cluster").expect(200);
}

/// As systemd does for a unit with `Type=notify`.
#[test]
fn slow_a_supervisor_hears_when_the_host_serves_restarts_and_stops() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(wait::PATIENCE)).unwrap();
    let hear = || {
        let mut said = [0; 64];
        let len = socket.recv(&mut said).unwrap();
        String::from_utf8_lossy(&said[..len]).into_owned()
    };
    let mut host = Host::prepared(&[]);
    host.set_variable("NOTIFY_SOCKET", path.to_str().unwrap().to_owned().leak());
    host.start_again();
    assert_eq!(hear(), "READY=1");
    signal(host.pid(), "USR2");
    assert_eq!([hear(), hear()], ["RELOADING=1", "READY=1"]);
    assert!(host.stop().success());
    assert_eq!(hear(), "STOPPING=1");
}

#[test]
fn slow_a_signal_restarts_and_a_kill_at_any_step_loses_nothing_acknowledged() {
    let mut host = Host::start();
    host.deploy("probe");
    for round in 0..soak::or(8, 100) {
        let mut client = host.client();
        (0..20).for_each(|grain| add(&mut client, grain, round as i64));
        signal(host.pid(), "USR2");
        std::thread::sleep(Duration::from_millis(round * 53 % 400));
        host.kill();
        host.start_again();
    }
}

#[test]
fn slow_hundreds_of_new_connections_wait_out_a_pause_in_the_listen_backlog() {
    let host = Host::start();
    for is_inherited in [false, true] {
        if is_inherited {
            restart(&host);
        }
        signal(host.pid(), "STOP");
        // Beyond the backlog a handshake cannot complete while the host is stopped, however long it is given.
        let connect = |_| TcpStream::connect_timeout(&host.address(), Duration::from_secs(10));
        let connections: std::io::Result<Vec<TcpStream>> = (0..400).map(connect).collect();
        signal(host.pid(), "CONT");
        assert!(connections.is_ok(), "inherited: {is_inherited}, {connections:?}");
        host.client().fetch("/healthz").expect(200);
    }
}
