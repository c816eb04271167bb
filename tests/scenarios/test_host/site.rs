//! Handlers and front doors.

use granary_sdk::access::User;
use granary_sdk::handlers::Request;
use granary_sdk::testing::Host;
use web_types::site::{Door, Site};

fn post(path: &str) -> Request<&'static str> {
    Request::post(path).body("a\r\nb").expect("the path is valid")
}

#[test]
fn the_test_host_treats_requests_as_a_real_one_does() {
    let host = Host::new().with::<Site>().with::<Door>();
    let through_door = |path| host.request::<Door>("any", "route", post(path));
    let stored = through_door("/store?ann").unwrap();
    assert_eq!((stored.status().as_u16(), &stored.body()[..]), (201, &b"a\r\nb"[..]));
    assert_eq!(
        Vec::from_iter(stored.headers().get_all("set-cookie")),
        ["door=1", "a=1", "b=2"]
    );
    assert_eq!(through_door("/slow?ann").unwrap().body(), b"a\r\nb");
    let shown = through_door("/show").unwrap().into_body();
    assert!(String::from_utf8(shown).unwrap().contains(r#"{"kind":"anonymous"}"#));
    for (path, code) in [
        ("/own", "unauthenticated"),
        ("/again", "chain_too_deep"),
        ("/writes", "trap"),
    ] {
        assert_eq!(through_door(path).unwrap_err().code(), code, "{path}");
    }
    for query in ["status", "header", "forward", "large"] {
        let refused = host.request::<Site>("ann", "store", post(&format!("/?{query}")));
        assert_eq!(refused.unwrap_err().code(), "trap", "{query}");
    }
    assert_eq!(host.grain::<Site>("ann").writes(), Ok(2));
    let as_user = |name| host.request_as::<Door>(User::new(name), "any", "route", post("/own?ann"));
    assert_eq!(as_user("ann").unwrap().body(), b"ann");
    assert_eq!(as_user("bob").unwrap_err().code(), "forbidden");
}
