//! Blobs and logs.

use serde_json::{Value, json};

use crate::world::World;

scenarios! {
    on_hosts: [puts_commit_with_their_method, ranges_survive_a_crash, log_spans_segments],
    virtual_only: [quota_counts_segments_and_reservations, deleting_a_grain_deletes_its_blobs],
}

/// Half of the default quota.
const HALF: u64 = 5 << 30;

fn puts_commit_with_their_method(world: &mut dyn World) {
    world.deploy("files");
    let texts = |world: &dyn World| ["a", "b"].map(|key| world.call(&format!("files/{key}/text"), json!(["note"])));
    world.fail("files/a/put_then_fail", json!(["note", "lost"]), (422, "guest_error"));
    assert_eq!(texts(world), [Value::Null, Value::Null]);
    world.call("files/a/put_in_both", json!(["b", "note", "first", false]));
    let second = json!(["b", "note", "second", true]);
    world.fail("files/a/put_in_both", second, (422, "guest_error"));
    assert_eq!(texts(world), ["first", "first"]);
    world.crash();
    assert_eq!(texts(world), ["first", "first"]);
    let removed = [(); 2].map(|()| world.call("files/a/remove", json!(["note"])));
    assert_eq!(removed, [true, false]);
    assert_eq!(texts(world), [Value::Null, json!("first")]);
}

fn ranges_survive_a_crash(world: &mut dyn World) {
    const SIZE: u64 = 200_000;
    world.deploy("files");
    world.fail(
        "files/a/put_pattern",
        json!(["x", (4 << 20) + 1, 0]),
        (413, "too_large"),
    );
    world.fail("files/a/put", json!([".log/x", ""]), (400, "bad_arguments"));
    let info = world.call("files/a/put_pattern", json!(["data", SIZE, 7]));
    assert_eq!(
        (&info["size"], &info["type"]),
        (&json!(SIZE), &json!("application/octet-stream"))
    );
    for _ in 0..2 {
        // The second crosses a boundary of the store's blocks.
        for (offset, length) in [(0, 3), (65_530, 12), (SIZE - 2, 10), (SIZE + 1, 10), (5, 0)] {
            let expected = Vec::from_iter((offset..SIZE.min(offset + length)).map(|index| (index * 31 + 7) % 251));
            let range = world.call("files/a/range", json!(["data", offset, length]));
            assert_eq!(range, json!(expected));
        }
        assert_eq!(world.call("files/a/list", json!([""])), json!([info]));
        world.crash();
    }
}

pub(crate) fn log_spans_segments(world: &mut dyn World) {
    world.deploy("files");
    let expected = |from: u64, to| Value::from_iter((from..to).map(|number| format!("{number:.<1000}")));
    assert_eq!(world.call("files/a/push_many", json!([300, 1000])), 300);
    world.crash();
    assert_eq!(world.call("files/a/push_many", json!([100, 1000])), 400);
    assert_eq!(world.call("files/a/entries", json!([0, 1000])), expected(0, 400));
    assert_eq!(world.call("files/a/list", json!([""])), json!([]));
    world.call("files/a/drop_before", json!([100]));
    world.crash();
    assert_eq!(world.call("files/a/entries", json!([0, 140])), expected(100, 140));
    world.call("files/a/clear", json!([]));
    assert_eq!(world.call("files/a/push_many", json!([200, 1000])), 200);
    assert_eq!(world.call("files/a/entries", json!([0, 1000])), expected(0, 200));
}

fn quota_counts_segments_and_reservations(world: &mut dyn World) {
    world.deploy("files");
    world.call("files/a/push_many", json!([200, 1000]));
    world.call("files/a/upload_url", json!(["first", HALF]));
    world.crash();
    world.fail("files/a/upload_url", json!(["second", HALF]), (413, "blob_quota"));
    // This has to free every byte.
    world.call("files/a/replace_log", json!([]));
    world.call("files/a/upload_url", json!(["second", HALF]));
    world.fail("files/a/put", json!(["note", "x"]), (413, "blob_quota"));
    world.fail("files/a/push_many", json!([200, 1000]), (413, "blob_quota"));
    assert_eq!(world.read("files/a/len"), 0);
    world.call("files/b/put", json!(["note", "x"]));
}

fn deleting_a_grain_deletes_its_blobs(world: &mut dyn World) {
    world.deploy("files");
    world.call("files/a/put", json!(["note", "old"]));
    world.call("files/a/push_many", json!([200, 1000]));
    world.call("files/a/upload_url", json!(["first", HALF]));
    world.delete("files/a");
    world.crash();
    assert_eq!(world.call("files/a/text", json!(["note"])), Value::Null);
    for name in ["first", "second"] {
        world.call("files/a/upload_url", json!([name, HALF]));
    }
}
