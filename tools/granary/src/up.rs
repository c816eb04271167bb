//! `granary up`: a host.
//!
//! Settings come from flags, then the environment, then `granary.toml`, then defaults.

#[cfg(test)]
mod file_tests;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::{Args, Command, Parser};
use granary_host::config::{DatabaseConfig, HostConfig};
use granary_host::snapshot::Choice;
use granary_host::wasm::{CompilerPlace, ModuleLimits};

use crate::app::App;
use crate::archive_flags::ArchiveFlags;
use crate::blob_flags::BlobFlags;
use crate::file::{self, File};
use crate::http_limits::HttpLimits;
use crate::logging::Form;
use crate::membership::Membership;
use crate::otlp::Traces;
use crate::outgoing::Outgoing;
use crate::serving::{self, Settings};
use crate::sources::{Given, Sources};
use crate::tls::{self, Tls};
use crate::users::Users;
use crate::{COMPILE_CHILD, Failure, flags, script, static_dir, units};

/// Start a host
#[derive(Args, Debug)]
pub(crate) struct Up {
    #[command(flatten)]
    given: Given,
    /// Data directory [default: granary-data]
    #[arg(long, env = "GRANARY_DATA", value_name = "DIR")]
    data: Option<PathBuf>,
    /// Keep all state in this PostgreSQL database instead of the data directory. Hosts with the same one form a cluster
    #[arg(long, env = "GRANARY_STORAGE", value_name = "URL", hide_env_values = true)]
    storage: Option<String>,
    /// HTTP listen address [default: 127.0.0.1:7777]
    #[arg(long, env = "GRANARY_LISTEN", value_name = "ADDR")]
    listen: Option<String>,
    /// Require an access token from this file. Each line is `NAME TOKEN [SCOPE[:PREFIX]...]`; scopes are call, read, deploy and admin
    #[arg(long, env = "GRANARY_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Allow listening on a non-loopback address without access tokens
    #[arg(long, env = "GRANARY_INSECURE")]
    insecure: bool,
    #[command(flatten)]
    tls: Tls,
    #[command(flatten)]
    users: Users,
    #[command(flatten)]
    app: App,
    /// PEM certificates to trust for the trace collector and the identity provider, in addition to the system's
    #[arg(long, env = "GRANARY_CA_FILE", value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Serve the files in this directory to anybody, on the application's listener; needs --app-listen
    #[arg(long = "static", env = "GRANARY_STATIC", value_name = "DIR")]
    static_dir: Option<PathBuf>,
    /// Disable the dashboard at `/`
    #[arg(long, env = "GRANARY_NO_DASHBOARD")]
    no_dashboard: bool,
    /// Host name to accept in requests, in addition to localhost and the host's IP addresses
    #[arg(long, env = "GRANARY_ALLOW_HOST", value_name = "NAME", value_delimiter = ',')]
    allow_host: Vec<String>,
    /// Origin allowed to make cross-origin (CORS) requests; `*` stands for subdomains or for the port
    #[arg(long, env = "GRANARY_ALLOW_ORIGIN", value_name = "ORIGIN", value_delimiter = ',')]
    allow_origin: Vec<String>,
    /// Dirty page tracking method: auto, userfaultfd or compare
    #[arg(long, env = "GRANARY_DIRTY_TRACKING", value_name = "METHOD")]
    dirty_tracking: Option<String>,
    /// Maximum memory per grain [default: 64MiB]
    #[arg(long, env = "GRANARY_MEMORY_LIMIT", value_name = "BYTES")]
    memory_limit: Option<String>,
    /// Memory budget of the host [default: 60% of physical memory or of the cgroup limit]
    #[arg(long, env = "GRANARY_MEMORY_BUDGET", value_name = "BYTES")]
    memory_budget: Option<String>,
    /// Maximum number of grains in memory [default: as many as fit in the memory budget]
    #[arg(long, env = "GRANARY_MAX_RESIDENT", value_name = "N")]
    max_resident: Option<usize>,
    /// Maximum CPU time per turn [default: 5s]
    #[arg(long, env = "GRANARY_TURN_LIMIT", value_name = "DURATION")]
    turn_limit: Option<String>,
    /// Maximum CPU time to save or load a state, per 4MiB of the grain's memory [default: the turn limit]
    #[arg(long, env = "GRANARY_UPGRADE_TIMEOUT", value_name = "DURATION")]
    upgrade_timeout: Option<String>,
    /// Evict a grain from memory after it has been idle this long [default: 5m]
    #[arg(long, env = "GRANARY_IDLE_TIMEOUT", value_name = "DURATION")]
    idle_timeout: Option<String>,
    /// How long a planned stop or restart waits for grains' outgoing requests that are under way [default: 10s]
    #[arg(long, env = "GRANARY_STOP_GRACE", value_name = "DURATION")]
    stop_grace: Option<String>,
    /// Time between two background checks of all stored data [default: 24h]
    #[arg(long, env = "GRANARY_SCRUB_INTERVAL", value_name = "DURATION")]
    scrub_interval: Option<String>,
    /// Maximum number of queued requests per grain [default: 1024]
    #[arg(long, env = "GRANARY_MAILBOX_MESSAGES", value_name = "N")]
    mailbox_messages: Option<usize>,
    /// Maximum total size of queued requests per grain [default: 4MiB]
    #[arg(long, env = "GRANARY_MAILBOX_BYTES", value_name = "BYTES")]
    mailbox_bytes: Option<String>,
    /// Time limit for compiling a module [default: 60s]
    #[arg(long, env = "GRANARY_COMPILE_DEADLINE", value_name = "DURATION")]
    compile_deadline: Option<String>,
    /// Memory limit for compiling a module [default: 2GiB]
    #[arg(long, env = "GRANARY_COMPILE_MEMORY", value_name = "BYTES")]
    compile_memory: Option<String>,
    /// Maximum size of a function in a module [default: 128KiB, at most 7654321]
    #[arg(long, env = "GRANARY_FUNCTION_LIMIT", value_name = "BYTES")]
    function_limit: Option<String>,
    /// Format of the log on stderr: text, or json (one object per line) [default: text]
    #[arg(long, env = "GRANARY_LOG_FORMAT", value_name = "FORMAT")]
    log_format: Option<String>,
    /// Print a join token for one new host, valid for an hour
    #[arg(long)]
    print_token: bool,
    #[command(flatten)]
    traces: Traces,
    #[command(flatten)]
    cluster: Membership,
    #[command(flatten)]
    http: Box<HttpLimits>,
    #[command(flatten)]
    outgoing: Outgoing,
    #[command(flatten)]
    archive: Box<ArchiveFlags>,
    #[command(flatten)]
    blobs: Box<BlobFlags>,
    /// Host configuration file [default: granary.toml, if it exists]
    #[arg(long, env = "GRANARY_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Makes the application's address from the API's, if no setting gives one.
    #[arg(skip)]
    default_app_listen: Option<fn(SocketAddr) -> SocketAddr>,
}

