//! Every setting of the HTTP side: its default, its unit, and what it stops.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use granary_core::admission::Settings;
use granary_core::api::BODY_LIMIT;
use granary_services::cluster::HttpAddress;
use ipnet::IpNet;

use crate::connection::tls::TlsFiles;

/// How this host speaks HTTP.
#[derive(Clone, Debug)]
pub struct HttpConfig {
    /// Host names, apart from `localhost` and the address that a connection came in at, by which callers may reach this
    /// host. Stops a web page from reaching it under a name of its own (DNS rebinding). None by default.
    pub allow_hosts: Vec<String>,
    /// Origins (`https://app.example`) whose pages may call this host. Stops any page that a user happens to visit from
    /// calling. None by default.
    pub allow_origins: Vec<String>,
    /// A file of `NAME TOKEN [SCOPE...]` lines; when given, every request but the probes and the owner's needs one of
    /// the tokens.
    pub token_file: Option<PathBuf>,
    /// Lets a listener that isn't loopback start without tokens. False by default.
    pub insecure: bool,
    /// When given, the port speaks only TLS, and offers HTTP/2.
    pub tls: Option<TlsFiles>,
    /// The identity providers of end users. With any, every request needs a token, as with `token_file`.
    pub users: Vec<UserConfig>,
    /// PEM certificates to trust for the identity provider, in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// Requests per second of one end user to this host. 100: stops one user from taking the host for themselves.
    pub user_rate: u32,
    /// Set only by `granary dev`: the host mints users' tokens, and `users` does not make tokens necessary.
    pub dev_key: Option<DevKey>,
    /// A directory whose files are served to anybody, on the application's listener.
    pub static_dir: Option<PathBuf>,
    /// The listener for handlers, static files and end users.
    pub app: AppConfig,
    /// The longest request body in bytes, except a module's. 8 MiB: stops one request from filling the host's memory.
    pub body_limit: usize,
    /// The longest module in bytes. 16 MiB.
    pub module_limit: usize,
    /// Bytes of all large request bodies in work and all large replies being sent. 256 MiB: stops many from doing what
    /// one may not.
    pub body_memory_limit: usize,
    /// How long a body or a reply waits for room in that memory. 1 s: evens out a burst.
    pub body_memory_wait: Duration,
    /// Levels of arrays and objects in arguments. 100, within the 127 that guests' own JSON readers take. Stops a short
    /// body from using up the stack of whoever reads it.
    pub depth_limit: usize,
    /// The longest request line with headers, in bytes. 32 KiB, enough for a key of 1 KiB and long queries. Each
    /// connection holds that much while its headers come. 8 KiB at least.
    pub header_limit: usize,
    /// Open connections. 10,000: stops a client from using up the host's file descriptors.
    pub connection_limit: usize,
    /// Open connections of one address, or one /64 of IPv6. 8,000: stops one client from taking all of them.
    pub peer_connection_limit: usize,
    /// Open event streams and WebSockets, which do not count as connections. 50,000: stops clients that never leave from
    /// using up the host's memory.
    pub stream_limit: usize,
    /// Those of one address. 20,000: stops one client from taking all of them.
    pub peer_stream_limit: usize,
    /// Connections of all kinds for which the process has file descriptors. The server finds that out.
    pub descriptor_limit: usize,
    /// Whether `/` shows the dashboard. True: it shows a caller nothing that other paths don't.
    pub dashboard: bool,
    /// Calls and deletions whose replies are waited for. 8,192: what one grain's mailbox bounds for a grain, this
    /// bounds for the host.
    pub call_limit: usize,
    /// The longest that a call may wait to start before it is refused. By default only its deadline limits the wait. A
    /// target keeps latency low under overload, at the price of refusing bursts.
    pub latency_target: Option<Duration>,
    /// How long a request's headers may take from their first byte. 10 s: stops clients that hold connections by
    /// sending a byte now and then.
    pub header_timeout: Duration,
    /// How long a connection may rest between requests. 75 s: longer than common clients keep theirs, so that the
    /// client is the one who closes.
    pub idle_timeout: Duration,
    /// How long a body may take; a further second is given for each 32 KiB that has come. 10 s.
    pub body_timeout: Duration,
    /// How long a client may take a reply's bytes. Each 32 KiB taken gives a further second. 10 s: stops clients that
    /// ask for much and read nothing from holding the host's memory.
    pub reply_timeout: Duration,
    /// A call's deadline when the caller names none. 10 s.
    pub default_deadline: Duration,
    /// The longest deadline that a caller may name. 60 s: stops callers from holding a place in a mailbox for ever.
    pub deadline_limit: Duration,
    /// How long open requests may go on when the host stops. 10 s.
    pub drain_timeout: Duration,
}

