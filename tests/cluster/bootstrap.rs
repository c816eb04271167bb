//! Hosts that form and find their cluster without an operator. The model in core's `founding` covers the interleavings.

use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use granary_tests::bucket::text;
use granary_tests::host::signal;
use granary_tests::{Client, Cluster, Host, Request, built, cli, port, wait};

const SECRET: &str = "5f2b9c0de1a84677b3c4d5e6f708192a";
const FOUNDED: &str = "created a new cluster";

/// A host process that is not expected to become ready by itself, which [`Host`] would wait for.
struct Waiting {
    child: Child,
    log: PathBuf,
}

impl Waiting {
    /// Starts a process on the data directory of a host that is not running.
    fn start(host: &Host, flags: &[&str]) -> Waiting {
        let log = host.scratch().join("waiting.log");
        let file = File::create(&log).unwrap();
        let mut command = Command::new(built::granary());
        command
            .args(["up", "--listen", "127.0.0.1:0", "--data"])
            .arg(host.data());
        command.args(flags).stdin(Stdio::null());
        let child = command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        Waiting { child, log }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    fn has_logged(&self, text: &str) -> String {
        wait::until(&format!("`{text}` is logged"), || {
            let log = self.log();
            let (_, rest) = log.split_once(text)?;
            Some(rest.split_once('\n')?.0.to_owned())
        })
    }

    fn client(&self) -> Client {
        let fields = self.has_logged("answering health checks");
        let address = fields.split_once("address=").unwrap().1.trim();
        Client::new(address.parse().unwrap())
    }

    /// Sends SIGTERM, expects a clean exit, and returns the log.
    fn stop(mut self) -> String {
        signal(self.child.id(), "TERM");
        let status = wait::until("the host exits", || self.child.try_wait().unwrap());
        assert!(status.success(), "{status}");
        self.log()
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            println!("--- the log of a waiting host\n{}---", self.log());
        }
    }
}

/// The settings of three hosts that differ only in their address.
struct Deployment {
    directory: tempfile::TempDir,
    addresses: [SocketAddr; 3],
}

impl Deployment {
    fn new() -> Deployment {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("secret"), format!("{SECRET}\n")).unwrap();
        Deployment {
            directory,
            addresses: [(); 3].map(|()| port::own()),
        }
    }

    fn flags(&self, at: usize) -> [String; 5] {
        [
            format!("--cluster-listen={}", self.addresses[at]),
            format!("--seed={}", self.addresses.map(|seed| seed.to_string()).join(",")),
            format!("--cluster-secret-file={}/secret", self.directory.path().display()),
            "--cluster-size=3".to_owned(),
            "--cluster-join-after=200ms".to_owned(),
        ]
    }

    fn configure(&self, host: &mut Host, at: usize) {
        host.set_flags(&self.flags(at).each_ref().map(String::as_str));
    }

    fn waiting(&self, host: &Host, at: usize) -> Waiting {
        Waiting::start(host, &self.flags(at).each_ref().map(String::as_str))
    }

    /// Starts all hosts at once. Returns them with the founder first.
    fn form(&self) -> Cluster {
        let mut cluster = Cluster::of(|| Host::prepared(&[]));
        cluster.hosts.extend([Host::prepared(&[]), Host::prepared(&[])]);
        std::thread::scope(|scope| {
            for (at, host) in cluster.hosts.iter_mut().enumerate() {
                self.configure(host, at);
                scope.spawn(|| host.start_again());
            }
        });
        cluster.settle();
        let has_founded = |host: &Host| host.log().contains(FOUNDED);
        let founders = || cluster.hosts.iter().filter(|host| has_founded(host)).count();
        wait::until_equal("one host has founded the cluster", 1, founders);
        cluster.hosts.sort_by_key(|host| !has_founded(host));
        wait::until("every voter holds the certificate authority", || {
            let holds = |host: &Host| host.data().join("cluster/authority").exists();
            cluster.hosts.iter().all(holds).then_some(())
        });
        cluster
    }
}

fn add(host: &Host) -> i64 {
    let call = Request::new("POST", "/v1/grains/counter/a/add").body("[1]");
    let call = call.header("idempotency-key", &host.pid().to_string());
    wait::until("a call succeeds", || {
        let reply = host.client().send(&call);
        (reply.status == 200).then(|| reply.integer())
    })
}

