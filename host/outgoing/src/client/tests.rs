//! The client against servers that each test starts on loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Mutex;

use bytes::Bytes;
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;

use super::*;
use crate::limits::tests::owner;
use crate::request::BODY_LIMIT;

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
/// Closes the connection without a response.
const HANG_UP: &str = "";
/// Keeps the connection open without a response.
const SILENCE: &str = "silence";
/// After a response with this header, the server closes the socket without TLS's `close_notify`.
const CLOSE: &str = "connection: close\r\n";
const SECRET: &str = "sk_test_0123456789";

/// Answers the n-th request with the n-th response, and repeats the last one.
struct Server {
    port: u16,
    /// The number of the connection and the text of each request.
    seen: Arc<Mutex<Vec<(usize, String)>>>,
}

impl Server {
    fn start(responses: &[&str]) -> Server {
        Server::with_tls(None, responses)
    }

    fn with_tls(tls: Option<Arc<rustls::ServerConfig>>, responses: &[&str]) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Server {
            port: listener.local_addr().unwrap().port(),
            seen: Arc::default(),
        };
        let responses: Vec<String> = responses.iter().map(|text| (*text).to_owned()).collect();
        let seen = server.seen.clone();
        std::thread::spawn(move || {
            for (number, stream) in listener.incoming().map(Result::unwrap).enumerate() {
                let (tls, seen, responses) = (tls.clone(), seen.clone(), responses.clone());
                let respond = move |request| {
                    let mut seen = seen.lock().unwrap();
                    seen.push((number, request));
                    responses[seen.len().min(responses.len()) - 1].clone()
                };
                std::thread::spawn(
                    move || match tls.map(|tls| rustls::ServerConnection::new(tls).unwrap()) {
                        Some(tls) => serve(rustls::StreamOwned::new(tls, stream), respond),
                        None => serve(stream, respond),
                    },
                );
            }
        });
        server
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}/", self.port)
    }

    fn seen(&self) -> Vec<(usize, String)> {
        self.seen.lock().unwrap().clone()
    }
}

fn serve(stream: impl Read + Write, respond: impl Fn(String) -> String) -> Option<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            stream.read_line(&mut request).ok().filter(|len| *len > 0)?;
        }
        let len = request
            .lines()
            .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        stream
            .by_ref()
            .take(len.unwrap_or(0))
            .read_to_string(&mut request)
            .ok()?;
        match respond(request).as_str() {
            HANG_UP => return None,
            SILENCE => {}
            last if last.contains(CLOSE) => return stream.get_mut().write_all(last.as_bytes()).ok(),
            response => stream.get_mut().write_all(response.as_bytes()).ok()?,
        }
    }
}

fn client() -> Client {
    Client::new(&ClientConfig::default()).unwrap()
}

async fn attempt(client: &Client, private: bool, url: &str, mut head: Value, attempts: &mut Attempts) -> Step {
    (head["method"], head["url"]) = (json!("POST"), json!(url));
    let body = head.as_object_mut().unwrap().remove("body").unwrap_or(json!("body"));
    let body = Bytes::from(body.as_str().unwrap().to_owned());
    let (owner, bytes) = (owner(0, 0), body.len());
    let request = Request::parse(head.to_string().as_bytes(), body).unwrap();
    let secrets = BTreeMap::from([("token".to_owned(), SECRET.to_owned())]);
    let labels = Labels {
        idempotency_key: "key-1".to_owned(),
        traceparent: Some("00-trace".to_owned()),
    };
    let (slot, grant) = (client.slot(&owner, Some(bytes)).await, Grant::new(private, secrets));
    client.send(slot, request, (&grant, &labels), attempts, &mut ()).await
}

async fn send_as(client: &Client, private: bool, url: &str, head: Value) -> Result<Response, Failure> {
    let mut attempts = Attempts::default();
    loop {
        match attempt(client, private, url, head.clone(), &mut attempts).await {
            Step::Done(outcome) => return outcome.result,
            Step::RetryAfter(delay) => tokio::time::sleep(delay).await,
        }
    }
}

async fn send(url: &str, head: Value) -> Result<Response, Failure> {
    send_as(&client(), true, url, head).await
}

