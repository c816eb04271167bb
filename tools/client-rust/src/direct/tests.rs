//! Direct calls against mock hosts.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use super::*;
use crate::tests::run;
use crate::{AnyError, Committed, Error};

/// A host or a load balancer. It closes each connection after one response.
#[derive(Clone)]
struct Mock {
    url: String,
    state: Arc<Mutex<Script>>,
}

#[derive(Default)]
struct Script {
    /// The head of each request.
    requests: Vec<String>,
    /// The host that it forwards calls to.
    grain_host: Option<&'static str>,
    /// Its responses to the lookups of addresses.
    published: HashMap<&'static str, (u16, String)>,
    /// Replaces the response to a call. The status 0 closes the connection, and 1 leaves it open.
    failure: Option<(u16, &'static str)>,
    /// Closes the listener at the next connection.
    is_stopping: bool,
}

impl Mock {
    fn new(id: &'static str) -> (Self, std::thread::JoinHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::<Mutex<Script>>::default();
        let script = Arc::clone(&state);
        let server = std::thread::spawn(move || {
            let mut silent = Vec::new();
            for socket in listener.incoming().flatten() {
                if lock(&script).is_stopping {
                    return;
                }
                silent.extend(respond(id, &script, socket));
            }
        });
        (Self { url, state }, server)
    }

    fn script(&self) -> MutexGuard<'_, Script> {
        lock(&self.state)
    }

    fn forward_to(&self, id: &'static str, url: &str) {
        self.script().grain_host = Some(id);
        self.publish(id, url);
    }