#[test]
fn identical_hosts_form_one_cluster_and_a_wiped_founder_rejoins_it_at_new_addresses() {
    let mut cluster = Deployment::new().form();
    cluster.deploy("counter");
    assert_eq!(add(&cluster.hosts[1]), 1);
    cluster.hosts.iter_mut().for_each(Host::kill);
    cluster.hosts[0].wipe();

    let moved = Deployment::new();
    let wiped = moved.waiting(&cluster.hosts[0], 0);
    wiped.has_logged("needs 3 hosts (1 found)");
    wiped.client().fetch("/healthz").expect(200);
    let readiness = wiped.client().fetch("/readyz").expect(503).text();
    assert!(readiness.starts_with("waiting for the cluster"), "{readiness}");
    let problem = wiped.client().call("counter/a/add", "[1]").expect(503).json();
    assert_eq!(problem["code"], "no_quorum");
    let log = wiped.stop();
    assert!(!log.contains(FOUNDED) && !log.contains(SECRET), "{log}");

    for at in [1, 2, 0] {
        moved.configure(&mut cluster.hosts[at], at);
        cluster.hosts[at].start_again();
    }
    assert_eq!(add(&cluster.hosts[0]), 2);
    assert!(cluster.hosts.iter().all(|host| !host.log().contains(SECRET)));
}

#[test]
fn slow_two_hosts_that_swap_addresses_find_each_other_without_a_seed() {
    let addresses = [(); 2].map(|()| port::own().to_string());
    let flags = |at: usize| ["--cluster-listen", &addresses[at], "--cluster-join-after", "200ms"];
    let mut cluster = Cluster::of(|| Host::start_with(&flags(0)));
    cluster.admit(Host::prepared(&flags(1)));
    cluster.settle();
    for host in &cluster.hosts {
        wait::until("both addresses are saved", || {
            let book = std::fs::read_to_string(host.data().join("cluster/hosts")).ok()?;
            addresses.iter().all(|address| book.contains(address)).then_some(())
        });
    }
    cluster.hosts.iter_mut().for_each(Host::kill);
    for (at, host) in cluster.hosts.iter_mut().enumerate() {
        host.set_flags(&flags(1 - at));
        host.start_again();
    }
    cluster.settle();
}

#[test]
fn slow_a_joining_host_waits_for_the_host_that_issued_its_token() {
    let mut cluster = Cluster::start(1);
    let token = cluster.token();
    cluster.hosts[0].kill();
    let host = Host::prepared(&[]);
    let joining = Waiting::start(&host, &["--join", &token]);
    joining.has_logged("the host that issued the join token is unavailable");
    cluster.hosts[0].start_again();
    joining.has_logged("granary ready");
    assert_eq!(cluster.hosts[0].view()["members"].as_array().unwrap().len(), 2);
}

#[test]
fn slow_identical_hosts_form_a_cluster_around_the_one_that_was_restored() {
    let (source, deployment) = (Host::start(), Deployment::new());
    source.deploy("counter");
    assert_eq!(add(&source), 1);
    let backup = source.scratch().join("backup");
    cli::granary(&source, &["backup", text(&backup)]).ok();
    let restore =
        |host: &Host| _ = cli::granary(&source, &["restore", text(&backup), "--data", text(&host.data())]).ok();

    let mut cluster = Cluster::of(|| Host::prepared(&[]));
    cluster.hosts.extend([Host::prepared(&[]), Host::prepared(&[])]);
    restore(&cluster.hosts[0]);
    cluster.hosts[0].take_machine_code();
    std::thread::scope(|scope| {
        for (at, host) in cluster.hosts.iter_mut().enumerate() {
            deployment.configure(host, at);
            scope.spawn(|| host.start_again());
        }
    });
    cluster.settle();
    assert_eq!(add(&cluster.hosts[1]), 2);

    cluster.hosts[2].kill();
    cluster.hosts[2].wipe();
    restore(&cluster.hosts[2]);
    let refusal = cluster.hosts[2].try_start().unwrap_err();
    assert!(refusal.contains("keep one restored directory"), "{refusal}");
}
