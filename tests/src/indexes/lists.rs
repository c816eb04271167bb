//! Live lists, over server-sent events and a WebSocket at once.

use serde_json::{Value, json};

use super::users::SERVICE;
use super::{Members, keys};
use crate::Host;
use crate::streams::{Events, Socket};

/// Two clients of one list, on different hosts if there are several.
struct Watchers(Events, Socket);

impl Watchers {
    fn open(members: &Members<'_>, index: &str, query: &str, args: Value) -> Watchers {
        let events = Events::open(members.host(), &format!("/v1/watch/{}/{index}?{query}", members.kind));
        let bearer = format!("Bearer {SERVICE}");
        let mut socket = Socket::try_open(members.host().address(), &[("authorization", &bearer)]).unwrap();
        socket.send(&json!({"op": "ping", "id": 0}));
        assert!(
            socket.expect("ok")["features"]
                .as_array()
                .unwrap()
                .contains(&json!("find"))
        );
        socket.send(&json!({"op": "watch", "id": 1, "type": members.kind, "index": index, "args": args}));
        Watchers(events, socket)
    }

    /// The very next page of both has these keys. Returns it.
    #[track_caller]
    fn expect(&mut self, expected: &[&str]) -> Value {
        let (page, same) = (self.0.expect(""), self.1.expect("value")["value"].take());
        assert_eq!(keys(&page), expected);
        assert_eq!(page["rows"], same["rows"]);
        page
    }

    /// Skips pages, and failures while the index is built, until a page has these keys.
    fn until(&mut self, expected: &[&str]) {
        let is_it = |page: &Value| {
            assert!(page["rows"].is_array() || page["code"] == "incomplete", "{page}");
            page["rows"].is_array() && keys(page) == expected
        };
        assert!(self.0.any(|event| is_it(&event.data)));
        loop {
            let message = self.1.receive();
            if is_it(message.get("value").unwrap_or(&message["error"])) {
                return;
            }
        }
    }
}

/// A list is sent again when its first page changes, and only then. The hosts need [`super::users::Access`].
pub fn follow_their_first_page(hosts: &[Host]) {
    let members = Members::deployed(hosts, "watched");
    let args = json!({"equals": ["red"], "order": "desc", "limit": 2});
    let mut best = Watchers::open(&members, "by_team", "equals=red&order=desc&limit=2", args);
    best.expect(&[]);
    members.set("a", Some("ann"), "red", 5);
    best.expect(&["a"]);
    members.set("b", Some("bob"), "red", 7);
    best.expect(&["b", "a"]);
    members.set("c", Some("cy"), "red", 9);
    best.expect(&["c", "b"]);
    // None of these changes the page.
    members.set("d", Some("dee"), "red", 1);
    members.set("e", Some("eve"), "blue", 8);
    members.call("c", "touch", json!([])).expect(200);
    // A field that the index does not have.
    members.call("b", "rename", json!(["zed"])).expect(200);
    assert_eq!(best.expect(&["c", "b"])["rows"][1]["row"]["name"], "zed");
    // A row leaves the page by its score, by its team, and by its deletion. The next one moves up.
    members.call("c", "add", json!([-7])).expect(200);
    best.expect(&["b", "a"]);
    members.set("a", Some("ann"), "blue", 5);
    best.expect(&["b", "c"]);
    members.delete("b");
    best.expect(&["c", "d"]);

    // The second revision orders a team by name, and drops `by_tag`.
    let mut tagged = Watchers::open(&members, "by_tag", "equals=x", json!({"equals": ["x"]}));
    tagged.expect(&[]);
    members.deploy_second();
    assert_eq!(tagged.0.expect("end")["code"], "unknown_index");
    assert_eq!(tagged.1.expect("error")["error"]["code"], "unknown_index");
    best.until(&["d", "c"]);
    members.set("f", Some("flo"), "red", 0);
    best.until(&["f", "d"]);
}
