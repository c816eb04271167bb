//! Host names, origins and tokens, one request at a time.

use std::io::Write;

use super::*;

const LOCAL: &str = "127.0.0.1:7777";

fn security(config: &HttpConfig) -> Security {
    Security::open(config, LOCAL.parse().unwrap()).unwrap()
}

/// A connection that came in there.
fn at(local: &str) -> Ends {
    Ends {
        local: SocketAddr::new(local.parse().unwrap(), 7777),
        peer: "127.0.0.1:50000".parse().unwrap(),
        entrance: Entrance::Port,
    }
}

fn ask(security: &Security, headers: &[(&'static str, &str)]) -> Result<Pass, Code> {
    let mut map = HeaderMap::new();
    for (name, value) in headers {
        map.append(*name, value.parse().unwrap());
    }
    security
        .check(&Uri::from_static("/"), &map, at("127.0.0.1"), Purpose::Use)
        .map_err(|refusal| refusal.code())
}

#[test]
fn only_our_own_names_are_answered() {
    let plain = security(&HttpConfig::default());
    let named = security(&HttpConfig {
        allow_hosts: vec!["granary.example".into()],
        ..HttpConfig::default()
    });
    for host in [
        "localhost",
        "localhost:7777",
        "localhost:",
        "LOCALHOST",
        "localhost.",
        "127.0.0.1:7777",
        "[::1]:7777",
        "[::1]",
        "127.0.0.2",
        "0.0.0.0:7777",
        "[::]",
    ] {
        assert!(ask(&plain, &[("host", host)]).is_ok(), "{host}");
    }
    for host in [
        "evil.example",
        "localhost.evil.example",
        "evil-localhost",
        "10.0.0.1",
        "[2001:db8::1]",
        "granary.example",
        "1.localhost",
    ] {
        assert_eq!(ask(&plain, &[("host", host)]).unwrap_err(), Code::Forbidden, "{host}");
    }
    assert!(ask(&named, &[("host", "granary.example:80")]).is_ok());
    assert!(ask(&named, &[("host", "Granary.Example")]).is_ok());
    for wrong in [
        &[][..],
        &[("host", "")],
        &[("host", "a b")],
        &[("host", "localhost:port")],
        &[("host", "localhost:99999")],
        &[("host", "localhost@localhost")],
        &[("host", "user@localhost")],
        &[("host", "localhost"), ("host", "localhost")],
    ] {
        assert_eq!(ask(&plain, wrong).unwrap_err(), Code::BadArguments, "{wrong:?}");
    }
}

#[test]
fn a_probe_may_call_the_host_whatever_it_likes() {
    let security = security(&HttpConfig::default());
    let probe = |version, headers: &[(&'static str, &str)]| {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, value.parse().unwrap());
        }
        let uri = Uri::from_static("/healthz");
        let checked = security.check(&uri, &map, at("127.0.0.1"), Purpose::Probe(version));
        checked.map(|pass| pass.rights).map_err(|refusal| refusal.code())
    };
    let passed = Ok(Rights::Callers);
    assert_eq!(probe(Version::HTTP_10, &[]), passed);
    assert_eq!(probe(Version::HTTP_11, &[("host", "balancer.example:80")]), passed);
    assert_eq!(probe(Version::HTTP_10, &[("host", "10.9.9.9")]), passed);
    // A request that isn't valid HTTP is no probe, and neither is a page's request.
    assert_eq!(probe(Version::HTTP_11, &[]), Err(Code::BadArguments));
    let page = [("host", "localhost"), ("origin", "https://evil.example")];
    assert_eq!(probe(Version::HTTP_11, &page), Err(Code::Forbidden));
    assert_eq!(probe(Version::HTTP_10, &page[1..]), Err(Code::Forbidden));
}

#[test]
fn the_name_in_an_absolute_target_counts_too() {
    let mut headers = HeaderMap::new();
    headers.insert("host", "localhost".parse().unwrap());
    let ask = |uri: &'static str| {
        let security = security(&HttpConfig::default());
        security.check(&Uri::from_static(uri), &headers, at("127.0.0.1"), Purpose::Use)
    };
    assert!(ask("http://localhost/x").is_ok());
    assert_eq!(ask("http://evil.example/x").unwrap_err().code(), Code::Forbidden);
}

#[test]
fn the_address_that_a_connection_came_in_at_is_a_known_name() {
    let mut headers = HeaderMap::new();
    headers.insert("host", "10.0.0.5:7777".parse().unwrap());
    let ask =
        |local: &str| security(&HttpConfig::default()).check(&Uri::from_static("/"), &headers, at(local), Purpose::Use);
    assert!(ask("10.0.0.5").is_ok());
    assert!(ask("::ffff:10.0.0.5").is_ok());
    assert!(ask("10.0.0.6").is_err());
}

#[test]
fn foreign_pages_may_not_call() {
    let security = security(&HttpConfig {
        allow_origins: vec!["https://app.example".into(), "http://localhost:3000".into()],
        ..HttpConfig::default()
    });
    let from = |origin: &str| ask(&security, &[("host", "localhost:7777"), ("origin", origin)]);
    assert!(from("http://localhost:7777").unwrap().origin.is_none());
    assert!(from("https://localhost:7777").unwrap().origin.is_none());
    assert_eq!(
        from("https://app.example").unwrap().origin.unwrap(),
        "https://app.example"
    );
    assert!(from("http://localhost:3000").unwrap().origin.is_some());
    for foreign in [
        "null",
        "",
        "http://localhost",
        "http://localhost:8080",
        "http://app.example",
        "https://app.example:8443",
        "https://app.example.evil.example",
        "https://evil.example/https://app.example",
        "localhost:7777",
        "http://127.0.0.1:7777",
    ] {
        assert_eq!(from(foreign).unwrap_err(), Code::Forbidden, "{foreign}");
    }
    let two = [
        ("host", "localhost:7777"),
        ("origin", "http://localhost:7777"),
        ("origin", "https://evil.example"),
    ];
    assert_eq!(ask(&security, &two).unwrap_err(), Code::Forbidden);
}

#[test]
fn what_a_foreign_page_embeds_is_refused_and_a_link_is_not() {
    let security = security(&HttpConfig::default());
    let fetch = |site: &str, mode: &str| {
        ask(
            &security,
            &[
                ("host", "localhost"),
                ("sec-fetch-site", site),
                ("sec-fetch-mode", mode),
            ],
        )
        .map(|_| ())
    };
    assert_eq!(fetch("cross-site", "no-cors"), Err(Code::Forbidden));
    assert_eq!(fetch("same-site", "no-cors"), Err(Code::Forbidden));
    assert_eq!(fetch("cross-site", "navigate"), Ok(()));
    assert_eq!(fetch("same-origin", "cors"), Ok(()));
    assert_eq!(fetch("none", "navigate"), Ok(()));
}

#[test]
fn tokens_are_asked_for_when_there_is_a_file() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    writeln!(file, "ci 0123456789abcdef").unwrap();
    let security = security(&HttpConfig {
        token_file: Some(file.path().into()),
        ..HttpConfig::default()
    });
    let with = |value: &str| ask(&security, &[("host", "localhost"), ("authorization", value)]);
    let ci = Principal::Token("ci".into());
    assert_eq!(with("Bearer 0123456789abcdef").unwrap().by, ci);
    assert_eq!(with("bearer  0123456789abcdef").unwrap().by, ci);
    for wrong in [
        "Bearer 0123456789abcdeg",
        "Bearer",
        "Bearer ",
        "Basic 0123456789abcdef",
        "0123456789abcdef",
    ] {
        assert_eq!(with(wrong).unwrap_err(), Code::Unauthenticated, "{wrong}");
    }
    assert_eq!(
        ask(&security, &[("host", "localhost")]).unwrap_err(),
        Code::Unauthenticated
    );
    let mut headers = HeaderMap::new();
    headers.insert("host", "localhost".parse().unwrap());
    let probe = Uri::from_static("/healthz");
    for purpose in [Purpose::Probe(Version::HTTP_11), Purpose::Preflight, Purpose::Page] {
        assert!(security.check(&probe, &headers, at("127.0.0.1"), purpose).is_ok());
    }
    let owner = Ends {
        entrance: Entrance::OwnerSocket,
        ..at("127.0.0.1")
    };
    let pass = security
        .check(&Uri::from_static("/"), &headers, owner, Purpose::Use)
        .unwrap();
    assert_eq!((pass.by, pass.rights), (Principal::Owner, Rights::All));
}

#[test]
fn a_listener_for_other_machines_wants_tokens_or_an_explicit_word() {
    let open = |address: &str, insecure| {
        let config = HttpConfig {
            insecure,
            ..HttpConfig::default()
        };
        Security::open(&config, address.parse().unwrap()).map(|_| ())
    };
    for address in ["127.0.0.1:1", "[::1]:1", "127.1.2.3:1", "[::ffff:127.0.0.1]:1"] {
        assert!(open(address, false).is_ok(), "{address}");
    }
    for address in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1"] {
        let error = open(address, false).unwrap_err().to_string();
        assert!(error.contains("--token-file"), "{error}");
        assert!(open(address, true).is_ok(), "{address}");
    }
    let config = HttpConfig {
        allow_origins: vec!["app.example".into()],
        ..HttpConfig::default()
    };
    assert!(Security::open(&config, LOCAL.parse().unwrap()).is_err());
}
