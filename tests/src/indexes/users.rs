//! What end users may look up and watch.

use serde_json::{Value, json};

use super::{Members, keys, profile};
use crate::keys::{Keys, user_flags};
use crate::streams::{Events, Socket};
use crate::{Client, Host, Request};

/// The token of a service with every right.
pub(super) const SERVICE: &str = "0123456789abcdef";

/// The files that make hosts accept users and a service.
#[derive(Debug)]
pub struct Access {
    keys: Keys,
    public_key: String,
    tokens: String,
}

impl Access {
    /// Generates the issuer's key.
    pub fn generate() -> Access {
        let keys = Keys::generate();
        let (public_key, tokens) = (keys.path("public.pem"), keys.path("tokens"));
        std::fs::write(&tokens, format!("backend {SERVICE}")).unwrap();
        Access {
            keys,
            public_key,
            tokens,
        }
    }

    /// The hosts' flags.
    pub fn flags(&self) -> Vec<&str> {
        let users = user_flags("--users-public-key", &self.public_key);
        [&users[..], &["--token-file", &self.tokens]].concat()
    }

    /// The header of a user with these claims.
    pub fn bearer(&self, claims: Value) -> String {
        format!("Bearer {}", self.keys.token(claims))
    }
}

/// A user gets the named fields of the rows that a claim matches, and learns nothing else.
pub fn see_only_what_the_rule_names(hosts: &[Host], access: &Access) {
    let members = Members::deployed(hosts, "guarded");
    members.set("a", Some("ann"), "red", 1);
    members.set("b", Some("bob"), "reds", 2);
    let send = |bearer: &str, request: Request<'_>| {
        Client::new(members.host().address()).send(&request.header("authorization", bearer))
    };
    let [red, both, blue, none, null] = [
        json!({"sub": "u", "team": "red"}),
        json!({"sub": "v", "team": ["reds", "red"]}),
        json!({"sub": "w", "team": "blue"}),
        json!({"sub": "red"}),
        json!({"sub": "x", "team": null}),
    ]
    .map(|claims| access.bearer(claims));
    let own = || members.lookup("by_team", &json!({"equals": ["red"]}));
    for bearer in [&red, &both] {
        let rows = send(bearer, own()).value()["rows"].take();
        assert_eq!(rows, json!([{"key": "a", "row": {"name": "ann", "score": 1}}]));
    }
    for bearer in [&blue, &none, &null] {
        send(bearer, own()).problem(403, "forbidden");
    }
    send(&null, members.lookup("by_team", &json!({"equals": [null]}))).problem(403, "forbidden");
    Client::new(members.host().address())
        .send(&own())
        .problem(401, "unauthenticated");
    for path in [
        "find/guarded/by_team",
        "find/guarded/by_team?prefix=red",
        "find/guarded/by_team?gte=red&lte=red",
        "find/guarded/by_team?equals=reds",
        "find/guarded/by_name?equals=ann",
        "find/guarded/absent?equals=red",
        "find/absent/by_team?equals=red",
        "watch/guarded/by_team?equals=reds",
        "watch/guarded/by_name?equals=ann",
        "indexes/guarded",
        "changes/guarded",
    ] {
        println!("{path}");
        send(&red, Request::new("GET", format!("/v1/{path}"))).problem(403, "forbidden");
    }
    let choose = || Request::new("POST", "/v1/grains/guarded/b/choose_name").body(r#"["ann"]"#);
    members.set("holder-key", Some("cy"), "green", 0);
    let told = send(&format!("Bearer {SERVICE}"), choose()).problem(409, "duplicate");
    assert_eq!(told["error"], json!({"index": "by_name", "holder": "a"}));
    let untold = send(&red, choose().body(r#"["cy"]"#)).problem(409, "duplicate");
    assert_eq!(untold["error"], json!({"index": "by_name"}));
    assert!(!untold.to_string().contains("holder-key"), "{untold}");
    watch(&members, &red);
    hidden_fields_do_not_shorten_a_page(&members, &blue);
}

fn hidden_fields_do_not_shorten_a_page(members: &Members<'_>, blue: &str) {
    let large = json!([null, "blue", 1, [], "n".repeat(16_000)]);
    (0..70).for_each(|number| _ = members.try_set(&format!("large-{number}"), &large).expect(200));
    let lookup = members.lookup("by_team", &json!({"equals": ["blue"]}));
    assert!(keys(&members.send(&lookup).value()).len() < 70);
    let page = Client::new(members.host().address()).send(&lookup.header("authorization", blue));
    assert_eq!(keys(&page.value()).len(), 70);
}

fn watch(members: &Members<'_>, red: &str) {
    // A service has the same list on the same host, and the two must not share pages.
    let (host, path) = (members.host(), "/v1/watch/guarded/by_team?equals=red");
    let mut whole = Events::open(host, path);
    let request = Request::new("GET", path).header("authorization", red);
    let mut events = Events::try_open(Client::new(host.address()), &request).unwrap();
    let mut socket = Socket::try_open(host.address(), &[("authorization", red)]).unwrap();
    let watch = |id: u64, team: &str| json!({"op": "watch", "id": id, "type": "guarded", "index": "by_team", "args": {"equals": [team]}});
    socket.send(&watch(1, "reds"));
    assert_eq!(socket.expect("error")["error"]["code"], "forbidden");
    socket.send(&watch(2, "red"));
    let mut profile = profile(Some("ann"), "red", 1);
    for score in 1..=2 {
        let rows = json!([{"key": "a", "row": {"name": "ann", "score": score}}]);
        assert_eq!(events.expect("")["rows"], rows);
        assert_eq!(socket.expect("value")["value"]["rows"], rows);
        assert_eq!(whole.expect("")["rows"][0]["row"], profile);
        // Users get no page for a change that they cannot see.
        profile["note"] = json!(format!("secret {score}"));
        members.try_set("a", &profile).expect(200);
        assert_eq!(whole.expect("")["rows"][0]["row"], profile);
        profile["score"] = json!(score + 1);
        members.try_set("a", &profile).expect(200);
    }
}
