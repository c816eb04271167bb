//! A host's files are readable for their owner alone.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use granary_tests::{Host, tool};

/// Adds all files and folders below `path` and itself to `found`, with their modes.
fn all(path: &Path, found: &mut Vec<(PathBuf, u32)>) {
    let facts = std::fs::symlink_metadata(path).unwrap();
    found.push((path.to_owned(), facts.permissions().mode() & 0o777));
    if facts.is_dir() {
        for entry in std::fs::read_dir(path).unwrap() {
            all(&entry.unwrap().path(), found);
        }
    }
}

#[test]
fn a_data_folder_is_closed_to_others_whatever_the_umask_is() {
    let mut host = Host::prepared(&["--cluster-listen", "127.0.0.1:0"])
        .compiling()
        .wrapped(&["sh", "-c", "umask 000; exec \"$0\" \"$@\""]);
    host.start_again();
    host.deploy("counter");
    host.client().call("counter/a/add", "[1]").expect(200);
    // A start closes a folder that was open to others.
    host.kill();
    std::fs::set_permissions(host.data(), std::fs::Permissions::from_mode(0o755)).unwrap();
    host.start_again();
    let mut found = Vec::new();
    all(&host.data(), &mut found);
    let open: Vec<_> = found.iter().filter(|(_, mode)| mode & 0o077 != 0).collect();
    assert!(open.is_empty() && found.len() > 10, "{open:?} of {}", found.len());
}

#[test]
fn slow_a_group_writable_data_directory_of_another_user_works_and_its_contents_are_private() {
    const NAME: &str = "slow_a_group_writable_data_directory_of_another_user_works_and_its_contents_are_private";
    const NOBODY: u32 = 65_534;
    if !tool::is_there(NAME, "setpriv") {
        return;
    }
    // Without its capabilities root is an ordinary user, who can still reach the binary wherever it was built.
    let mut host = Host::prepared(&["--cluster-listen", "127.0.0.1:0"]).wrapped(&[
        "setpriv",
        "--bounding-set=-all",
        "--inh-caps=-all",
    ]);
    let data = host.data();
    std::fs::create_dir(&data).unwrap();
    if std::os::unix::fs::chown(&data, Some(NOBODY), None).is_err() {
        return tool::skip(NAME, "root");
    }
    let set_mode = |mode| std::fs::set_permissions(&data, std::fs::Permissions::from_mode(mode)).unwrap();
    set_mode(0o2755);
    let said = host.try_start().expect_err("it cannot write there");
    assert!(said.contains("/data") && said.contains("Permission denied"), "{said}");

    set_mode(0o2775);
    host.start_again();
    host.deploy("counter");
    assert_eq!(host.client().call("counter/a/add", "[1]").integer(), 1);
    host.kill();
    host.start_again();
    assert_eq!(host.client().call("counter/a/add", "[1]").integer(), 2);
    let mut found = Vec::new();
    all(&data, &mut found);
    found.retain(|(_, mode)| mode & 0o077 != 0);
    assert_eq!(found, [(data, 0o775)]);
}
