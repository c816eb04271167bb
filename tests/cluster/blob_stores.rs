//! A cluster's blob store: who may use it, and what its sweep leaves in it.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use granary_tests::cli::granary;
use granary_tests::cluster::prepared_member;
use granary_tests::{Cluster, Host, built, port, postgres, wait};

/// The paths of all objects below a directory, in order.
fn objects(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten();
    let below = |path: PathBuf| if path.is_dir() { objects(&path) } else { vec![path] };
    let mut all = Vec::from_iter(paths.flat_map(|entry| below(entry.path())));
    all.sort();
    all
}

/// Copies a piece of a type `unknown` into a store, and returns its path there.
fn add_foreign_piece(store: &Path) -> PathBuf {
    let other = Host::start();
    let module = built::module_bytes("files");
    other.client().deploy("unknown", &module).expect(201);
    put(&other, "unknown/a", "kept");
    let piece = objects(&other.blobs().join("unknown")).remove(0);
    let copy = store.join(piece.strip_prefix(other.blobs()).unwrap());
    fs::create_dir_all(copy.parent().unwrap()).unwrap();
    fs::copy(piece, &copy).unwrap();
    copy
}

fn put(host: &Host, grain: &str, name: &str) {
    host.served(&format!("{grain}/put"), &format!(r#"["{name}", "text"]"#));
    wait::until("the store has the blob", || {
        let page = host.client().fetch(&format!("/v1/blobs/{grain}"));
        (page.status == 200 && page.json()["usage"]["unwritten_bytes"] == 0).then_some(())
    });
}

fn without_store() -> Host {
    let mut host = prepared_member(port::own(), &[]).without_shared_blobs();
    host.start_again();
    host
}

/// The first thing that a new host logs about its cluster. One that is not admitted keeps trying.
fn try_joining(token: &str) -> String {
    let (data, listen) = (tempfile::tempdir().unwrap(), port::own().to_string());
    let mut up = Command::new(built::granary());
    up.args(["up", "--listen", "127.0.0.1:0", "--cluster-listen", &listen]);
    up.args(["--join", token, "--data"]).arg(data.path());
    up.env_clear().stdout(Stdio::null()).stderr(Stdio::piped());
    let mut host = up.spawn().unwrap();
    let mut log = BufReader::new(host.stderr.take().unwrap()).lines();
    let said = log.find_map(|line| line.ok().filter(|line| line.contains("granary_cluster::")));
    host.kill().and_then(|()| host.wait()).unwrap();
    said.unwrap_or_default()
}

#[test]
fn the_sweep_leaves_nothing_of_a_deleted_blob_grain_or_type() {
    let mut cluster = Cluster::start_with(2, &["--blobs-retention", "1s"]);
    cluster.deploy("files");
    let (host, store) = (&cluster.hosts[1], cluster.hosts[0].blobs());
    host.client().deploy("gone", &built::module_bytes("files")).expect(201);
    put(host, "files/a", "kept");
    let mut expected = objects(&store.join("files"));
    // A type that no host knows may be that of a newer deploy, so its pieces stay.
    expected.push(add_foreign_piece(&store));
    for grain in ["files/a", "files/b", "gone/a", "gone/b", "gone/c"] {
        put(host, grain, "deleted");
    }
    granary(host, &["blobs", "rm", "files/a", "deleted"]).ok();
    granary(host, &["rm", "files/b"]).ok();
    granary(host, &["rm", "--type", "gone", "--yes"]).ok();

    expected.extend(["control.json", "granary-blobs.json", "report.json"].map(|name| store.join(name)));
    let subjects = match postgres::is_selected() {
        true => vec!["database".to_owned()],
        false => vec![cluster.id(0), cluster.id(1)],
    };
    expected.extend(subjects.iter().map(|it| store.join(format!("fingerprint-{it}.json"))));
    expected.sort();
    wait::until_equal("only what is used is left", expected, || objects(&store));
    assert_eq!(host.served("files/a/text", r#"["kept"]"#).value(), "text");
    let data = host.data();
    let swept = granary(host, &["blobs", "sweep", "--data", data.to_str().unwrap()]);
    let said = &swept.expect(1).stderr;
    assert!(
        said.contains("could not be swept: 1\n") && said.contains("`unknown/"),
        "{said}"
    );

    let other = tempfile::tempdir().unwrap();
    let at = cluster.join_with(&["--blobs", other.path().to_str().unwrap()]);
    let host = &cluster.hosts[at];
    host.until_metric("granary_blob_store_failing", 1.0);
    let status = granary(host, &["blobs", "status"]);
    let said = &status.expect(1).stdout;
    assert!(said.contains("is not this cluster's blob store"), "{said}");
    assert_eq!(objects(other.path()), [] as [PathBuf; 0]);
}

#[test]
fn slow_a_cluster_never_keeps_blobs_in_a_data_directory() {
    let alone = Cluster::of(without_store);
    alone.hosts[0].deploy("files");
    put(&alone.hosts[0], "files/a", "kept");
    let said = try_joining(&alone.token());
    assert!(said.contains("granary blobs copy"), "{said}");
    assert_eq!(alone.hosts[0].served("files/a/text", r#"["kept"]"#).value(), "text");

    let mut cluster = Cluster::of(without_store);
    cluster.admit(prepared_member(port::own(), &[]).without_shared_blobs());
    cluster.settle();
    let refusal = cluster.hosts[0].client().deploy("files", &built::module_bytes("files"));
    assert!(refusal.text().contains("--blobs"), "{}", refusal.text());
    assert_eq!(refusal.json()["code"], "bad_module");
}
