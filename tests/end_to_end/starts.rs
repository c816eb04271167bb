//! A host that can't start names the obstacle and its place.

use std::net::{TcpListener, UdpSocket};

use granary_tests::Host;
use granary_tests::streams::redeploy;

/// The output of a host that ends instead of serving.
fn said(mut host: Host) -> String {
    let said = host.try_start().expect_err("it must not serve");
    assert!(said.ends_with("exit status: 1"), "{said}");
    said
}

#[test]
fn a_port_that_is_taken_is_named_with_its_flag() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let http = said(Host::prepared(&["--listen", &address]));
    assert!(http.contains(&format!("cannot listen for HTTP on {address}")), "{http}");
    assert!(http.contains("--listen"), "{http}");

    let taken = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let cluster = said(Host::prepared(&["--cluster-listen", &address]));
    assert!(
        cluster.contains(&format!("cannot listen for other hosts on UDP {address}")),
        "{cluster}"
    );
    assert!(
        cluster.contains("--cluster-listen") && !cluster.contains("authority"),
        "{cluster}"
    );
}

#[test]
fn slow_both_ports_are_named_if_both_are_taken() {
    let (tcp, udp) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        UdpSocket::bind("127.0.0.1:0").unwrap(),
    );
    let [http, cluster] = [tcp.local_addr(), udp.local_addr()].map(|address| address.unwrap().to_string());
    let said = said(Host::prepared(&["--listen", &http, "--cluster-listen", &cluster]));
    for (address, flag) in [(http, "with --listen"), (cluster, "with --cluster-listen")] {
        assert!(
            said.lines().any(|line| line.contains(&address) && line.contains(flag)),
            "{said}"
        );
    }
}

#[test]
fn an_address_that_others_cannot_use_is_named_with_its_flag() {
    let nowhere = said(Host::prepared(&["--cluster-listen", "0.0.0.0:0"]));
    assert!(
        nowhere.contains("0.0.0.0") && nowhere.contains("--cluster-advertise"),
        "{nowhere}"
    );
}

#[test]
fn slow_a_file_or_folder_that_is_in_the_way_is_named() {
    let file = |name: &str, expect: &str| {
        let host = Host::prepared(&["--cluster-listen", "127.0.0.1:0"]);
        std::fs::create_dir(host.data()).unwrap();
        std::fs::write(host.data().join(name), "no folder").unwrap();
        let said = said(host);
        assert!(said.contains(expect), "{name}: {said}");
    };
    for name in ["log", "modules", "images", "cluster"] {
        file(name, &format!("/data/{name}: "));
    }
    file("snapshots", "snapshots");
    file("compiled", "cannot open the compiled module cache");
    for name in [
        "lock",
        "audit.log",
        "admin.sock",
        "cluster/identity",
        "cluster/authority",
        "cluster/tokens",
    ] {
        let host = Host::prepared(&["--cluster-listen", "127.0.0.1:0"]);
        std::fs::create_dir_all(host.data().join(name)).unwrap();
        let said = said(host);
        assert!(said.contains(name), "{name}: {said}");
    }
}

#[test]
fn a_data_folder_that_is_none_and_a_token_file_that_is_missing_are_named() {
    let host = Host::prepared(&[]);
    std::fs::write(host.data(), "no folder").unwrap();
    let path = host.data();
    let no_folder = said(host);
    assert!(
        no_folder.contains(&format!("the data directory {}", path.display())),
        "{no_folder}"
    );

    let no_tokens = said(Host::prepared(&["--token-file", "/nowhere/tokens"]));
    assert!(
        no_tokens.contains("cannot read the token file /nowhere/tokens"),
        "{no_tokens}"
    );
}

/// A host whose files may have at most this many bytes.
fn with_file_size_limit(bytes: u64, flags: &[&str]) -> Host {
    let script = format!("ulimit -f {}; exec \"$@\"", bytes / 512);
    Host::prepared(flags).wrapped(&["sh", "-c", &script, "sh"])
}

/// A host with at most this much address space.
fn with_address_space(mebibytes: u64, flags: &[&str]) -> Host {
    let script = format!("ulimit -v {}; exec \"$@\"", mebibytes << 10);
    Host::prepared(flags).compiling().wrapped(&["sh", "-c", &script, "sh"])
}

#[test]
fn slow_under_a_limit_on_address_space_a_host_works_or_says_what_it_needs() {
    // These made it abort, fail without naming the limit, and start without room for another thread.
    for mebibytes in [600, 1100, 2200] {
        let refusal = said(with_address_space(mebibytes, &[]));
        let expected = format!("(RLIMIT_AS) is {mebibytes} MiB, but a host needs at least 3077 MiB");
        assert!(refusal.contains(&expected), "{refusal}");
    }
    for (mebibytes, flags) in [(3077, &[][..]), (1600, &["--memory-limit", "16MiB"])] {
        let mut host = with_address_space(mebibytes, flags);
        host.start_again();
        host.has_logged("RLIMIT_AS");
        host.deploy("counter");
        let add = |expected| {
            for key in 0..50 {
                let reply = host.client().call(&format!("counter/{key}/add"), "[1]");
                assert_eq!(reply.integer(), expected);
            }
        };
        add(1);
        redeploy(&mut host.client(), "counter");
        add(2);
        host.restart();
        add(3);
    }
}

#[test]
fn slow_a_file_size_limit_lowers_the_number_of_resident_grains_or_is_named() {
    let mut host = with_file_size_limit(100 << 30, &[]);
    host.start_again();
    host.deploy("counter");
    assert_eq!(host.client().call("counter/a/add", "[1]").integer(), 1);
    host.has_logged("RLIMIT_FSIZE");

    let no_grain_fits = said(with_file_size_limit(512 << 20, &["--memory-limit", "1GiB"]));
    assert!(
        no_grain_fits.contains("RLIMIT_FSIZE") && no_grain_fits.contains("--memory-limit"),
        "{no_grain_fits}"
    );
    let no_log_fits = said(with_file_size_limit(1 << 20, &[]));
    assert!(no_log_fits.contains("File too large"), "{no_log_fits}");
}