impl Up {
    pub(crate) fn run(self) -> Result<(), Failure> {
        serving::run(|config_text| self.settings_with(config_text), |_| {})
    }

    /// The flags of a host that's alone.
    pub(crate) fn alone(listen: &str, data: &Path) -> Up {
        let flags = ["--alone", "--listen", listen, "--data"].map(OsString::from);
        Up::of(flags.into_iter().chain([data.into()]))
    }

    /// The same flags with `--allow-origin` for each of these.
    pub(crate) fn allowing_origins(self, allow_origin: Vec<String>) -> Up {
        Up { allow_origin, ..self }
    }

    /// The same flags with this `--static`.
    pub(crate) fn serving_files(self, static_dir: Option<PathBuf>) -> Up {
        Up { static_dir, ..self }
    }

    /// The same flags with this `--app-listen`, and a default for it.
    pub(crate) fn serving_app(mut self, listen: Option<String>, default: fn(SocketAddr) -> SocketAddr) -> Up {
        self.default_app_listen = Some(default);
        self.app.listen = listen;
        self
    }

    /// These flags, with what the environment says of the others.
    pub(crate) fn of(flags: impl IntoIterator<Item = OsString>) -> Up {
        #[derive(Parser)]
        #[command(mut_args(flags::lenient_arg))]
        struct Line {
            #[command(flatten)]
            up: Up,
        }
        Line::parse_from(std::iter::once("up".into()).chain(flags)).up
    }