    fn publish(&self, id: &'static str, url: &str) {
        let body = format!(r#"{{"url": "{url}"}}"#);
        self.script().published.insert(id, (200, body));
    }

    fn requests(&self, part: &str) -> Vec<String> {
        let all = self.script().requests.clone();
        all.into_iter().filter(|head| head.contains(part)).collect()
    }

    fn last_key(&self) -> String {
        let head = self.requests("POST").pop().unwrap();
        let key = head.lines().find_map(|line| line.strip_prefix("idempotency-key: "));
        key.unwrap().to_owned()
    }
}

/// A call returns the ID of the mock. Returns a socket that is to stay open.
fn respond(id: &str, script: &Mutex<Script>, socket: TcpStream) -> Option<TcpStream> {
    let (mut reader, mut head) = (BufReader::new(&socket), String::new());
    while reader.read_line(&mut head).ok()? > 2 {}
    let path = head.split(' ').nth(1)?.to_owned();
    if head.starts_with("POST") {
        reader.read_exact(&mut [0; b"{}".len()]).ok()?;
    }
    let mut script = lock(script);
    script.requests.push(head);
    let mut headers = "granary-request-id: 1\r\nconnection: close\r\n".to_owned();
    let (status, body) = if path == "/healthz" {
        headers += &format!("granary-host: {id}\r\n");
        (200, String::new())
    } else if let Some(rest) = path.strip_prefix("/v1/cluster/hosts/") {
        script.published[rest.strip_suffix("/url").unwrap()].clone()
    } else if let Some((status, body)) = script.failure {
        (status, body.to_owned())
    } else {
        headers.extend(script.grain_host.map(|host| format!("granary-grain-host: {host}\r\n")));
        (200, format!("\"{id}\""))
    };
    if status > 1 {
        let length = body.len();
        let response = format!("HTTP/1.1 {status} \r\n{headers}content-length: {length}\r\n\r\n{body}");
        (&socket).write_all(response.as_bytes()).ok()?;
    }
    (status == 1).then_some(socket)
}

fn request(client: &Client) -> crate::Request<String, AnyError, crate::kind::Any> {
    client.call("room", "lobby", "say", &())
}

/// Returns who has answered, once the lookup that the reply may have started has ended.
async fn call(client: &Client) -> String {
    let answer = request(client).await.unwrap();
    while Arc::strong_count(&client.0) > 1 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    answer
}

fn client_of(front: &Mock) -> Client {
    Client::builder([&front.url]).token("secret").build().unwrap()
}

/// A load balancer that forwards to the host `b`, and that host.
fn cluster() -> (Mock, Mock) {
    let (front, b) = (Mock::new("front").0, Mock::new("b").0);
    front.forward_to("b", &b.url);
    (front, b)
}

fn pass_a_minute(client: &Client) {
    for host in lock(&client.0.direct.as_ref().unwrap().state).hosts.values_mut() {
        (host.expires, host.next_lookup) = (Instant::now(), Instant::now());
    }
}

#[test]
fn an_address_is_used_only_while_the_configured_url_confirms_it() {
    let (front, _b) = cluster();
    let client = client_of(&front);
    run(async {
        assert_eq!([call(&client).await, call(&client).await], ["front", "b"]);
        pass_a_minute(&client);
        assert_eq!([call(&client).await, call(&client).await], ["front", "b"]);
        // Another cluster now stands behind the URL.
        front.script().published.insert("b", (404, "{}".to_owned()));
        pass_a_minute(&client);
        assert_eq!([call(&client).await, call(&client).await], ["front", "front"]);
    });
}

#[test]
fn calls_follow_their_grains_host_and_other_requests_do_not() {
    let ((front, b), c) = (cluster(), Mock::new("c").0);
    front.publish("c", &c.url);
    let client = client_of(&front);
    run(async {
        assert_eq!([call(&client).await, call(&client).await], ["front", "b"]);
        assert!(!b.requests("/healthz")[0].contains("secret") && b.requests("POST")[0].contains("secret"));
        b.script().grain_host = Some("c");
        assert_eq!([call(&client).await, call(&client).await], ["b", "c"]);
        request(&client).send().await.unwrap();
        assert_eq!(front.requests("/v1/send/").len(), 1);
        let other: Result<String, Error<AnyError>> = client.call("room", "other", "say", &()).await;
        assert_eq!(other.unwrap(), "front");
    });
}

#[test]
fn a_host_without_an_address_is_asked_for_again_only_after_a_minute() {
    for (status, body) in [(200, r#"{"url": null}"#), (403, "{}"), (404, ""), (503, ""), (200, "<")] {
        let (front, b) = cluster();
        front.script().published.insert("b", (status, body.to_owned()));
        let client = client_of(&front);
        run(async {
            assert_eq!([call(&client).await, call(&client).await], ["front", "front"]);
            assert_eq!(front.requests("/url").len(), 1);
            front.publish("b", &b.url);
            pass_a_minute(&client);
            assert_eq!([call(&client).await, call(&client).await], ["front", "b"]);
        });
    }
}

#[test]
fn an_address_of_another_host_never_gets_the_token() {
    let (front, other) = (Mock::new("front").0, Mock::new("other").0);
    front.forward_to("b", &other.url);
    let client = client_of(&front);
    run(async { assert_eq!([call(&client).await, call(&client).await], ["front", "front"]) });
    assert_eq!((other.requests("").len(), other.requests("secret").len()), (1, 0));
}

#[test]
fn a_host_that_takes_over_an_address_refuses_its_calls() {
    let (front, b) = cluster();
    let client = client_of(&front);
    run(async {
        call(&client).await;
        b.script().failure = Some((421, r#"{"code": "wrong_host", "committed": "unknown"}"#));
        assert_eq!(request(&client).without_retries().await.unwrap(), "front");
        assert_eq!(call(&client).await, "front");
    });
    assert_eq!(b.requests("granary-expected-host: b\r\n").len(), 1);
    assert_eq!(front.requests("granary-expected-host").len(), 0);
}

#[test]
fn https_is_never_downgraded() {
    let (front, b) = cluster();
    // The second URL is never used, because the first does not fail.
    let urls = [front.url.clone(), front.url.replace("http:", "https:")];
    let client = Client::builder(urls).build().unwrap();
    run(async { assert_eq!([call(&client).await, call(&client).await], ["front", "front"]) });
    assert_eq!((front.requests("/url").len(), b.requests("").len()), (1, 0));
}

#[test]
fn a_call_that_fails_at_its_host_goes_to_the_configured_url_under_the_same_key() {
    let moved = r#"{"code": "moved", "retryable": true, "committed": "no"}"#;
    let refused = r#"{"code": "unauthenticated"}"#;
    for (failure, next) in [((0, ""), "front"), ((401, refused), "front"), ((503, moved), "b")] {
        let (front, b) = cluster();
        let client = client_of(&front);
        run(async {
            call(&client).await;
            b.script().failure = Some(failure);
            assert_eq!(call(&client).await, "front");
            assert_eq!(front.last_key(), b.last_key());
            b.script().failure = None;
            assert_eq!(call(&client).await, next);
            assert_eq!(front.requests("/url").len(), 1);
        });
    }
}

#[test]
fn a_later_refusal_does_not_hide_that_the_direct_attempt_may_have_committed() {
    let (front, b) = cluster();
    let client = client_of(&front);
    run(async {
        call(&client).await;
        b.script().failure = Some((0, ""));
        front.script().failure = Some((403, r#"{"code": "forbidden", "committed": "no"}"#));
        let error = request(&client).await.unwrap_err();
        assert_eq!((error.code(), error.committed()), ("forbidden", Committed::Unknown));
    });
}

#[test]
fn a_call_without_retries_falls_back_only_if_it_was_not_sent() {
    let (front, (b, server)) = (Mock::new("front").0, Mock::new("b"));
    front.forward_to("b", &b.url);
    let [first, second] = [client_of(&front), client_of(&front)];
    run(async {
        call(&first).await;
        call(&second).await;
        b.script().failure = Some((0, ""));
        let error = request(&first).without_retries().await.unwrap_err();
        assert_eq!(
            (error.committed(), front.requests("POST").len()),
            (Committed::Unknown, 2)
        );
        b.script().is_stopping = true;
        TcpStream::connect(b.url.strip_prefix("http://").unwrap()).unwrap();
        server.join().unwrap();
        assert_eq!(request(&second).without_retries().await.unwrap(), "front");
    });
}

#[test]
fn a_caller_that_keeps_giving_up_on_a_silent_host_gets_the_configured_url() {
    let (front, b) = cluster();
    let client = client_of(&front);
    run(async {
        call(&client).await;
        b.script().failure = Some((1, ""));
        for _ in 0..60 {
            let call = request(&client).attempt_timeout(Duration::from_millis(1));
            if let Ok(answer) = tokio::time::timeout(Duration::from_millis(500), call).await {
                return assert_eq!(answer.unwrap(), "front");
            }
        }
        panic!("the client has stayed with the silent host");
    });
}

#[test]
fn direct_calls_can_be_switched_off() {
    let (front, _b) = cluster();
    let client = Client::builder([&front.url]).direct(false).build().unwrap();
    run(async { assert_eq!([call(&client).await, call(&client).await], ["front", "front"]) });
    assert_eq!(front.requests("").len(), 2);
}

#[test]
fn routes_and_hosts_are_bounded() {
    let (mut state, now) = (State::default(), Instant::now());
    for n in 0..=2 * MAX_ROUTES {
        state.remember(n.to_string(), "b".into());
    }
    assert_eq!(state.routes.len() + state.older_routes.len(), MAX_ROUTES + 1);
    let begun = (0..2 * MAX_HOSTS).filter(|n| state.begin_lookup(&n.to_string().into(), now));
    assert_eq!(begun.count(), MAX_HOSTS);
    assert!(state.begin_lookup(&"new".into(), now + LOOKUP_INTERVAL));
}