#[tokio::test]
async fn a_request_has_its_secret_and_labels_and_an_echoed_secret_is_masked() {
    let echo = format!("HTTP/1.1 401 No\r\nx-got: a {SECRET}\r\ncontent-length: 22\r\n\r\nbad {SECRET}");
    let server = Server::start(&[&echo]);
    let headers = json!([
        {"name": "Authorization", "value": "Bearer ", "secret": "token"},
        {"name": "Idempotency-Key", "value": "order-7"},
    ]);
    let response = send(&server.url(), json!({ "headers": headers })).await.unwrap();
    let request = &server.seen()[0].1;
    for part in [
        &format!("authorization: Bearer {SECRET}\r\n"),
        "idempotency-key: order-7\r\n",
        "traceparent: 00-trace\r\n",
        "\r\n\r\nbody",
    ] {
        assert!(request.contains(part), "{part} in {request}");
    }
    let mask = "*".repeat(SECRET.len());
    assert_eq!((response.status, response.body), (401, format!("bad {mask}").into()));
    assert_eq!(response.headers[0], ("x-got".to_owned(), format!("a {mask}")));
}

#[tokio::test]
async fn a_response_in_parts_is_decompressed_before_it_is_masked() {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    write!(encoder, "bad {SECRET}").unwrap();
    let (body, listener) = (encoder.finish().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        ["gzip", "br"].map(|coding| {
            let (stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let request: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let (status, len) = (format!("HTTP/1.1 401 Not {SECRET}\r\n"), body.len());
            let head = format!("{status}{CLOSE}content-encoding: {coding}\r\ncontent-length: {len}\r\n\r\n");
            (&stream).write_all(&[head.as_bytes(), &body].concat()).unwrap();
            request
        })
    });
    let (head, mask) = (json!({"stream": true, "body": ""}), "*".repeat(SECRET.len()));
    let response = send(&url, head.clone()).await.unwrap();
    assert_eq!(response.reason(), format!("Not {mask}"));
    assert_eq!(response.body, format!("bad {mask}").as_bytes());
    let failure = send(&url, head).await.unwrap_err();
    assert!(
        failure.code == FailureCode::BadReply && failure.message.contains("`br`"),
        "{failure:?}"
    );
    assert!(server.join().unwrap()[0].contains(&"accept-encoding: identity".to_owned()));
}

#[tokio::test]
async fn a_private_address_is_refused_also_by_name_and_with_a_pooled_connection() {
    let (server, client) = (Server::start(&[OK]), client());
    for host in ["127.0.0.1", "localhost"] {
        let url = format!("http://{host}:{}/", server.port);
        send_as(&client, true, &url, json!({})).await.unwrap();
        let refused = send_as(&client, false, &url, json!({})).await.unwrap_err();
        assert_eq!(refused.code, FailureCode::AddressNotAllowed, "{host}: {refused}");
    }
    assert_eq!(server.seen().len(), 2);
}

#[tokio::test]
async fn a_redirect_is_returned() {
    let target = Server::start(&[OK]);
    let redirect = format!(
        "HTTP/1.1 307 Go\r\nlocation: {}\r\ncontent-length: 0\r\n\r\n",
        target.url()
    );
    let response = send(&Server::start(&[&redirect]).url(), json!({})).await;
    assert_eq!((response.unwrap().status, target.seen().len()), (307, 0));
}

#[tokio::test]
async fn transient_failures_are_retried_with_the_same_key() {
    let server = Server::start(&[HANG_UP, "HTTP/1.1 503 Busy\r\ncontent-length: 0\r\n\r\n", OK]);
    assert_eq!(send(&server.url(), json!({})).await.unwrap().body, b"ok");
    let seen = server.seen();
    assert_eq!(seen.len(), 3);
    assert!(seen.iter().all(|(_, text)| text.contains("idempotency-key: key-1\r\n")));
}

#[tokio::test]
async fn the_last_response_is_returned_when_no_retry_fits_the_timeout() {
    let limited = "HTTP/1.1 429 Slow\r\nretry-after: 18446744073709551615\r\ncontent-length: 0\r\n\r\n";
    let server = Server::start(&[limited]);
    assert_eq!(send(&server.url(), json!({})).await.unwrap().status, 429);
    assert_eq!(server.seen().len(), 1);
}