    /// The settings, with those of the file.
    pub(crate) fn settings(self) -> Result<Settings, Failure> {
        self.settings_with(None)
    }

    /// The settings, with `config_text` in place of the file's text if it is given.
    pub(crate) fn settings_with(self, config_text: Option<String>) -> Result<Settings, Failure> {
        let flags = Up::augment_args(Command::new("up"));
        let mut sources = Sources::new(&flags, &self.given);
        let (file, config_text) = file::read(self.config.as_deref(), config_text, &flags, &mut sources)?;
        let usage = |message: String| Failure::Usage(sources.explain(&message));
        let print_token = self.print_token;
        let form = self.log_format.as_deref().or(file.log_format.as_deref());
        let log = Form::of(form).map_err(usage)?;
        let collector = self
            .traces
            .clone()
            .collector(file.traces.clone(), |name| std::env::var(name).ok())
            .map_err(usage)?;
        let key_files = [
            self.archive.key_file(&file.archive),
            self.outgoing.secret_key_file.clone(),
            file.outgoing.secret_key_file.clone(),
            self.outgoing.previous_secret_key_file.clone(),
            file.outgoing.previous_secret_key_file.clone(),
            self.cluster.secret_file.clone(),
            file.cluster.secret_file.clone(),
        ];
        let default_app_listen = self.default_app_listen;
        let mut config = self.config(file).map_err(usage)?;
        config.http.app.listen = config
            .http
            .app
            .listen
            .or_else(|| Some(default_app_listen?(config.listen)));
        static_dir::check(&config, &key_files).map_err(usage)?;
        config
            .http
            .ca_file
            .as_deref()
            .map(tls::read_roots)
            .transpose()
            .map_err(usage)?;
        config.wasm.shared_cache = script::machine_code_cache(&config.data);
        config.sampling = collector.as_ref().map(|collector| collector.sampling);
        let variables = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        Ok(Settings {
            config,
            config_text,
            sources,
            log,
            print_token,
            collector,
            misspelled: flags::misspelled_variables(&flags, variables),
        })
    }

