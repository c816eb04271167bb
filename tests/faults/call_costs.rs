//! What one durable write of the example counter costs a standalone host, in counts that do not depend on the machine.
//!
//! Calls are sequential, so nothing is shared among them. Lower a ceiling when a change lowers its count.

use std::io::Read;
use std::os::unix::net::UnixStream;
use std::path::Path;

use granary_tests::streams::Socket;
use granary_tests::trace::{self, Syscall};
use granary_tests::{Client, Host, tool};
use serde_json::json;

/// Calls of a round, and the grains that [`Case::Idle`] takes turns on.
const CALLS: usize = 32;
/// Background work only adds to a count, so the cheapest of these rounds is taken.
const ROUNDS: usize = 12;

/// The grain that a call goes to.
#[derive(Clone, Copy, Debug)]
enum Case {
    /// One of many that are parked.
    Idle,
    /// Always the same one.
    Hot,
    /// One that has never existed.
    New,
    /// Like `Idle`, over a WebSocket instead of HTTP.
    Socket,
}

/// The most allocations, allocated bytes, copied bytes and spawned tasks per call. They leave up to two allocations and
/// 1,000 allocated bytes for background work on a slow machine, and a tenth more copies for another compiler. The copies
/// are those of the `dev` profile; `dist` optimizes most of them away.
const CEILINGS: [(Case, [f64; 4]); 4] = [
    (Case::Idle, [27.0, 11_400.0, 265_000.0, 1.5]),
    (Case::Hot, [27.0, 11_400.0, 265_000.0, 1.5]),
    (Case::New, [42.5, 18_800.0, 354_000.0, 1.5]),
    (Case::Socket, [39.0, 14_200.0, 202_000.0, 1.5]),
];

/// The most system calls per call, apart from those that depend on timing: waits, wake-ups and the CPU clock.
const SYSTEM_CALLS: [(Case, usize); 3] = [(Case::Idle, 5), (Case::Hot, 5), (Case::New, 5)];

struct Caller {
    client: Client,
    socket: Socket,
    calls: usize,
}

impl Caller {
    fn new(host: &Host) -> Caller {
        host.deploy("counter");
        Caller {
            client: host.client(),
            socket: Socket::open(host),
            calls: 0,
        }
    }

    fn round(&mut self, case: Case) {
        for _ in 0..CALLS {
            self.calls += 1;
            let key = match case {
                Case::Idle | Case::Socket => format!("idle-{:04}", self.calls % CALLS),
                Case::Hot => "hot".to_owned(),
                Case::New => format!("new-{:04}", self.calls),
            };
            let target = format!("counter/{key}/add");
            if let Case::Socket = case {
                self.socket.request("call", 1, &target, json!({"args": [1]}));
                self.socket.expect("result");
            } else {
                self.client.call(&target, "[1]").expect(200);
            }
        }
    }
}

fn totals(socket: &Path) -> [f64; 4] {
    let mut line = String::new();
    UnixStream::connect(socket).unwrap().read_to_string(&mut line).unwrap();
    let numbers: Vec<f64> = line.split_whitespace().map(|it| it.parse().unwrap()).collect();
    numbers.try_into().unwrap()
}

#[test]
fn a_call_stays_within_its_allocations_copies_and_tasks() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("counts");
    let mut host = Host::prepared(&[]).sabotaged(Some(format!("counted:{}", socket.display()).leak()));
    host.set_variable("_RJEM_MALLOC_CONF", "tcache:false");
    host.start_again();
    let mut caller = Caller::new(&host);
    let mut exceeded = Vec::new();
    for (case, ceilings) in CEILINGS {
        let mut least = [f64::MAX; 4];
        for _ in 0..ROUNDS {
            let before = totals(&socket);
            caller.round(case);
            let after = totals(&socket);
            least = std::array::from_fn(|at| least[at].min((after[at] - before[at]) / CALLS as f64));
        }
        let [allocations, bytes, copied, tasks] = least;
        println!("{case:?}: {allocations:.1} allocations, {bytes:.0} bytes, {copied:.0} copied, {tasks:.1} tasks");
        assert!(
            allocations >= 1.0 && bytes > allocations,
            "the allocator has not counted"
        );
        assert!(copied >= 1.0, "the linker has not wrapped memcpy");
        if least.iter().zip(ceilings).any(|(count, ceiling)| *count > ceiling) {
            exceeded.push((case, least, ceilings));
        }
    }
    assert!(exceeded.is_empty(), "counts above their ceilings: {exceeded:?}");
}

/// Whether a thread waits or wakes another with this call. How often they do depends on timing.
fn is_handoff(call: &Syscall) -> bool {
    let wakes_nobody = call.arguments.contains("FUTEX_WAKE") && call.result == 0;
    (call.name == "futex" && !wakes_nobody) || call.target.starts_with("anon_inode:[eventfd")
}

#[test]
fn a_call_stays_within_its_system_calls() {
    if !tool::is_there("a_call_stays_within_its_system_calls", "strace") {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("trace");
    let traced = "trace=!?epoll_wait,epoll_pwait,clock_gettime,clock_nanosleep,sched_yield,restart_syscall";
    let strace = ["strace", "-f", "--seccomp-bpf", "-yy", "-e", traced, "-o"];
    let mut host = Host::prepared(&[]).wrapped(&[&strace[..], &[path.to_str().unwrap()]].concat());
    host.set_variable("TOKIO_WORKER_THREADS", "1");
    host.start_again();
    let mut caller = Caller::new(&host);
    for (case, _) in SYSTEM_CALLS {
        caller.round(case);
        caller.round(case);
    }
    // strace may not have written the last call yet.
    caller.round(Case::Hot);
    host.kill();

    let mut trace = trace::read(&String::from_utf8_lossy(&std::fs::read(&path).unwrap()));
    trace.retain(|call| !is_handoff(call));
    let is_request = |call: &Syscall| call.arguments.contains("\"POST /v1/grains/counter/");
    let calls: Vec<&[Syscall]> = trace.chunk_by(|_, next| !is_request(next)).skip(1).collect();
    assert!(calls.len() > SYSTEM_CALLS.len() * 2 * CALLS, "{} calls", calls.len());
    for ((case, ceiling), rounds) in SYSTEM_CALLS.into_iter().zip(calls.chunks(2 * CALLS)) {
        // The first round has created the grains.
        let cheapest = rounds[CALLS..].iter().min_by_key(|call| call.len()).unwrap();
        let names: Vec<&str> = cheapest.iter().map(|call| call.name.as_str()).collect();
        println!("{case:?}: {} system calls: {names:?}", names.len());
        assert!(names.len() <= ceiling, "{case:?}: more than {ceiling}: {names:?}");
    }
}
