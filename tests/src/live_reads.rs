//! Live reads that follow other grains, lookups and counts, on one host or several. The guest `board` must be deployed.

use serde_json::{Value, json};

use crate::streams::{Events, redeploy};
use crate::{Host, Request, wait};

/// Sets a card through one of the hosts, which the key chooses.
pub fn set(hosts: &[&Host], key: &str, status: Option<&str>, note: i64) {
    let host = hosts[key.bytes().map(usize::from).sum::<usize>() % hosts.len()];
    host.served(&format!("board/{key}/set"), &json!([status, note]).to_string());
}

/// Watches the count of the open cards, and the notes of the first two.
pub fn watch_column(host: &Host) -> Events {
    Events::open(host, "/v1/watch/board/main/column?status=open&limit=2")
}

/// Waits until every watcher has this value.
#[track_caller]
pub fn until_column(watchers: &mut [Events], count: u32, cards: &Value) {
    let column = json!({"count": count, "cards": cards});
    for values in watchers {
        // A lookup may be incomplete for a moment after a deploy or a crash.
        let other = values.find(|it| it.data == column || !(it.name.is_empty() || it.data["code"] == "incomplete"));
        assert_eq!(other.map(|event| event.data).as_ref(), Some(&column));
    }
}

/// A page follows its count, its list and the listed grains, although their read allows cached replies.
pub fn a_page_follows_all_that_it_shows(hosts: &[&Host]) {
    let watchers = &mut Vec::from_iter(hosts.iter().map(|host| watch_column(host)));
    until_column(watchers, 0, &json!([]));
    set(hosts, "b", Some("open"), 1);
    set(hosts, "c", Some("open"), 2);
    until_column(watchers, 2, &json!([["b", 1], ["c", 2]]));
    for host in hosts {
        host.served("board/main/column", r#"["open", 2]"#);
    }
    // The row stays as it is.
    for note in 3..6 {
        set(hosts, "c", Some("open"), note);
        until_column(watchers, 2, &json!([["b", 1], ["c", note]]));
    }
    // A row after the page enters and leaves the count.
    set(hosts, "d", Some("open"), 6);
    until_column(watchers, 3, &json!([["b", 1], ["c", 5]]));
    set(hosts, "d", Some("closed"), 7);
    until_column(watchers, 2, &json!([["b", 1], ["c", 5]]));
    hosts[0].served("board/b/swap", r#"["d"]"#);
    until_column(watchers, 2, &json!([["c", 5], ["d", 1]]));
    hosts[0].client().send(&Request::new("DELETE", "/v1/grains/board/c"));
    until_column(watchers, 1, &json!([["d", 1]]));
    set(hosts, "d", None, 0);
    until_column(watchers, 0, &json!([]));
}

/// The end of a chain of calls is followed, also after it has failed or trapped.
pub fn a_failed_read_follows_its_callees(hosts: &[&Host]) {
    let path = "/v1/watch/board/main/along?path=p&path=q&path=r";
    let mut watchers = Vec::from_iter(hosts.iter().map(|host| Events::open(host, path)));
    watchers.iter_mut().for_each(|values| assert_eq!(values.expect(""), 0));
    for (bad, good) in [(-1, 1), (13, 2)] {
        set(hosts, "r", None, bad);
        let called = hosts[0]
            .client()
            .call("board/main/along", r#"[["p", "q", "r"]]"#)
            .json();
        // A watcher that begins with the failure has no earlier sources to fall back on.
        watchers.push(Events::open(hosts[0], &path.replace("main", &format!("late{good}"))));
        for values in &mut watchers {
            let failure = values.expect("failed");
            assert_eq!(
                (&failure["code"], &failure["error"]),
                (&called["code"], &called["error"])
            );
        }
        set(hosts, "r", None, good);
        watchers.iter_mut().for_each(|it| assert_eq!(it.expect(""), good));
    }
}

/// A live read ends beyond 256 grains or 8 lookups, where a call still succeeds.
pub fn a_read_beyond_the_limits_ends(hosts: &[&Host]) {
    let watch = |statuses: u32| Events::open(hosts[0], &format!("/v1/watch/board/wide/sum?statuses={statuses}"));
    assert_eq!(watch(9).expect("end")["code"], "too_large");
    set(hosts, "wide", None, 256);
    let mut values = watch(8);
    assert_eq!(values.expect(""), 0);
    set(hosts, "hidden255", Some("s7"), 10);
    values.until(&json!(11));
    set(hosts, "wide", None, 257);
    assert_eq!(values.expect("end")["code"], "too_large");
    assert_eq!(hosts[0].served("board/wide/sum", "[9]").value(), 11);
}

/// A callee's type is followed through its deploys, and so is the callee's lookup.
pub fn a_callees_type_is_followed(host: &Host) {
    let path = "/v1/watch/board/main/ask?kind=member&method=team_size&args=%5B%22red%22%5D";
    let mut values = Events::open(host, path);
    assert_eq!(values.expect(""), Value::Null);
    host.deploy("member");
    values.until(&json!("0"));

    for (count, key) in (1..).zip(["m", "n"]) {
        host.served(&format!("member/{key}/set"), r#"[null, "red", 1, [], ""]"#);
        values.until(&json!(count.to_string()));
    }

    redeploy(&mut host.client(), "member");
    host.served("member/o/set", r#"[null, "red", 1, [], ""]"#);
    values.until(&json!("3"));
    drop(values);
    wait::until_equal("closed streams end", Some(0.0), || host.metric("granary_watches"));
}
