//! Connection settings, from a URL, libpq's environment variables and its password file.
//!
//! No error repeats a part of the URL that could belong to a password.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use granary_base::text_file;
use percent_encoding::percent_decode_str;

/// The options, each with the variable that supplies its default.
const OPTIONS: [(&str, &str); 33] = [
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("application_name", "PGAPPNAME"),
    ("options", "PGOPTIONS"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("keepalives", ""),
    ("keepalives_idle", ""),
    ("keepalives_interval", ""),
    ("keepalives_count", ""),
    ("tcp_user_timeout", ""),
    ("fallback_application_name", ""),
    ("gssencmode", ""),
    ("ssl_min_protocol_version", ""),
    // These change nothing here: text is UTF-8, only the primary is used, and there is no GSSAPI or compression.
    ("client_encoding", ""),
    ("load_balance_hosts", ""),
    ("krbsrvname", ""),
    ("gsslib", ""),
    ("gssdelegation", ""),
    ("sslcompression", ""),
    ("sslsni", ""),
    // Providers add it for other clients. Granary works through a pooler anyway.
    ("pgbouncer", ""),
];
/// Options that the client library parses itself, with Granary's defaults. These notice a dead server within seconds.
const PASSED_ON: [(&str, Option<&str>); 7] = [
    ("application_name", Some("granary")),
    ("options", None),
    ("channel_binding", None),
    ("sslnegotiation", None),
    ("keepalives", None),
    ("keepalives_idle", Some("10")),
    ("keepalives_interval", Some("2")),
];
const ENCODE: &str = "percent-encode special characters in the user name and password";

/// How to connect to the database.
#[derive(Clone)]
pub struct Config {
    /// Tried in order, until one accepts writes.
    pub(crate) servers: Vec<tokio_postgres::Config>,
    /// The password file, and what to look up in it for each server.
    passfile: Option<(PathBuf, Vec<[String; 4]>)>,
    pub(crate) connect_timeout: Duration,
    pub(crate) tls: TlsSettings,
    /// The first server as `name:port`, unless it is a socket directory.
    pub(crate) address: Option<String>,
    location: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TlsSettings {
    pub(crate) verifies: Verifies,
    /// `None` for the system's root certificates.
    pub(crate) roots: Option<PathBuf>,
    /// The client's certificate and key.
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verifies {
    Nothing,
    Authority,
    Name,
}

struct Options(BTreeMap<&'static str, String>);

impl Config {
    /// Parses a `postgres://` URL. `variable` reads the environment, which supplies what the URL leaves out.
    pub fn parse(url: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Config, String> {
        let mut options = Options::of(url.trim())?;
        for (name, from) in OPTIONS.into_iter().filter(|(_, from)| !from.is_empty()) {
            if let Some(value) = variable(from).filter(|_| options.get(name).is_none()) {
                options.0.insert(name, value);
            }
        }
        options.add_default_files(&variable);
        let user = options.get("user").map(str::to_owned).or_else(|| variable("USER"));
        let user = user.ok_or("no user name: add one to the URL, or set PGUSER")?;
        let dbname = options.get("dbname").unwrap_or(&user);
        options.check_protection()?;
        let (mut common, tls) = options.common()?;
        common.user(&user).dbname(dbname);
        let passfile = options.password_file(&variable);
        let passwords = passfile.as_deref().map(read_passwords).transpose()?.unwrap_or_default();

        let (mut servers, mut shown, mut lookups) = (Vec::new(), Vec::new(), Vec::new());
        let addresses: Vec<&str> = options.get("hostaddr").iter().flat_map(|it| it.split(',')).collect();
        for (at, (host, port)) in options.servers()?.into_iter().enumerate() {
            let mut server = common.clone();
            server.host(host).port(port);
            if let Some(address) = addresses.get(at) {
                server.hostaddr(
                    address
                        .parse()
                        .map_err(|_| "invalid hostaddr: expected an IP address")?,
                );
            }
            let name = if host.starts_with('/') { "localhost" } else { host };
            let lookup = [name, &port.to_string(), dbname, &user].map(str::to_owned);
            let stored = || stored_password(&passwords, lookup.each_ref().map(String::as_str));
            if let Some(password) = options.get("password").map(str::to_owned).or_else(stored) {
                server.password(password);
            }
            servers.push(server);
            lookups.push(lookup);
            shown.push(match host.contains(':') {
                true => format!("[{host}]:{port}"),
                false => format!("{host}:{port}"),
            });
        }
        let seconds = options.number("connect_timeout")?.filter(|seconds| *seconds > 0);
        Ok(Config {
            servers,
            passfile: passfile.map(|path| (path, lookups)),
            connect_timeout: Duration::from_secs(seconds.unwrap_or(5).into()),
            tls,
            address: shown.first().filter(|first| !first.starts_with('/')).cloned(),
            location: format!("postgres://{user}@{}/{dbname}", shown.join(",").replace('/', "%2F")),
        })
    }

    /// Opens one connection to the primary, for uses other than the store. It closes when the second value is dropped.
    pub async fn connect(&self) -> Result<(tokio_postgres::Client, impl Send + use<>), crate::Error> {
        let pool = crate::pool::Pool::start(self)?;
        Ok((pool.clone().dedicated().await?, pool))
    }

    /// A server's settings with the password that the file holds now, so that it can be rotated without a restart.
    pub(crate) fn server(&self, at: usize) -> tokio_postgres::Config {
        let mut server = self.servers[at].clone();
        if let Some((path, lookups)) = &self.passfile
            && let Ok(passwords) = read_passwords(path)
            && let Some(password) = stored_password(&passwords, lookups[at].each_ref().map(String::as_str))
        {
            server.password(password);
        }
        server
    }
}

impl Options {
    fn of(url: &str) -> Result<Options, String> {
        let (_, rest) = (url.split_once("://"))
            .filter(|(scheme, _)| ["postgres", "postgresql"].contains(&&*scheme.to_ascii_lowercase()))
            .ok_or("expected a URL such as postgres://USER@HOST/DATABASE")?;
        let mut options = Options(BTreeMap::new());
        // A password may contain `?` and `@`, and so may an option's value.
        let is_query = |at: &usize| {
            OPTIONS
                .iter()
                .any(|(name, _)| rest[at + 1..].starts_with(&format!("{name}=")))
        };
        let query = rest.match_indices('?').map(|(at, _)| at).find(is_query);
        let end = rest.find('/').into_iter().chain(query).min().unwrap_or(rest.len());
        let (credentials, rest) = match rest[..end].rfind('@') {
            Some(at) => (&rest[..at], &rest[at + 1..]),
            None => ("", rest),
        };
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (servers, dbname) = rest.split_once('/').unwrap_or((rest, ""));
        if dbname.contains('@') {
            return Err(format!("the URL has `@` after `/`: {ENCODE}"));
        }
        let (hosts, ports): (Vec<_>, Vec<_>) = servers.split(',').map(split_port).unzip();
        let (hosts, ports) = (hosts.join(","), ports.join(","));
        let ports = if ports.contains(|c| c != ',') { &ports } else { "" };
        for (name, value) in [
            ("user", user),
            ("password", password),
            ("host", &hosts),
            ("port", ports),
            ("dbname", dbname),
        ] {
            options.0.insert(name, decoded(value)?);
        }
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = match pair.split_once('=') {
                Some(("ssl", "true")) => ("sslmode", "require"),
                Some(pair) => pair,
                None => return Err(format!("expected NAME=VALUE after `?`: {ENCODE}")),
            };
            let Some((name, _)) = OPTIONS.iter().find(|(known, _)| *known == name) else {
                let shown = if query.contains('@') { "" } else { name };
                return Err(format!(
                    "unknown option `{shown}` in the URL; docs/operations/postgres.md lists the options"
                ));
            };
            options.0.insert(name, decoded(value)?);
        }
        // After a mistyped separator, a password is part of a value that messages show.
        let mut shown = options.0.iter().filter(|(name, _)| **name != "password");
        if shown.any(|(_, value)| value.to_ascii_lowercase().contains("password=")) {
            return Err("the URL's first option must follow `?`, and the others `&`".to_owned());
        }
        Ok(options)
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn number(&self, name: &str) -> Result<Option<u32>, String> {
        let number = self.get(name).map(|text| text.trim().parse()).transpose();
        number.map_err(|_| format!("invalid {name}: expected a whole number"))
    }

    fn servers(&self) -> Result<Vec<(&str, u16)>, String> {
        let hosts = self.get("host").or(self.get("hostaddr"));
        let hosts = hosts.ok_or("no server: add one to the URL, or set PGHOST")?;
        let ports: Vec<&str> = self.get("port").unwrap_or("").split(',').collect();
        let server = |(at, host)| match ports.get(at).unwrap_or(&ports[0]).trim() {
            "" => Ok((host, 5432)),
            port => (port.parse().map(|port| (host, port)))
                .map_err(|_| format!("invalid port: expected a number; {ENCODE}")),
        };
        hosts.split(',').map(str::trim).enumerate().map(server).collect()
    }

    /// Uses the files in `~/.postgresql` where libpq would need them.
    fn add_default_files(&mut self, variable: impl Fn(&str) -> Option<String>) {
        let file =
            |name: &str| Some(format!("{}/.postgresql/{name}", variable("HOME")?)).filter(|it| Path::new(it).exists());
        let verifies = self.get("sslmode").is_some_and(|mode| mode.starts_with("verify-"));
        if let Some(roots) = file("root.crt").filter(|_| verifies && self.get("sslrootcert").is_none()) {
            self.0.insert("sslrootcert", roots);
        }
        let wants_identity =
            self.get("sslmode") != Some("disable") && self.get("sslcert").or(self.get("sslkey")).is_none();
        let identity = file("postgresql.crt").zip(file("postgresql.key"));
        if let Some((certificate, key)) = identity.filter(|_| wants_identity) {
            // These files may be meant only for psql, which can ask for a passphrase.
            match crate::tls::identity(certificate.as_ref(), key.as_ref()) {
                Ok(_) => self.0.extend([("sslcert", certificate), ("sslkey", key)]),
                Err(why) => tracing::warn!(why, "ignoring the client certificate in ~/.postgresql"),
            }
        }
    }

    /// Refuses the options that ask for a protection which Granary does not give.
    fn check_protection(&self) -> Result<(), String> {
        if self.get("gssencmode") == Some("require") {
            return Err("gssencmode=require is not supported: use sslmode=verify-full".into());
        }
        match self
            .get("ssl_min_protocol_version")
            .is_some_and(|version| version.ends_with("1.3"))
        {
            true => Err("ssl_min_protocol_version above TLSv1.2 is not supported: set it on the server".into()),
            false => Ok(()),
        }
    }

    /// The settings that all servers share.
    fn common(&self) -> Result<(tokio_postgres::Config, TlsSettings), String> {
        let roots = self.get("sslrootcert");
        let default = if roots == Some("system") {
            "verify-full"
        } else {
            "prefer"
        };
        // As in libpq, a root certificate makes the weaker modes verify the authority.
        let weak = roots.map_or(Verifies::Nothing, |_| Verifies::Authority);
        let (mode, verifies) = match self.get("sslmode").unwrap_or(default) {
            "disable" => ("disable", Verifies::Nothing),
            "allow" | "prefer" => ("prefer", weak),
            "require" => ("require", weak),
            "verify-ca" => ("require", Verifies::Authority),
            "verify-full" => ("require", Verifies::Name),
            _ => {
                return Err(
                    "invalid sslmode: expected disable, allow, prefer, require, verify-ca or verify-full".into(),
                );
            }
        };
        let roots = roots.filter(|roots| *roots != "system").map(PathBuf::from);
        if verifies == Verifies::Authority && roots.is_none() {
            // Anybody can get a certificate from a public authority.
            return Err("without a file in sslrootcert, only sslmode=verify-full can verify the server".into());
        }
        let identity = match (self.get("sslcert"), self.get("sslkey")) {
            (Some(certificate), key) => Some((certificate.into(), key.unwrap_or(certificate).into())),
            (None, Some(_)) => return Err("sslkey requires sslcert".into()),
            (None, None) => None,
        };
        if !matches!(
            self.get("target_session_attrs"),
            None | Some("any" | "read-write" | "primary")
        ) {
            return Err("invalid target_session_attrs: Granary needs the primary, so use read-write".into());
        }
        let mut text = format!("sslmode={mode}");
        for (name, default) in PASSED_ON {
            if let Some(value) = self.get(name).or(default) {
                text += &format!(" {name}='{}'", value.replace('\\', "\\\\").replace('\'', "\\'"));
            }
        }
        let parsed = text.parse::<tokio_postgres::Config>();
        let mut config = parsed.map_err(|error| crate::error::Error::from(error).to_string())?;
        config.keepalives_retries(self.number("keepalives_count")?.unwrap_or(5));
        let timeout_ms = self.number("tcp_user_timeout")?.unwrap_or(20_000);
        config.tcp_user_timeout(Duration::from_millis(timeout_ms.into()));
        Ok((
            config,
            TlsSettings {
                verifies,
                roots,
                identity,
            },
        ))
    }

    /// The password file, if one is needed.
    fn password_file(&self, variable: impl Fn(&str) -> Option<String>) -> Option<PathBuf> {
        let default = || Some(Path::new(&variable("HOME")?).join(".pgpass")).filter(|path| path.exists());
        let path = self.get("passfile").map(PathBuf::from).or_else(default);
        path.filter(|_| self.get("password").is_none())
    }
}

fn read_passwords(path: &Path) -> Result<String, String> {
    let unreadable = |error| format!("cannot read the password file {}: {error}", path.display());
    if path.metadata().map_err(unreadable)?.permissions().mode() & 0o007 != 0 {
        return Err(format!(
            "the password file {} is open to all users: run chmod 600 on it",
            path.display()
        ));
    }
    text_file::read(path).map_err(unreadable)
}

fn decoded(text: &str) -> Result<String, String> {
    let text = percent_decode_str(text)
        .decode_utf8()
        .ok()
        .filter(|text| !text.contains('\0'));
    Ok(text
        .ok_or(format!("the URL has an invalid percent escape: {ENCODE}"))?
        .into_owned())
}

/// Splits `name:port` or `[address]:port`. The port may be missing.
fn split_port(server: &str) -> (&str, &str) {
    match server.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, port)) => (address, port.trim_start_matches(':')),
        None => server.split_once(':').unwrap_or((server, "")),
    }
}

/// The password of the first line `host:port:database:user:password` that matches. `*` matches anything, and a
/// backslash escapes the next character.
fn stored_password(file: &str, wanted: [&str; 4]) -> Option<String> {
    file.lines().map(str::trim_start).find_map(|line| {
        let (mut fields, mut chars) = (vec![String::new()], line.chars());
        while let Some(c) = chars.next() {
            match c {
                ':' if fields.len() < 5 => fields.push(String::new()),
                '\\' => fields.last_mut()?.push(chars.next().unwrap_or(c)),
                c => fields.last_mut()?.push(c),
            }
        }
        let matches = fields
            .iter()
            .zip(wanted)
            .all(|(field, wanted)| field == "*" || field == wanted);
        fields.into_iter().nth(4).filter(|_| matches)
    })
}

/// The URL without the password and the options.
impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.location)
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Config").field(&self.location).finish()
    }
}

/// Reads any bytes as a password file, and as the rest of a URL with a password. Panics if that password is shown.
pub fn fuzz_url(bytes: &[u8]) {
    const PASSWORD: &str = "hunter2";
    let text = String::from_utf8_lossy(bytes);
    stored_password(&text, ["db", "5432", "app", "app"]);
    // Must not read the files that an input names.
    if !text.contains("passfile") && !percent_decode_str(&text).decode_utf8_lossy().contains(PASSWORD) {
        let parsed = Config::parse(&format!("postgres://app:{PASSWORD}@{text}"), |_| None);
        assert!(!format!("{parsed:?}").contains(PASSWORD));
    }
}
