//! Blobs in backups, restores, forks and exports.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use granary_tests::bucket::{self, BUCKET, Bucket, WRITER, text};
use granary_tests::cli::{Ended, granary, run};
use granary_tests::flip::{Flip, flip_in};
use granary_tests::past::archived;
use granary_tests::postgres::{self, Postgres};
use granary_tests::recovery::start_restored;
use granary_tests::{Cluster, Host, Request, built, files, tool, wait};
use serde_json::{Value, json};

/// A name ends in its file's size. This one has two pieces.
const LARGE: &str = "large-4200000";

fn offline(words: &[&str]) -> Ended {
    run(Command::new(built::granary()).args(words))
}

fn as_owner(host: &Host, words: &[&str]) -> Ended {
    granary(host, &[words, &["--data", text(&host.data())]].concat())
}

#[track_caller]
fn says(ended: &Ended, code: i32, part: &str) {
    let Ended { stdout, stderr, .. } = ended.expect(code);
    assert!(stdout.contains(part) || stderr.contains(part), "no `{part}`: {ended:?}");
}

fn call(host: &Host, path: &str, args: Value) -> Value {
    host.served(&format!("files/{path}"), &args.to_string()).value()
}

/// Adds files, and waits until the store has them.
fn add(host: &Host, key: &str, names: &[&str]) {
    for name in names {
        let is_upload = files::needs_upload(name);
        let reply = host.client().send(&files::first_request(key, name, is_upload));
        reply.expect(200);
        if is_upload {
            host.client().send(&files::upload(&reply, name)).expect(200);
        }
    }
    wait::until("the store has the puts", || {
        let page = host.client().fetch(&format!("/v1/blobs/files/{key}")).value();
        (page["usage"]["unwritten_bytes"] == 0).then_some(())
    });
}

/// A grain's files, all of which have been read and found right.
#[track_caller]
fn read(host: &Host, key: &str) -> Vec<String> {
    files::read_all(&mut host.client(), key).unwrap()
}

fn pieces(store: &Path) -> Vec<PathBuf> {
    let entries = |path: PathBuf| fs::read_dir(path).into_iter().flatten().map(|it| it.unwrap().path());
    let all = entries(store.join("files")).flat_map(entries);
    all.filter(|it| !it.ends_with("unused.json")).collect()
}

fn fill_log(host: &Host) {
    assert_eq!(call(host, "log/push_many", json!([300, 1000])), 300);
    add(host, "log", &[]);
}

#[track_caller]
fn check_log(host: &Host) {
    let expected = Vec::from_iter((0..300).map(|index| format!("{index:.<1000}")));
    assert_eq!(call(host, "log/entries", json!([0, 300])), json!(expected));
}

fn restored(source: &str, more: &[&str], said: &str) -> Host {
    let host = Host::prepared(&[]);
    let ended = offline(&[&["restore", source, "--data", text(&host.data())], more].concat());
    says(&ended, 0, said);
    host
}

fn archiving(archive: &Path) -> [&str; 4] {
    ["--archive", text(archive), "--archive-interval", "200ms"]
}

#[test]
fn a_backup_has_every_piece_or_is_none() {
    let host = Host::start();
    host.deploy("files");
    add(&host, "a", &["empty-0", LARGE, "small-10"]);
    fill_log(&host);
    let [backup, bare, data] = ["backup", "bare", "new"].map(|name| host.scratch().join(name));
    let (backup, bare, data) = (text(&backup), text(&bare), text(&data));

    let (piece, aside) = (pieces(&host.blobs()).remove(0), host.scratch().join("aside"));
    fs::rename(&piece, &aside).unwrap();
    says(&as_owner(&host, &["backup", backup]), 1, "is missing");
    says(&offline(&["restore", backup, "--data", data]), 1, "incomplete");
    as_owner(&host, &["backup", bare, "--no-blobs"]).ok();
    restored(bare, &[], "granary blobs adopt");
    let other = Request::new("GET", "/v1/cluster/backup/piece?name=granary-blobs.json");
    host.owner().send(&other).problem(400, "bad_arguments");
    fs::rename(&aside, &piece).unwrap();
    says(&as_owner(&host, &["backup", backup]), 0, " blobs (");
    says(&offline(&["archive", "verify", backup]), 0, " blobs (");

    let flip = Flip::make(pieces(&Path::new(backup).join("blobs")).remove(0));
    says(&offline(&["archive", "verify", backup]), 1, "is damaged");
    says(&offline(&["restore", backup, "--data", data]), 1, "is damaged");
    assert!(!Path::new(data).exists());
    flip.undo();

    let mut new = restored(backup, &[], "Copied ");
    start_restored(&mut new);
    assert_eq!(read(&new, "a"), ["empty-0", LARGE, "small-10"]);
    check_log(&new);
    as_owner(&new, &["blobs", "sweep"]).ok();
}

