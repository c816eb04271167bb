//! Kills during puts, uploads and deletions lose no file, now or at any point of the archive, and leave no piece for good.

use std::sync::Mutex;
use std::thread;

use granary_tests::bucket::{self, Bucket};
use granary_tests::files::{self, Files, Known};
use granary_tests::seed::Random;
use granary_tests::{Client, Host, Request, cli, past, soak, tool, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

const KEYS: [&str; 2] = ["a", "b"];

/// Changes files until the host is gone.
fn work(mut client: Client, key: &str, mut random: Random, known: &Mutex<Files>) -> Option<()> {
    let note = |name: &str, it| known.lock().unwrap().insert((key.to_owned(), name.to_owned()), it);
    let mut own = Vec::new();
    loop {
        let name = files::new_name(&mut random, 6);
        let is_upload = files::needs_upload(&name) || random.below(2) == 0;
        note(&name, Known::Unknown);
        let mut reply = client.try_send(&files::first_request(key, &name, is_upload)).ok()?;
        if is_upload {
            reply = client.try_send(&files::upload(&reply, &name)).ok()?;
        }
        reply.expect(200);
        note(&name, Known::Present);
        own.push(name);
        if own.len() > 1 {
            let name = own.swap_remove(random.below(2) as usize);
            note(&name, Known::Unknown);
            client.try_send(&files::removal(key, &name)).ok()?.expect(200);
            note(&name, Known::Absent);
        }
    }
}

/// Reads the end of every file in every state that the archive has of a grain. Returns how many it has read.
fn read_every_point(client: &mut Client, key: &str) -> usize {
    let history = client.fetch(&format!("/v1/history/files/{key}?limit=1000")).value();
    assert!(history["next"].is_null());
    let mut count = 0;
    for commit in history["commits"].as_array().unwrap() {
        let mut read = |method: &str, args: Value| {
            let path = format!(
                "/v1/history/files/{key}/{method}?position={}",
                commit["position"].as_str().unwrap()
            );
            client.send(&Request::new("POST", path).body(args.to_string())).value()
        };
        for file in read("list", json!([""])).as_array().unwrap() {
            let contents = files::contents(file["name"].as_str().unwrap()).into_bytes();
            let offset = contents.len().saturating_sub(20);
            assert_eq!(
                read("range", json!([file["name"], offset, 20])),
                json!(contents[offset..])
            );
            count += 1;
        }
    }
    count
}

fn survives_kills(mut host: Host) {
    let (archive, known, mut random) = (TempDir::new().unwrap(), Mutex::new(Files::new()), Random::new(1));
    host.add_flags(&["--archive", bucket::text(archive.path()), "--archive-interval", "100ms"]);
    host.start_again();
    host.deploy("files");
    for _ in 0..soak::or(3, 12) {
        let enough = known.lock().unwrap().len() + 6 + random.below(3) as usize;
        thread::scope(|scope| {
            for key in KEYS {
                let (client, random, known) = (host.client(), random.fork(), &known);
                scope.spawn(move || work(client, key, random, known));
            }
            wait::until("files are being changed", || {
                (known.lock().unwrap().len() >= enough).then_some(())
            });
            host.kill();
        });
        host.start_again();
        past::archived(&host, "files");
    }
    // Deleted files stay for the points that have them.
    cli::granary(&host, &["blobs", "sweep"]).ok();
    for key in KEYS {
        let names = files::read_all(&mut host.client(), key).unwrap();
        assert_eq!(files::contradictions(&known.lock().unwrap(), key, &names), [""; 0]);
        assert!(read_every_point(&mut host.client(), key) > 0);
        let deletion = Request::new("DELETE", format!("/v1/grains/files/{key}"));
        host.client().send(&deletion).expect(204);
    }

    host.kill();
    host.set_flag("--archive", "");
    host.add_flags(&["--blobs-retention", "1s"]);
    host.start_again();
    let last_sweep = || host.client().fetch("/v1/cluster/blobs").value()["last_sweep"].take();
    wait::within(
        std::time::Duration::from_secs(90),
        "the retention time has passed",
        || (last_sweep()["deleted_pieces"].as_u64() > Some(0)).then_some(()),
    );
    let report = last_sweep();
    assert_eq!(
        [&report["blobs"], &report["unused_pieces"], &report["skipped_grains"]],
        [0; 3],
        "{report}"
    );
}

#[test]
fn files_in_a_directory_survive_kills_and_go_with_their_grains() {
    let store = TempDir::new().unwrap();
    survives_kills(Host::prepared(&["--blobs", bucket::text(store.path())]));
    let directories = std::fs::read_dir(store.path().join("files")).unwrap().flatten();
    let names = directories.flat_map(|it| std::fs::read_dir(it.path()).into_iter().flatten().flatten());
    // The temporary file of an interrupted write goes once it is a minute old.
    let pieces = Vec::from_iter(
        names
            .map(|it| it.path())
            .filter(|it| !it.to_string_lossy().contains('#')),
    );
    assert!(pieces.is_empty(), "{pieces:?}");
}

#[test]
fn slow_files_in_a_bucket_survive_kills_and_go_with_their_grains() {
    if !tool::is_there("slow_files_in_a_bucket_survive_kills", "garage") {
        return;
    }
    let (bucket, mut host) = (Bucket::garage(), Host::prepared(&[]));
    files::use_bucket(&mut host, &bucket);
    survives_kills(host);
}