#[tokio::test]
async fn at_most_once_uses_a_new_connection_and_is_not_repeated() {
    let (server, client) = (Server::start(&[OK, HANG_UP, OK]), client());
    let once = || json!({"at_most_once": true});
    send_as(&client, true, &server.url(), once()).await.unwrap();
    let lost = send_as(&client, true, &server.url(), once()).await.unwrap_err();
    assert_eq!(lost.code, FailureCode::Unknown);
    let connections: Vec<usize> = server.seen().iter().map(|(connection, _)| *connection).collect();
    assert_eq!(connections, [0, 1]);
}

#[tokio::test]
async fn a_refused_connection_is_reported() {
    // Bound but not listening: the port stays this test's own.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let url = format!("http://{}/", socket.local_addr().unwrap());
    let failure = send(&url, json!({"timeout_ms": 1000})).await.unwrap_err();
    assert_eq!(failure.code, FailureCode::ConnectFailed, "{failure}");
}

#[tokio::test]
async fn the_timeout_covers_the_head_and_the_body() {
    for response in [SILENCE, "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\npart"] {
        let failure = send(&Server::start(&[response]).url(), json!({"timeout_ms": 100})).await;
        assert_eq!(failure.unwrap_err().code, FailureCode::Timeout);
    }
}

#[tokio::test]
async fn a_published_response_may_be_larger_than_others() {
    let body = "x".repeat(BODY_LIMIT + 1);
    let server = Server::start(&[&format!(
        "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )]);
    let response = send(&server.url(), json!({"stream_to": "chunks"})).await;
    assert_eq!(response.unwrap().body.len(), body.len());
}

#[tokio::test]
async fn a_response_is_bounded_whether_or_not_its_length_is_announced() {
    let chunked = |len: usize| {
        let body = "x".repeat(len);
        format!("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n{len:x}\r\n{body}\r\n0\r\n\r\n")
    };
    let largest = send(&Server::start(&[&chunked(BODY_LIMIT)]).url(), json!({})).await;
    assert_eq!(largest.unwrap().body.len(), BODY_LIMIT);
    let announced = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", BODY_LIMIT + 1);
    for response in [chunked(BODY_LIMIT + 1), announced] {
        let failure = send(&Server::start(&[&response]).url(), json!({})).await;
        assert_eq!(failure.unwrap_err().code, FailureCode::ResponseTooLarge);
    }
}

#[tokio::test]
async fn a_retry_holds_nothing_and_a_result_only_its_memory() {
    let server = Server::start(&["HTTP/1.1 503 Busy\r\ncontent-length: 4\r\n\r\nbusy", OK]);
    let (client, mut attempts) = (client(), Attempts::default());
    let Step::RetryAfter(delay) = attempt(&client, true, &server.url(), json!({}), &mut attempts).await else {
        panic!("503 is retried");
    };
    assert_eq!(client.limits.held(), [0, 0]);
    assert!(attempts.elapsed >= delay, "the delay counts towards the timeout");
    let done = attempt(&client, true, &server.url(), json!({}), &mut attempts).await;
    assert_eq!(client.limits.held(), [0, "content-length2".len() + "b2s=".len()]);
    drop(done);
    assert_eq!(client.limits.held(), [0, 0]);
}

#[tokio::test]
async fn a_body_is_released_while_the_server_is_still_silent() {
    let (server, client) = (Server::start(&[SILENCE]), client());
    let (url, head) = (server.url(), json!({ "body": "x".repeat(1 << 20) }));
    let released = async {
        while server.seen().is_empty() || client.limits.held()[0] >= 1 << 20 {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        result = send_as(&client, true, &url, head) => panic!("{result:?}"),
        () = released => {}
    }
}

#[tokio::test]
async fn a_body_that_the_server_does_not_read_is_released_when_its_attempt_ends() {
    for (response, timeout_ms, expected) in [("", 100, Err(FailureCode::Timeout)), (OK, 300_000, Ok(200))] {
        let (socket, client) = (tokio::net::TcpSocket::new_v4().unwrap(), client());
        socket.set_recv_buffer_size(4096).unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let url = format!("http://{}/", socket.local_addr().unwrap());
        let listener = socket.listen(1).unwrap();
        // The task's result keeps the connection open.
        let _server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.readable().await.unwrap();
            stream.write_all(response.as_bytes()).await.unwrap();
            stream
        });
        let head = json!({"body": "x".repeat(BODY_LIMIT), "timeout_ms": timeout_ms});
        let result = send_as(&client, true, &url, head).await;
        assert_eq!(
            result.map(|response| response.status).map_err(|failure| failure.code),
            expected
        );
        while client.limits.held() != [0, 0] {
            tokio::task::yield_now().await;
        }
    }
}

/// A client, and for each TLS version the settings of a server on `localhost` that it trusts.
fn tls_pair() -> (Client, [Arc<rustls::ServerConfig>; 2]) {
    let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let ca_file = tempfile::NamedTempFile::new().unwrap();
    let config = ClientConfig {
        ca_file: Some(ca_file.path().to_owned()),
        ..ClientConfig::default()
    };
    std::fs::write(&ca_file, certified.cert.der()).unwrap();
    assert!(Client::new(&config).unwrap_err().contains("must be PEM"));
    std::fs::write(&ca_file, pem(certified.cert.der())).unwrap();
    let server = |version| {
        let key = PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
        let tls = rustls::ServerConfig::builder_with_provider(Arc::new(granary_base::tls::provider()))
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certified.cert.der().clone()], key.into())
            .unwrap();
        Arc::new(tls)
    };
    let versions = [&rustls::version::TLS12, &rustls::version::TLS13];
    (Client::new(&config).unwrap(), versions.map(server))
}