#[test]
fn slow_a_backup_has_the_puts_that_the_store_lacks() {
    let host = Host::start();
    host.deploy("files");
    fs::rename(host.blobs(), host.scratch().join("unmounted")).unwrap();
    host.client().send(&files::first_request("a", "a-9", false)).expect(200);
    let backup = host.scratch().join("backup");
    as_owner(&host, &["backup", text(&backup)]).ok();
    let mut new = restored(text(&backup), &[], "Copied 0 blobs");
    start_restored(&mut new);
    add(&new, "a", &[]);
    assert_eq!((read(&new, "a"), pieces(&new.blobs()).len()), (vec!["a-9".into()], 1));
}

#[test]
fn slow_blobs_move_between_postgres_databases_through_a_backup_in_a_bucket() {
    let name = "slow_blobs_move_between_postgres_databases_through_a_backup_in_a_bucket";
    if !postgres::is_there(name) || !tool::is_there(name, "garage") {
        return;
    }
    let (postgres, bucket) = (Postgres::start(), Bucket::garage());
    let [old_url, new_url] = [(); 2].map(|()| postgres.url(&postgres.create()));
    let old = Host::start_with(&["--storage", &old_url]);
    old.deploy("files");
    add(&old, "a", &[LARGE, "small-10"]);
    let (backup, store) = (format!("{BUCKET}/backup"), format!("{BUCKET}/files"));
    bucket
        .granary(WRITER, &["backup", &backup, "--data", text(&old.data())])
        .ok();

    let restore = ["restore", &backup, "--storage", &new_url];
    says(&bucket.granary(WRITER, &restore), 2, "--blobs");
    let into = ["--blobs", &store, "--blobs-endpoint", bucket.endpoint()];
    says(&bucket.granary(WRITER, &[restore, into].concat()), 0, "Copied 2 blobs");
    let mut new = Host::prepared(&["--storage", &new_url]);
    files::use_bucket(&mut new, &bucket);
    new.start_again();
    assert_eq!(read(&new, "a"), [LARGE, "small-10"]);

    add(&old, "a", &["later-5"]);
    let mut copy = Command::new(built::granary());
    copy.args(["blobs", "copy", text(&old.blobs())]).args(&into[1..]);
    says(&run(copy.envs(bucket::variables(WRITER))), 0, "copied 1 piece ");
}

#[test]
fn slow_earlier_states_of_a_cluster_come_back_with_their_blobs_and_a_fork_outlives_its_source() {
    let archive = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with(3, &archiving(archive.path()));
    cluster.deploy("files");
    let [first, second, third] = &cluster.hosts[..] else {
        unreachable!()
    };
    archived(first, "files");
    add(first, "a", &["kept-5", LARGE, "lost-7"]);
    add(first, "b", &["b-3"]);
    let then = archived(first, "files");
    assert_eq!(call(second, "a/remove", json!(["lost-7"])), true);
    add(second, "a", &["new-4"]);
    granary(second, &["rm", "files/b"]).ok();
    archived(third, "files");

    let history = granary(third, &["history", "files/a"]);
    says(&history, 0, "+ blob new-4: 4 bytes, text/plain, ");
    says(&history, 0, "- blob lost-7: 7 bytes");
    let past = granary(third, &["call", "files/a", "text", "name=lost-7", "--at", &then]);
    says(&past, 0, &files::contents("lost-7"));

    let before = pieces(&first.blobs()).len();
    granary(third, &["restore", "--grain", "files/a", "--at", &then]).ok();
    assert_eq!(read(first, "a"), ["kept-5", LARGE, "lost-7"]);
    assert_eq!(
        pieces(&first.blobs()).len(),
        before + 1,
        "only the deleted blob is copied"
    );
    add(first, "a", &["newer-4"]);
    granary(second, &["restore", "--type", "files", "--at", &then, "--yes"]).ok();
    assert_eq!(read(third, "b"), ["b-3"]);

    granary(second, &["fork", "files/a", "fork"]).ok();
    says(&granary(second, &["fork", "files/b", "fork"]), 1, "already exists");
    granary(second, &["rm", "files/a"]).ok();
    as_owner(first, &["blobs", "sweep", "--now", "--yes"]).ok();
    assert_eq!(pieces(&first.blobs()).len(), 5);
    assert_eq!(read(third, "fork"), ["kept-5", LARGE, "lost-7"]);
    assert_eq!(read(first, "b"), ["b-3"]);
}

#[test]
fn slow_a_damaged_grain_is_restored_from_the_archive_with_its_blobs() {
    let archive = tempfile::tempdir().unwrap();
    let mut host = Host::start_with(&[&archiving(archive.path())[..], &["--scrub-interval", "200ms"]].concat());
    host.deploy("files");
    archived(&host, "files");
    add(&host, "a", &["a-6"]);
    call(&host, "a/grow", json!([4_000_000]));
    let then = archived(&host, "files");
    assert!(host.stop().success());
    flip_in(&host.data().join("images"));
    host.start_again();
    host.until_metric("granary_damaged_grains", 1.0);
    granary(&host, &["restore", "--grain", "files/a", "--at", &then]).ok();
    assert_eq!(read(&host, "a"), ["a-6"]);
}

