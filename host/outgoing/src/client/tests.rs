//! The client against servers that each test starts on loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};

use super::*;

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
/// Closes the connection without a response.
const HANG_UP: &str = "";
/// Keeps the connection open without a response.
const SILENCE: &str = "silence";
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
            response => stream.get_mut().write_all(response.as_bytes()).ok()?,
        }
    }
}

fn client() -> Client {
    Client::new(&ClientConfig::default()).unwrap()
}

async fn send_as(client: &Client, private: bool, url: &str, mut head: Value) -> Result<Response, Failure> {
    (head["method"], head["url"]) = (json!("POST"), json!(url));
    let request = Request::parse(head.to_string().as_bytes(), Bytes::from_static(b"body")).unwrap();
    let secrets = BTreeMap::from([("token".to_owned(), SECRET.to_owned())]);
    let labels = Labels {
        idempotency_key: "key-1".to_owned(),
        traceparent: Some("00-trace".to_owned()),
    };
    let mut slot = client.slot(request.origin()).await;
    let grant = Grant { private, secrets };
    slot.send(&request, &grant, &labels, || async { true }).await.unwrap()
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

#[tokio::test(start_paused = true)]
async fn one_origin_cannot_take_every_slot() {
    let config = ClientConfig {
        requests: 2,
        ..ClientConfig::default()
    };
    let client = Client::new(&config).unwrap();
    let [a, b, c] = ["a", "b", "c"].map(|name| Origin::parse(&format!("https://{name}.example")).unwrap());
    let slot = async |origin| {
        tokio::time::timeout(Duration::from_secs(1), client.slot(origin))
            .await
            .ok()
    };
    let first = slot(&a).await.unwrap();
    assert!(slot(&a).await.is_none());
    let _second = slot(&b).await.unwrap();
    assert!(slot(&c).await.is_none());
    drop(first);
    assert!(slot(&c).await.is_some());
}

#[tokio::test]
async fn https_verifies_the_issuer_and_the_name_in_both_tls_versions() {
    let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let ca_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca_file, pem(certified.cert.der())).unwrap();
    let config = ClientConfig {
        ca_file: Some(ca_file.path().to_owned()),
        ..ClientConfig::default()
    };
    let trusting = Client::new(&config).unwrap();
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let key = PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
        let tls = rustls::ServerConfig::builder_with_provider(Arc::new(granary_base::tls::provider()))
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certified.cert.der().clone()], key.into())
            .unwrap();
        let server = Server::with_tls(Some(Arc::new(tls)), &[OK]);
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
    std::fs::write(&ca_file, certified.cert.der()).unwrap();
    assert!(Client::new(&config).unwrap_err().contains("must be PEM"));
}

fn pem(der: &[u8]) -> String {
    let text = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, der);
    format!("\u{feff}-----BEGIN CERTIFICATE-----\r\n{text}\r\n-----END CERTIFICATE-----\r\n")
}