#[tokio::test]
async fn without_close_notify_only_a_body_that_has_no_other_framing_is_complete() {
    let ((client, servers), long) = (tls_pair(), "x".repeat(300_000));
    for tls in servers {
        for (framing, sent, expected) in [
            ("", "done", Ok("done")),
            ("", "", Ok("")),
            ("", &long, Ok(&*long)),
            ("content-length: 4\r\n", "done", Ok("done")),
            ("content-length: 5\r\n", "done", Err(FailureCode::Unknown)),
            ("transfer-encoding: chunked\r\n", "4\r\ndone\r\n0\r\n\r\n", Ok("done")),
            (
                "transfer-encoding: chunked\r\n",
                "4\r\ndone\r\n",
                Err(FailureCode::Unknown),
            ),
            (
                "transfer-encoding: gzip, Chunked\r\n",
                "4\r\ndo",
                Err(FailureCode::Unknown),
            ),
        ] {
            let response = format!("HTTP/1.1 200 OK\r\n{CLOSE}{framing}\r\n{sent}");
            let url = format!(
                "https://localhost:{}/",
                Server::with_tls(Some(tls.clone()), &[&response]).port
            );
            let result = send_as(&client, true, &url, json!({"at_most_once": true})).await;
            let result = result.map(|response| response.body).map_err(|failure| failure.code);
            assert!(result == expected.map(Vec::from), "{framing} with {} bytes", sent.len());
        }
    }
}

#[tokio::test]
async fn https_verifies_the_issuer_and_the_name_in_both_tls_versions() {
    let (trusting, servers) = tls_pair();
    for tls in servers {
        let server = Server::with_tls(Some(tls), &[OK]);
        let url = |host: &str| format!("https://{host}:{}/", server.port);
        let response = send_as(&trusting, true, &url("localhost"), json!({})).await;
        assert_eq!(response.unwrap().body, b"ok");
        let other_name = send_as(&trusting, true, &url("127.0.0.1"), json!({}))
            .await
            .unwrap_err();
        assert!(other_name.message.contains("not valid for name"), "{other_name}");
        let untrusted = send(&url("localhost"), json!({})).await.unwrap_err();
        assert!(untrusted.message.contains("--outgoing-ca-file"), "{untrusted}");
        assert_eq!(server.seen().len(), 1);
    }
}

fn pem(der: &[u8]) -> String {
    let text = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, der);
    format!("\u{feff}-----BEGIN CERTIFICATE-----\r\n{text}\r\n-----END CERTIFICATE-----\r\n")
}