#[test]
fn slow_a_copy_from_the_archive_finds_deleted_files_and_never_deletes_the_originals() {
    let archive = tempfile::tempdir().unwrap();
    let mut original = Host::start_with(&archiving(archive.path()));
    original.deploy("files");
    archived(&original, "files");
    add(&original, "a", &["old-5"]);
    let then = archived(&original, "files");
    call(&original, "a/remove", json!(["old-5"]));
    add(&original, "a", &["new-5"]);
    let (store, own) = (original.blobs(), original.scratch().join("own"));
    let start = |store: &Path| {
        let mut copy = restored(text(archive.path()), &["--at", &then], "--blobs STORE");
        copy.add_flags(&["--blobs", text(store)]);
        start_restored(&mut copy);
        assert_eq!(read(&copy, "a"), ["old-5"]);
        copy
    };

    as_owner(&original, &["blobs", "sweep"]).ok();
    let copy_to = |to: &Path| offline(&["blobs", "copy", text(&store), text(to)]);
    says(&copy_to(&own), 0, "copied 2 pieces");
    says(&copy_to(&own), 0, "copied 0 pieces");
    says(&copy_to(&store), 2, "the same location");
    says(&copy_to(archive.path()), 1, "is not empty");
    let lasting = start(&own);
    as_owner(&lasting, &["blobs", "sweep", "--now", "--yes"]).ok();
    assert_eq!((pieces(&own).len(), pieces(&store).len()), (1, 2));
    as_owner(&original, &["blobs", "sweep"]).ok();

    let beside = start(&store);
    says(&as_owner(&beside, &["blobs", "sweep", "--now", "--yes"]), 1, "adopt");
    assert_eq!(read(&original, "a"), ["new-5"]);
    original.kill();
    as_owner(&beside, &["blobs", "adopt", "--yes"]).ok();
    as_owner(&beside, &["blobs", "sweep"]).ok();
}

#[test]
fn an_export_and_a_fork_to_another_host_carry_the_contents_of_blobs() {
    let (from, to) = (Host::start(), Host::start());
    from.deploy("files");
    add(&from, "a", &["empty-0", LARGE, "small-10"]);
    call(&from, "b/touch", json!([]));
    forks_carry_them(&from, &to);
    call(&from, "c/put", json!(["../../escape", "out"]));
    fill_log(&from);
    let [file, directory] = ["export.jsonl", "contents"].map(|name| from.scratch().join(name));
    let (export, import) = (["export", "files", "-o", text(&file)], ["import", "files", text(&file)]);
    let with =
        |host, words: &[&str], more: &[&str]| granary(host, &[words, &["--blobs", text(&directory)], more].concat());
    says(&granary(&from, &export), 1, r#"key "a": it has 3 blobs: pass --blobs"#);
    with(&from, &export, &[]).ok();
    assert!(
        fs::read_dir(&directory)
            .unwrap()
            .all(|it| it.unwrap().file_name().len() == 64)
    );

    says(&granary(&to, &import), 1, "--blobs");
    let bare = Request::new("POST", "/v1/states/files").body(fs::read(&file).unwrap());
    to.client().send(&bare).problem(400, "bad_arguments");
    let flip = flip_in(&directory);
    says(&with(&to, &import, &["--dry-run"]), 1, "is not the contents");
    says(&with(&to, &import, &[]), 1, "do not have the listed size and hash");
    assert_eq!(read(&to, "a"), [""; 0]);
    flip.undo();
    says(&with(&to, &import, &["--dry-run"]), 0, "4 of 4 states can be loaded");
    says(&with(&to, &import, &[]), 0, "imported 1 of 4 grains; skipped 3");
    assert_eq!(call(&to, "c/text", json!(["../../escape"])), "out");
    check_log(&to);

    ["a", "b"].iter().for_each(|key| add(&to, key, &["added-3"]));
    says(&with(&to, &import, &["--overwrite"]), 0, "imported 4 of 4");
    assert_eq!(read(&to, "a"), ["empty-0", LARGE, "small-10"]);
    assert_eq!(read(&to, "b"), [""; 0]);
    let (ours, theirs) = (from.blobs(), to.blobs());
    says(
        &offline(&["blobs", "copy", text(&ours), text(&theirs)]),
        1,
        "another cluster",
    );

    let second = pieces(&ours).into_iter().find(|it| text(it).ends_with(".1"));
    fs::remove_file(second.unwrap()).unwrap();
    says(&with(&from, &export, &[]), 1, "3 grains written and 1 refused");
}

/// The first fork also deploys the type.
fn forks_carry_them(from: &Host, to: &Host) {
    let url = to.url();
    let fork = |words: &[&str]| granary(from, &[&["fork", "--to-host", &url], words].concat());
    fork(&["files/a", "fork"]).ok();
    assert_eq!(read(to, "fork"), ["empty-0", LARGE, "small-10"]);
    says(&fork(&["files/a", "fork"]), 1, "already exists");
    fork(&["files/b", "fork", "--overwrite"]).ok();
    assert_eq!(read(to, "fork"), [""; 0]);
}
