//! Which binary and settings a restart runs, and what happens to signals that arrive in between.

use std::fs;
use std::net::UdpSocket;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use granary_tests::cli::{self, Ended};
use granary_tests::{Host, built, wait};

use super::{add, figure, until_started};

/// Writes a script that runs `check` when a host checks it and `take_over` when it takes over, and then the real binary.
fn wrapper(path: &Path, check: &str, take_over: &str) -> String {
    let granary = built::granary();
    let text = format!(
        "#!/bin/sh\nif [ \"$GRANARY_RESTART\" = check ]; then\n{check}\nelse\n{take_over}\nfi\nexec {} \"$@\"\n",
        granary.display()
    );
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Runs the command that `systemctl reload` runs.
fn reload(host: &Host) -> Ended {
    let unit = fs::read_to_string(built::repository().join("tools/packaging/granary.service")).unwrap();
    let line = unit
        .lines()
        .find_map(|line| line.strip_prefix("ExecReload=granary "))
        .unwrap();
    let words = line
        .split(' ')
        .map(|word| word.replace("/var/lib/granary", host.data().to_str().unwrap()));
    cli::run(Command::new(built::granary()).args(words))
}

#[test]
fn slow_a_restart_follows_the_link_that_the_host_was_started_by_also_after_a_fallback() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let root = directory.path().canonicalize().unwrap();
    let binary = |release: &str| root.join(release).join("granary");
    for release in ["one", "two", "broken"] {
        fs::create_dir(root.join(release)).unwrap();
    }
    cli::run(Command::new("cp").arg(built::granary()).arg(binary("one"))).ok();
    fs::hard_link(binary("one"), binary("two")).unwrap();
    wrapper(&binary("broken"), ":", r#"set -- "$@" --memory-limit nonsense"#);
    let switch_to = |release: &str| {
        symlink(release, root.join("next")).unwrap();
        fs::rename(root.join("next"), root.join("current")).unwrap();
    };
    switch_to("one");
    let mut host = Host::prepared(&[]);
    host.set_binary(&binary("current"));
    host.start_again();
    for (release, code, runs) in [("two", 0, "two"), ("broken", 1, "two"), ("one", 0, "one")] {
        switch_to(release);
        reload(&host).expect(code);
        assert_eq!(
            fs::read_link(format!("/proc/{}/exe", host.pid())).unwrap(),
            binary(runs)
        );
    }
}

#[test]
fn slow_a_reload_with_a_taken_port_is_refused_and_says_why() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let config = file.path().to_str().unwrap();
    let host = Host::start_with(&["--config", config, "--cluster-join-after", "200ms"]);
    let taken = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    fs::write(config, format!("[cluster]\nlisten = \"{address}\"\n")).unwrap();
    let refused = reload(&host);
    let said = &refused.expect(1).stderr;
    assert!(
        said.contains(&format!("cannot listen for other hosts on {address}")),
        "{said}"
    );
    fs::write(config, "").unwrap();
    reload(&host).ok();
}

#[test]
fn slow_settings_that_fail_only_at_startup_are_replaced_by_the_last_working_ones() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let config = file.path().to_str().unwrap();
    let budget = |host: &Host| host.view()["memory"]["budget_bytes"].as_u64().unwrap() >> 20;
    fs::write(config, "memory-budget = \"700MiB\"").unwrap();
    let host = Host::start_with(&["--config", config]);
    host.deploy("probe");
    let mut client = host.client();
    add(&mut client, 1, 0);
    let binary = wrapper(
        &host.scratch().join("granary"),
        ":",
        &format!("echo nonsense >{config}"),
    );
    // The second failure shows that a fallback keeps the working settings, too.
    for value in 1..3 {
        fs::write(config, "").unwrap();
        let failed = cli::granary(&host, &["restart", "--binary", &binary]);
        assert!(failed.expect(1).stderr.contains("failed to start"), "{failed:?}");
        add(&mut client, 1, value);
        assert_eq!((budget(&host), figure(&host, "granary_loads_total")), (700, 0));
    }
    fs::write(config, "memory-budget = \"800MiB\"").unwrap();
    reload(&host).ok();
    assert_eq!(budget(&host), 800);
}

#[test]
fn slow_signals_between_two_binaries_reach_the_new_one() {
    let mut host = Host::start();
    let script = host.scratch().join("granary");
    host.order_restart(Some(&wrapper(&script, ":", "kill -HUP $$; kill -USR2 $$")))
        .expect(202);
    host.has_logged("nothing to reload");
    until_started(&host, 3);
    host.order_restart(Some(&wrapper(&script, ":", "kill -TERM $$")))
        .expect(202);
    assert!(wait::until("the host stops", || host.end()).success());
    assert!(host.log().contains("stopped"), "{}", host.log());
}

#[test]
fn a_binary_of_an_earlier_release_is_rejected() {
    let host = Host::start();
    let check = "cat >/dev/null; echo 'granary format level 4'; echo 'granary hand-over 2'; exit";
    let older = wrapper(&host.scratch().join("granary"), check, ":");
    let rejected = cli::granary(&host, &["restart", "--binary", &older]);
    let said = &rejected.expect(1).stderr;
    assert!(said.contains("is of release 0.5.0 or earlier"), "{said}");
}
