//! TLS and HTTP/2 against real client libraries, in virtual time.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{Request, Response};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::CertificateDer;
use tempfile::TempDir;
use tokio::io::DuplexStream;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::script::Served;
use super::wire::{Dialer, port};
use crate::connection::arrival::Entrance;
use crate::server::serve_api;
use crate::{Ending, HttpConfig, TlsFiles};

struct Site {
    files: TlsFiles,
    certificate: CertificateDer<'static>,
    _directory: TempDir,
}

impl Site {
    fn new() -> Site {
        let directory = TempDir::new().unwrap();
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let write = |name: &str, label: &str, der: &[u8]| {
            let text = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, der);
            let path = directory.path().join(name);
            std::fs::write(
                &path,
                format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n"),
            )
            .unwrap();
            path
        };
        Site {
            files: TlsFiles {
                certificate: write("cert.pem", "CERTIFICATE", made.cert.der()),
                key: write("key.pem", "PRIVATE KEY", &made.signing_key.serialize_der()),
            },
            certificate: made.cert.der().clone(),
            _directory: directory,
        }
    }

    fn config(&self) -> HttpConfig {
        HttpConfig {
            tls: Some(self.files.clone()),
            ..HttpConfig::default()
        }
    }

    async fn connect(&self, dialer: &Dialer, protocol: &str) -> std::io::Result<TokioIo<TlsStream<DuplexStream>>> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(self.certificate.clone()).unwrap();
        let config = rustls::ClientConfig::builder_with_provider(Arc::new(granary_base::tls::provider()));
        let config = config.with_safe_default_protocol_versions().unwrap();
        let mut config = config.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![protocol.into()];
        let (name, stream) = (
            "localhost".try_into().unwrap(),
            dialer.connect().await.unwrap().into_stream(),
        );
        TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await
            .map(TokioIo::new)
    }

    async fn http1(&self, dialer: &Dialer) -> http1::SendRequest<Full<Bytes>> {
        let stream = self.connect(dialer, "http/1.1").await.unwrap();
        let (sender, connection) = http1::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        sender
    }

    /// Also returns the task that ends with the connection.
    async fn http2(&self, dialer: &Dialer) -> (http2::SendRequest<Full<Bytes>>, JoinHandle<hyper::Result<()>>) {
        let stream = self.connect(dialer, "h2").await.unwrap();
        let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
        (sender, tokio::spawn(connection))
    }
}

fn call(verb: &str, method: &str, body: impl Into<Bytes>) -> Request<Full<Bytes>> {
    let url = format!("https://localhost/v1/grains/counter/a/{method}");
    let request = Request::builder().method(verb).uri(url);
    request.body(Full::new(body.into())).unwrap()
}

fn call_http1() -> Request<Full<Bytes>> {
    let request = Request::post("/v1/grains/counter/a/unit").header("host", "localhost");
    request.body(Full::default()).unwrap()
}

async fn whole(response: hyper::Result<Response<Incoming>>) -> (u16, Bytes) {
    let (head, body) = response.unwrap().into_parts();
    (head.status.as_u16(), body.collect().await.unwrap().to_bytes())
}

#[tokio::test(start_paused = true)]
async fn http2_runs_requests_concurrently_within_its_limits() {
    let site = Site::new();
    let served = Served::with(site.config()).await;
    let (mut client, closed) = site.http2(&served.dialer).await;
    let (status, large) = whole(client.send_request(call("POST", "big", "[3000000]")).await).await;
    assert!(status == 200 && large.len() >= 3_000_000);
    let padded = format!("[1{}]", " ".repeat(3 << 20));
    assert_eq!(
        whole(client.send_request(call("POST", "add", padded)).await).await.0,
        200
    );
    let head = client.send_request(call("HEAD", "get", "")).await;
    assert_ne!(head.as_ref().unwrap().headers()["content-length"], "0");
    assert_eq!(whole(head).await, (200, Bytes::new()));
    let mut foreign = call("GET", "get", "");
    *foreign.uri_mut() = "https://evil.example/v1/modules".parse().unwrap();
    assert_eq!(whole(client.send_request(foreign).await).await.0, 403);
    let mut long = call("GET", "get", "");
    long.headers_mut().insert("pad", "x".repeat(40 << 10).parse().unwrap());
    assert_eq!(whole(client.send_request(long).await).await.0, 431);

    let start = Instant::now();
    let waits = Vec::from_iter((0..300).map(|_| client.send_request(call("POST", "wait", "[1000]"))));
    for response in futures_util::future::join_all(waits).await {
        assert_eq!(whole(response).await.0, 200);
    }
    assert_eq!(start.elapsed().as_secs(), 2, "256 at a time");
    closed.await.unwrap().unwrap();
    assert!((77..80).contains(&start.elapsed().as_secs()), "the idle timeout");
}

