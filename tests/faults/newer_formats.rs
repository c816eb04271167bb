//! `granary up` and `granary repair` refuse a data directory that a newer release wrote, and leave it unchanged.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use granary_tests::{Cluster, Host, built, cli};

/// Every path under `dir`, with the bytes of regular files.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(contents(&path));
        }
        let bytes = path.is_file().then(|| fs::read(&path).unwrap());
        found.insert(path, bytes);
    }
    found
}

/// Overwrites the start of `file`, checks that every command refuses the directory, and restores the file.
fn assert_refused(host: &mut Host, file: &Path, header: &str) {
    let (data, original) = (host.data(), fs::read(file).unwrap());
    let rest = original.get(header.len()..).unwrap_or_default();
    fs::write(file, [header.as_bytes(), rest].concat()).unwrap();
    let before = contents(&data);
    let check = |command: &str, said: &str| {
        assert!(said.contains("written by a newer release"), "{command}: {said}");
        assert!(said.contains(file.to_str().unwrap()), "{command}: {said}");
        for word in ["damage", "corrupt", "wipe", "delete", "granary repair"] {
            assert!(!said.contains(word), "{command}: {said}");
        }
        assert!(contents(&data) == before, "{command} changed the directory: {said}");
    };
    let logged = host.log().len();
    host.try_start().expect_err("the host must not start");
    check("up", &host.log()[logged..]);
    for command in [
        "up --alone --listen 127.0.0.1:0",
        "repair",
        "repair --yes",
        "repair --yes --as-new",
    ] {
        let ended = cli::run(
            Command::new(built::granary())
                .args(command.split(' '))
                .arg("--data")
                .arg(&data),
        );
        check(command, &format!("{}{}", ended.expect(1).stdout, ended.stderr));
    }
    fs::write(file, original).unwrap();
}

#[test]
fn newer_storage_files_are_refused_and_left_unchanged() {
    let mut host = Host::start();
    host.deploy("counter");
    assert_eq!(host.client().call("counter/a/add", "[5]").integer(), 5);
    host.kill();
    let data = host.data();
    let mirror = fs::read_dir(data.join("copy")).unwrap().next().unwrap().unwrap().path();
    for (file, header) in [
        (data.join("identity"), "granary data folder 3\n"),
        (data.join("log/segments"), "granary log 2\nnew fields\n"),
        (host.fullest_segment(), "GRANLOG3 new fields"),
        (mirror, "GRANCPY2 new fields"),
    ] {
        assert_refused(&mut host, &file, header);
    }
    host.start_again();
    assert_eq!(host.client().call("counter/a/add", "[1]").integer(), 6);
}

#[test]
fn slow_a_newer_member_is_refused_and_a_damaged_journal_is_still_damage() {
    let mut cluster = Cluster::start(2);
    cluster.hosts.iter_mut().for_each(Host::kill);
    let host = &mut cluster.hosts[0];
    let (journal, identity) = (host.data().join("cluster/journal"), host.data().join("identity"));
    assert_refused(host, &journal, "granary cluster journal 4\n");
    assert_refused(host, &identity, "granary data folder 3\n");

    let mut bytes = fs::read(&journal).unwrap();
    bytes[0] ^= 1;
    fs::write(&journal, bytes).unwrap();
    let logged = host.log().len();
    host.try_start().expect_err("the host must not start");
    let said = &host.log()[logged..];
    assert!(said.contains("damaged") && !said.contains("newer release"), "{said}");
}