impl HttpConfig {
    /// The URL of a host that listens at `socket`.
    pub fn url(&self, socket: SocketAddr) -> HttpAddress {
        let is_tls = self.tls.is_some();
        HttpAddress { socket, is_tls }
    }

    /// The URL of the application's listener, if there is one.
    pub fn app_url(&self) -> Option<String> {
        self.app.listen.map(|socket| self.url(socket).to_string())
    }

    /// The settings of admission control for this many worker threads.
    pub fn admission(&self, threads: usize) -> Settings {
        let nanos = |target: Duration| u64::try_from(target.as_nanos()).unwrap_or(u64::MAX);
        Settings {
            target_nanos: self.latency_target.map(nanos),
            ..Settings::of_threads(threads)
        }
    }
}

impl Default for HttpConfig {
    fn default() -> HttpConfig {
        HttpConfig {
            allow_hosts: Vec::new(),
            allow_origins: Vec::new(),
            token_file: None,
            insecure: false,
            tls: None,
            users: Vec::new(),
            ca_file: None,
            user_rate: 100,
            dev_key: None,
            static_dir: None,
            app: AppConfig::default(),
            body_limit: BODY_LIMIT,
            module_limit: 16 << 20,
            body_memory_limit: 256 << 20,
            body_memory_wait: Duration::from_secs(1),
            depth_limit: 100,
            header_limit: 32 << 10,
            connection_limit: 10_000,
            peer_connection_limit: 8_000,
            stream_limit: 50_000,
            peer_stream_limit: 20_000,
            descriptor_limit: usize::MAX,
            dashboard: true,
            call_limit: 8_192,
            latency_target: None,
            header_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(75),
            body_timeout: Duration::from_secs(10),
            reply_timeout: Duration::from_secs(10),
            default_deadline: Duration::from_secs(10),
            deadline_limit: Duration::from_secs(60),
            drain_timeout: Duration::from_secs(10),
        }
    }
}

/// The application's listener, which is public and never grants service rights.
#[derive(Clone, Debug)]
pub struct AppConfig {
    /// None by default.
    pub listen: Option<SocketAddr>,
    /// Where plain HTTP is redirected to `listen`. None by default.
    pub redirect_listen: Option<SocketAddr>,
    /// Requests to handlers per second from one address without a user's token. 100: such requests can create grains.
    pub rate: u32,
    /// The peers whose `x-forwarded-for` and `x-forwarded-proto` are believed.
    pub proxies: Vec<IpNet>,
}

impl Default for AppConfig {
    fn default() -> AppConfig {
        AppConfig {
            listen: None,
            redirect_listen: None,
            rate: 100,
            proxies: Vec::new(),
        }
    }
}

/// An identity provider whose tokens a host accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserConfig {
    /// The required `iss`.
    pub issuer: String,
    /// A token's `aud` must contain one of these. Without `aud`, its `azp` or `client_id` must be one.
    pub audiences: Vec<String>,
    /// Precedes a token's `sub` in the user's subject, so that one provider cannot speak for another's users.
    pub subject_prefix: String,
    /// Where the keys are.
    pub keys: KeySource,
}

/// Where the keys for users' tokens come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// The JSON Web Key Set that this issuer's OpenID Connect discovery document names.
    Discovery(String),
    /// A JSON Web Key Set at a URL.
    JwksUrl(String),
    /// A JSON Web Key Set in a file.
    JwksFile(PathBuf),
    /// A PEM public key in a file.
    PublicKey(PathBuf),
    /// An HMAC secret in a file.
    Secret(PathBuf),
}

/// The key of the tokens that `granary dev` mints.
#[derive(Clone)]
pub struct DevKey(pub [u8; 32]);

impl fmt::Debug for DevKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DevKey")
    }
}