    fn config(self, file: File) -> Result<HostConfig, String> {
        let data = self.data.or(file.data).unwrap_or("granary-data".into());
        let mut config = HostConfig::new(data);
        config.wasm.compiler.place = CompilerPlace::Child {
            // This very program, also when another has taken its place on the disk meanwhile.
            program: "/proc/self/exe".into(),
            args: vec![COMPILE_CHILD.to_owned()],
        };
        let time = |flag, text: Option<String>, default| text.map_or(Ok(default), |it| units::timeout_of(flag, &it));
        let deadline = self.compile_deadline.or(file.compile_deadline);
        config.wasm.compiler.deadline = time("--compile-deadline", deadline, config.wasm.compiler.deadline)?;
        if let Some(limit) = self.compile_memory.or(file.compile_memory) {
            config.wasm.compiler.memory = units::bytes_of("--compile-memory", &limit)?;
        }
        if let Some(limit) = self.function_limit.or(file.function_limit) {
            config.wasm.module.body_bytes = function_length(&limit)?;
        }
        if let Some(listen) = self.listen.or(file.listen) {
            config.listen = units::resolve("--listen", &listen)?;
        }
        config.http.token_file = self.token_file.or(file.token_file);
        config.http.insecure = self.insecure || file.insecure.unwrap_or(false);
        config.http.dashboard = !self.no_dashboard && file.dashboard.unwrap_or(true);
        self.http.apply(file.http, &mut config.http)?;
        self.users.apply(file.users, &mut config.http)?;
        config.http.tls = self.tls.files(file.tls)?;
        self.app.apply(file.app, &mut config.http)?;
        config.http.ca_file = self.ca_file.or(file.ca_file);
        config.http.static_dir = self.static_dir.or(file.static_dir);
        // Not less than before: modules that were deployed once have to be read at every start.
        config.wasm.module.bytes = config.wasm.module.bytes.max(config.http.module_limit);
        config.wasm.admit_responses_of(config.http.body_limit);
        config.http.allow_hosts = one_of(self.allow_host, file.allow_host);
        config.http.allow_origins = one_of(self.allow_origin, file.allow_origin);
        if let Some(how) = self.dirty_tracking.or(file.dirty_tracking) {
            config.snapshot.choice = dirty_choice(&how)?;
        }
        if let Some(limit) = self.memory_limit.or(file.memory_limit) {
            config.wasm.memory_limit = memory_limit(&limit)?;
        }
        if let Some(budget) = self.memory_budget.or(file.memory_budget) {
            config.memory.budget = Some(units::bytes_of("--memory-budget", &budget)?);
        }
        if let Some(count) = self.max_resident.or(file.max_resident) {
            if count == 0 {
                return Err(units::invalid("--max-resident", "0", "must be at least 1"));
            }
            config.wasm.max_instances = count;
            config.memory.max_resident = Some(count);
        }
        let turn = self.turn_limit.or(file.turn_limit);
        config.wasm.turn_cpu = time("--turn-limit", turn, config.wasm.turn_cpu)?;
        let upgrade = self.upgrade_timeout.or(file.upgrade_timeout);
        config.upgrade_timeout = time("--upgrade-timeout", upgrade, config.wasm.turn_cpu)?;
        let idle = self.idle_timeout.or(file.idle_timeout);
        config.idle_timeout = time("--idle-timeout", idle, config.idle_timeout)?;
        config.stop_grace = time("--stop-grace", self.stop_grace.or(file.stop_grace), config.stop_grace)?;
        let scrub = self.scrub_interval.or(file.scrub_interval);
        config.scrub_interval = time("--scrub-interval", scrub, config.scrub_interval)?;
        if let Some(count) = self.mailbox_messages.or(file.mailbox_messages) {
            config.limits.mailbox_messages = count;
        }
        if let Some(limit) = self.mailbox_bytes.or(file.mailbox_bytes) {
            config.limits.mailbox_bytes = units::bytes_of("--mailbox-bytes", &limit)?;
        }
        self.outgoing.apply(file.outgoing, &mut config)?;
        config.archive = self.archive.config(file.archive)?;
        config.blobs = self.blobs.config(file.blobs, &config.data, config.archive.is_some())?;
        config.database = self.storage.or(file.storage).as_deref().map(database).transpose()?;
        let has_database = config.database.is_some();
        config.cluster = self.cluster.settings(file.cluster, config.listen, has_database)?;
        // Probes are exempt from `--allow-host`, so a client would find the address good and then have its calls refused.
        config.http.allow_hosts.extend(config.direct_url());
        Ok(config)
    }
}

/// The settings for `--storage`, completed from the `PG*` variables.
pub(crate) fn database(url: &str) -> Result<DatabaseConfig, String> {
    let parsed = DatabaseConfig::parse(url, |name| std::env::var(name).ok());
    parsed.map_err(|why| format!("invalid --storage: {why}"))
}

