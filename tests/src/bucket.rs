//! A real S3 server on loopback, behind a proxy that a test can take down.

use std::fs::{self, File};
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use serde_json::json;
use tempfile::TempDir;

use crate::cli::{Ended, run};
use crate::{Client, Request, built, port, wait};

/// The bucket that every server has.
pub const BUCKET: &str = "s3://granary";
/// An access key's ID and secret.
pub type AccessKey = (&'static str, &'static str);
/// May read and write the bucket.
pub const WRITER: AccessKey = (
    "GK000000000000000000000001",
    "1111111111111111111111111111111111111111111111111111111111111111",
);
/// May only read it, on Garage.
pub const READER: AccessKey = (
    "GK000000000000000000000002",
    "2222222222222222222222222222222222222222222222222222222222222222",
);

/// The proxy's open connections; `None` while it is down.
type Connections = Arc<Mutex<Option<Vec<TcpStream>>>>;

/// A server; killed when dropped.
#[derive(Debug)]
pub struct Bucket {
    server: Child,
    directory: TempDir,
    endpoint: String,
    connections: Connections,
}

impl Bucket {
    /// Starts Garage, which ignores conditional puts.
    pub fn garage() -> Bucket {
        let (directory, rpc, s3) = (tempfile::tempdir().unwrap(), port::own(), port::own());
        let (path, config) = (directory.path().display(), directory.path().join("garage.toml"));
        let text = format!(
            "metadata_dir = '{path}/meta'\ndata_dir = '{path}/data'\ndb_engine = 'sqlite'\nreplication_factor = 1\n\
             rpc_secret = '{}'\nrpc_bind_addr = '{rpc}'\nrpc_public_addr = '{rpc}'\n\
             [s3_api]\ns3_region = 'us-east-1'\napi_bind_addr = '{s3}'\n",
            WRITER.1
        );
        fs::write(&config, text).unwrap();
        let garage = |words: &str| {
            let mut command = Command::new("garage");
            command.arg("-c").arg(&config).args(words.split(' '));
            command
        };
        let bucket = Bucket::start(&mut garage("server"), directory, s3);
        let node = run(&mut garage("node id -q")).ok()[..16].to_owned();
        for words in [
            format!("layout assign -z here -c 1G {node}"),
            "layout apply --version 1".to_owned(),
            "bucket create granary".to_owned(),
            format!("key import --yes {} {}", WRITER.0, WRITER.1),
            format!("key import --yes {} {}", READER.0, READER.1),
            format!("bucket allow granary --read --write --key {}", WRITER.0),
            format!("bucket allow granary --read --key {}", READER.0),
        ] {
            run(&mut garage(&words)).ok();
        }
        bucket
    }

    /// Starts SeaweedFS.
    pub fn seaweedfs() -> Bucket {
        let directory = tempfile::tempdir().unwrap();
        let (path, identities) = (directory.path(), directory.path().join("s3.json"));
        let credentials = json!([{ "accessKey": WRITER.0, "secretKey": WRITER.1 }]);
        let writer = json!({ "name": "writer", "credentials": credentials, "actions": ["Admin"] });
        fs::write(&identities, json!({ "identities": [writer] }).to_string()).unwrap();
        let mut command = Command::new("weed");
        let fixed = "server -s3 -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -s3.port.iceberg=0 \
                     -master.volumeSizeLimitMB=64 -volume.max=64 -volume.minFreeSpace=0";
        command.args(fixed.split(' ')).current_dir(path);
        command.args([
            format!("-dir={}", path.display()),
            format!("-s3.config={}", identities.display()),
        ]);
        let [.., filer, s3] = ["master", "volume", "filer", "s3"].map(|part| {
            let (http, grpc) = (port::own(), port::own().port());
            command.args([
                format!("-{part}.port={}", http.port()),
                format!("-{part}.port.grpc={grpc}"),
            ]);
            http
        });
        let bucket = Bucket::start(&mut command, directory, s3);
        // A bucket is a directory of the filer, and the first upload waits for a volume.
        wait::until("SeaweedFS takes an upload", || {
            let upload = Request::new("PUT", "/buckets/granary/ready").body("ready");
            Client::new(filer)
                .try_send(&upload)
                .ok()
                .filter(|reply| reply.status == 201)
        });
        bucket
    }

    fn start(command: &mut Command, directory: TempDir, s3: SocketAddr) -> Bucket {
        let log = File::create(directory.path().join("log")).unwrap();
        let server = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let bucket = Bucket {
            server,
            directory,
            endpoint: format!("http://{}", listener.local_addr().unwrap()),
            connections: Arc::new(Mutex::new(Some(Vec::new()))),
        };
        let connections = bucket.connections.clone();
        std::thread::spawn(move || {
            listener
                .incoming()
                .for_each(|client| drop(forward(client, s3, &connections)))
        });
        wait::until("the S3 server listens", || TcpStream::connect(s3).ok());
        bucket
    }

    /// The proxy's URL.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Cuts all connections and refuses new ones, or ends that.
    pub fn set_down(&self, is_down: bool) {
        let open = std::mem::replace(&mut *self.connections.lock().unwrap(), (!is_down).then(Vec::new));
        open.into_iter()
            .flatten()
            .for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
    }

    /// `granary WORDS` with this server's endpoint and an access key.
    pub fn granary(&self, key: AccessKey, words: &[&str]) -> Ended {
        let mut command = Command::new(built::granary());
        command.args(words).args(["--archive-endpoint", &self.endpoint]);
        run(command.envs(variables(key)))
    }
}

/// The environment that selects an access key, whatever the machine's own has.
pub fn variables((id, secret): AccessKey) -> [(&'static str, &'static str); 5] {
    [
        ("AWS_ACCESS_KEY_ID", id),
        ("AWS_SECRET_ACCESS_KEY", secret),
        ("AWS_SESSION_TOKEN", ""),
        ("AWS_REGION", "us-east-1"),
        ("NO_PROXY", "127.0.0.1"),
    ]
}

fn forward(client: io::Result<TcpStream>, server: SocketAddr, connections: &Connections) -> io::Result<()> {
    let (client, mut connections) = (client?, connections.lock().unwrap());
    let Some(open) = connections.as_mut() else {
        return Ok(());
    };
    let server = TcpStream::connect(server)?;
    open.push(client.try_clone()?);
    for (mut from, mut to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
        to.set_nodelay(true)?;
        std::thread::spawn(move || {
            let _ = io::copy(&mut from, &mut to);
            to.shutdown(Shutdown::Write)
        });
    }
    Ok(())
}

impl Drop for Bucket {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
        if std::thread::panicking() {
            let log = fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
            log.lines()
                .rev()
                .take(10)
                .for_each(|line| eprintln!("S3 server: {line}"));
        }
    }
}

/// A path as an argument.
pub fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}
