//! An HTTP server on loopback for guests' requests. It records them, and can hold back its responses.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use crate::cli::granary;
use crate::{Host, wait};

/// A request as the server received it.
#[derive(Clone, Debug)]
pub struct Received {
    /// The path and query.
    pub path: String,
    /// By lower-case name.
    pub headers: BTreeMap<String, String>,
    /// The body.
    pub body: Vec<u8>,
}

/// A server that runs until the test ends.
#[derive(Debug)]
pub struct WebServer {
    origin: String,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    received: Mutex<Vec<Received>>,
    /// Connections that the client has closed during an endless response.
    closed: AtomicUsize,
    is_holding: Mutex<bool>,
    released: Condvar,
}

/// With this status, the server sends a 200 that repeats the body until the client closes the connection.
pub const ENDLESS: u16 = 0;

/// Gives the status and body for a request, which is the n-th to its path, counted from 0.
type Respond = fn(&Received, usize) -> (u16, Vec<u8>);

impl WebServer {
    /// Starts a server on a free port.
    pub fn start(respond: Respond) -> WebServer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (origin, shared) = (
            format!("http://{}", listener.local_addr().unwrap()),
            Arc::<Shared>::default(),
        );
        let serving = shared.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let shared = serving.clone();
                std::thread::spawn(move || serve(stream, &shared, respond));
            }
        });
        WebServer { origin, shared }
    }

    /// The server's scheme, address and port.
    pub fn origin(&self) -> &str {
        &self.origin
    }

    /// The URL of a path.
    pub fn url(&self, path: &str) -> String {
        format!("{}{path}", self.origin)
    }

    /// Lets a type send requests to this server.
    pub fn allow(&self, host: &Host, kind: &str) {
        granary(host, &["origin", "allow", kind, &self.origin, "--private"]).ok();
    }

    /// Holds responses back, or sends them.
    pub fn hold(&self, is_holding: bool) {
        *self.shared.is_holding.lock().unwrap() = is_holding;
        self.shared.released.notify_all();
    }

    /// Waits until the client has closed `count` connections with an [`ENDLESS`] response.
    pub fn until_closed(&self, count: usize) {
        wait::until_equal("the client has closed its connections", count, || {
            self.shared.closed.load(Ordering::SeqCst)
        });
    }

    /// The requests to a path so far.
    pub fn received(&self, path: &str) -> Vec<Received> {
        let all = self.shared.received.lock().unwrap();
        all.iter().filter(|request| request.path == path).cloned().collect()
    }

    /// The idempotency key of each request to a path, once there are at least `count`.
    pub fn keys(&self, path: &str, count: usize) -> Vec<String> {
        let received = wait::until(&format!("{count} requests to {path} have arrived"), || {
            Some(self.received(path)).filter(|received| received.len() >= count)
        });
        received
            .iter()
            .map(|request| request.headers["idempotency-key"].clone())
            .collect()
    }
}

fn serve(stream: TcpStream, shared: &Shared, respond: Respond) -> Option<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut lines = stream
            .by_ref()
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty());
        let path = lines.next()?.split(' ').nth(1)?.to_owned();
        let header = |line: String| {
            line.split_once(": ")
                .map(|(name, value)| (name.to_lowercase(), value.to_owned()))
        };
        let headers: BTreeMap<String, String> = lines.filter_map(header).collect();
        let mut body = vec![0; headers.get("content-length").map_or(0, |len| len.parse().unwrap())];
        stream.read_exact(&mut body).ok()?;
        let request = Received { path, headers, body };
        let (status, body) = {
            let mut received = shared.received.lock().unwrap();
            let response = respond(
                &request,
                received.iter().filter(|other| other.path == request.path).count(),
            );
            received.push(request);
            response
        };
        drop(
            shared
                .released
                .wait_while(shared.is_holding.lock().unwrap(), |is_holding| *is_holding),
        );
        if status == ENDLESS {
            let mut bytes = &b"HTTP/1.1 200 \r\n\r\n"[..];
            while stream.get_mut().write_all(bytes).is_ok() {
                bytes = &body;
                std::thread::sleep(Duration::from_millis(20));
            }
            shared.closed.fetch_add(1, Ordering::SeqCst);
            return None;
        }
        let head = format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n", body.len());
        stream.get_mut().write_all(&[head.into_bytes(), body].concat()).ok()?;
    }
}