fn dirty_choice(how: &str) -> Result<Choice, String> {
    match how.to_ascii_lowercase().as_str() {
        "auto" => Ok(Choice::Auto),
        "userfaultfd" => Ok(Choice::Userfaultfd),
        "compare" => Ok(Choice::Compare),
        _ => Err(format!(
            "invalid --dirty-tracking `{how}`: expected auto, userfaultfd or compare"
        )),
    }
}

fn one_of(flags: Vec<String>, file: Option<Vec<String>>) -> Vec<String> {
    if flags.is_empty() {
        file.unwrap_or_default()
    } else {
        flags
    }
}

/// Rounds down to whole WebAssembly pages, which sizes such as `512MB` are not.
fn memory_limit(text: &str) -> Result<usize, String> {
    const PAGE: usize = 64 << 10;
    match units::bytes_of("--memory-limit", text)? {
        bytes if (PAGE..=4 << 30).contains(&bytes) => Ok(bytes / PAGE * PAGE),
        _ => Err(units::invalid("--memory-limit", text, "must be from 64KiB to 4GiB")),
    }
}

fn function_length(text: &str) -> Result<usize, String> {
    let (flag, longest) = ("--function-limit", ModuleLimits::LONGEST_BODY);
    match units::bytes_of(flag, text)? {
        0 => Err(units::invalid(flag, text, "must be larger than 0")),
        bytes if bytes <= longest => Ok(bytes),
        _ => Err(units::invalid(
            flag,
            text,
            &format!("WebAssembly allows at most {longest} bytes"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use clap::{CommandFactory, Parser};

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        up: Up,
    }

    fn settings(line: &str, file: File) -> Result<HostConfig, String> {
        Line::try_parse_from(line.split(' ')).unwrap().up.config(file)
    }

    #[test]
    fn flags_win_over_the_file_and_the_file_over_defaults() {
        let file = || File {
            idle_timeout: Some("1s".into()),
            max_resident: Some(7),
            ..File::default()
        };
        let config = settings("up --idle-timeout 2s", file()).unwrap();
        assert_eq!(config.idle_timeout, Duration::from_secs(2));
        assert_eq!((config.wasm.max_instances, config.memory.max_resident), (7, Some(7)));
        assert_eq!(config.listen, SocketAddr::from(([127, 0, 0, 1], 7777)));
    }

    #[test]
    fn two_flags_of_nearly_one_name_are_two() {
        let config = settings("up --idle-timeout 2s --http-idle-timeout 3s", File::default()).unwrap();
        assert_eq!(
            (config.idle_timeout, config.http.idle_timeout),
            (Duration::from_secs(2), Duration::from_secs(3))
        );
        Line::command().debug_assert();
    }

    #[test]
    fn limits_of_modules_are_an_operators_choice() {
        let config = settings("up", File::default()).unwrap();
        assert_eq!(config.wasm.module.body_bytes, 128 << 10);
        assert_eq!(config.wasm.module.bytes, 16 << 20);
        let config = settings("up --function-limit 1MiB --http-module-limit 32MiB", File::default()).unwrap();
        assert_eq!(config.wasm.module.body_bytes, 1 << 20);
        assert_eq!(config.wasm.module.bytes, 32 << 20);
        let config = settings("up --http-module-limit 1MiB", File::default()).unwrap();
        assert_eq!(config.wasm.module.bytes, 16 << 20, "what is stored has passed it once");
    }

    #[test]
    fn nonsense_is_refused_with_what_would_be_right() {
        for (line, word) in [
            ("up --dirty-tracking magic", "userfaultfd"),
            ("up --listen nowhere", "HOST:PORT"),
            ("up --memory-limit 5M", "--memory-limit `5M`: `M` is ambiguous; use MiB"),
            ("up --idle-timeout 0s", "longer"),
            ("up --function-limit 0", "larger"),
            ("up --function-limit 8MiB", "at most 7654321 bytes"),
        ] {
            let error = settings(line, File::default()).unwrap_err();
            assert!(error.contains(word), "{line}: {error}");
        }
    }
}