#[tokio::test(start_paused = true)]
async fn an_http2_client_that_does_not_read_gives_its_memory_back() {
    let site = Site::new();
    let served = Served::with(site.config()).await;
    let (mut client, _closed) = site.http2(&served.dialer).await;
    let unread = client.send_request(call("POST", "big", "[7000000]")).await.unwrap();
    sleep(Duration::from_secs(9)).await;
    assert!(served.api.metrics.memory_bytes.get() >= 7_000_000);
    sleep(Duration::from_secs(4)).await;
    let metrics = &served.api.metrics;
    assert_eq!((metrics.memory_bytes.get(), metrics.slow_readers.get()), (0, 1));
    assert!(unread.into_body().collect().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn connections_are_limited_before_and_during_the_handshake() {
    let site = Site::new();
    let mut config = site.config();
    config.connection_limit = 1;
    let served = Served::with(config).await;
    let (mut slow, start) = (served.connect().await, Instant::now());
    slow.write([0x16, 3]).await;
    let turned_away = site.http1(&served.dialer).await.send_request(call_http1()).await;
    assert_eq!(whole(turned_away).await.0, 503);
    assert!(slow.is_closed().await);
    assert_eq!(start.elapsed().as_secs(), 10);
    assert_eq!(served.api.metrics.handshakes_failed.get(), 1);
    sleep(Duration::from_millis(1)).await;
    let plain = served.connect().await.ask("GET", "/healthz", "", "").await;
    assert!(plain.problem(400, "bad_arguments").to_string().contains("use https://"));
}

#[tokio::test(start_paused = true)]
async fn a_restart_lets_every_tls_client_finish() {
    let site = Site::new();
    let served = Served::with(site.config()).await;
    let ((listener, dialer), (order, ordered)) = (port(served.address, Entrance::Port), oneshot::channel());
    let end = async { ordered.await.unwrap() };
    let paused = tokio::spawn(serve_api(listener, served.api.clone(), end, || async {}));
    let (mut multiplexed, closed) = site.http2(&dialer).await;
    let slow = multiplexed.send_request(call("POST", "wait", "[700]"));
    let (mut busy, mut new) = (site.http1(&dialer).await, site.http1(&dialer).await);
    whole(busy.send_request(call_http1()).await).await;
    let _silent = dialer.connect().await;
    sleep(Duration::from_millis(1)).await;
    order.send(Ending::Restart).unwrap();

    for (client, after_ms) in [(&mut busy, 20), (&mut new, 300)] {
        sleep(Duration::from_millis(after_ms)).await;
        let last = client.send_request(call_http1()).await.unwrap();
        assert!(last.status() == 200 && last.headers()["connection"] == "close");
    }
    let refused = multiplexed.send_request(call("POST", "unit", "")).await;
    assert!(refused.is_err(), "the client has seen the GOAWAY");
    assert_eq!(whole(slow.await).await.0, 200);
    closed.await.unwrap().unwrap();
    let start = Instant::now();
    assert!(paused.await.unwrap().unwrap().1.is_empty(), "TLS cannot be handed over");
    assert!(start.elapsed() < Duration::from_secs(1));
}

#[tokio::test]
async fn a_bad_pair_is_explained_and_a_reload_keeps_the_previous_one() {
    let (site, next) = (Site::new(), Site::new());
    let served = Served::with(site.config()).await;
    let read = |path| std::fs::read_to_string(path).unwrap();
    let (certificate, key) = (read(&next.files.certificate), read(&next.files.key));
    let not_x509 = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
    let install = async |certificate: &str, key: &str| {
        std::fs::write(&site.files.certificate, certificate).unwrap();
        std::fs::write(&site.files.key, key).unwrap();
        served.reload().await;
    };
    for (certificate, key, says) in [
        (
            &*certificate,
            &*read(&site.files.key),
            "key.pem: it is not the key of the first certificate",
        ),
        (&key, &certificate, "cert.pem: it has no `-----BEGIN CERTIFICATE-----`"),
        (&certificate[..200], &key, "cert.pem: a PEM block is truncated"),
        (not_x509, &key, "cert.pem: the first certificate is not a valid X.509"),
        (&certificate, "", "key.pem: it has no complete"),
        (
            &certificate,
            &key.replace("PRIVATE", "ENCRYPTED PRIVATE"),
            "key.pem: the key is encrypted",
        ),
        (
            &certificate,
            &not_x509.replace("CERTIFICATE", "PRIVATE KEY"),
            "key.pem: expected an RSA key",
        ),
    ] {
        install(certificate, key).await;
        let error = site.config().check(served.address).unwrap_err().to_string();
        assert!(error.contains(says), "{error}");
        assert_eq!(served.audited().last().unwrap()["about"]["tls"], error);
        site.connect(&served.dialer, "h2").await.unwrap();
    }
    let (mut open, _closed) = site.http2(&served.dialer).await;
    let both = format!("\u{feff}  {key}{certificate}").replace('\n', "\r\n  ");
    install(&both, &both).await;
    next.connect(&served.dialer, "h2").await.unwrap();
    assert!(site.connect(&served.dialer, "h2").await.is_err());
    assert_eq!(whole(open.send_request(call("GET", "get", "")).await).await.0, 200);
}
