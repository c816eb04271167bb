//! Limits that a host sets its callers: flags of `granary up`, and the section `[http]` of `granary.toml`.
//!
//! One list for both, so that neither has a limit that the other lacks. `granary_host::http::HttpConfig` says what each
//! limit stops.

use std::time::Duration;

use clap::Args;
use granary_host::http::HttpConfig;
use serde::Deserialize;

use crate::units;

/// Limits of the HTTP side; those that aren't set stay as they are.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub(crate) struct HttpLimits {
    /// Maximum request body size [default: 8MiB]
    #[arg(
        id = "http-body-limit",
        long = "http-body-limit",
        env = "GRANARY_HTTP_BODY_LIMIT",
        value_name = "BYTES"
    )]
    body_limit: Option<String>,
    /// Maximum module size [default: 16MiB]
    #[arg(
        id = "http-module-limit",
        long = "http-module-limit",
        env = "GRANARY_HTTP_MODULE_LIMIT",
        value_name = "BYTES"
    )]
    module_limit: Option<String>,
    /// Total memory for large request and response bodies [default: 256MiB]
    #[arg(
        id = "http-memory",
        long = "http-memory",
        env = "GRANARY_HTTP_MEMORY",
        value_name = "BYTES"
    )]
    memory: Option<String>,
    /// Maximum JSON nesting depth of arguments [default: 100]
    #[arg(
        id = "http-depth-limit",
        long = "http-depth-limit",
        env = "GRANARY_HTTP_DEPTH_LIMIT",
        value_name = "N"
    )]
    depth_limit: Option<usize>,
    /// Maximum size of the request line and headers, at least 8KiB [default: 32KiB]
    #[arg(
        id = "http-header-limit",
        long = "http-header-limit",
        env = "GRANARY_HTTP_HEADER_LIMIT",
        value_name = "BYTES"
    )]
    header_limit: Option<String>,
    /// Maximum number of open connections [default: 10000]
    #[arg(
        id = "http-connections",
        long = "http-connections",
        env = "GRANARY_HTTP_CONNECTIONS",
        value_name = "N"
    )]
    connections: Option<usize>,
    /// Maximum number of open connections per client address [default: 8000]
    #[arg(
        id = "http-peer-connections",
        long = "http-peer-connections",
        env = "GRANARY_HTTP_PEER_CONNECTIONS",
        value_name = "N"
    )]
    peer_connections: Option<usize>,
    /// Maximum number of open event streams and WebSockets, which do not count as connections [default: 50000]
    #[arg(
        id = "http-streams",
        long = "http-streams",
        env = "GRANARY_HTTP_STREAMS",
        value_name = "N"
    )]
    streams: Option<usize>,
    /// Maximum number of open event streams and WebSockets per client address [default: 20000]
    #[arg(
        id = "http-peer-streams",
        long = "http-peer-streams",
        env = "GRANARY_HTTP_PEER_STREAMS",
        value_name = "N"
    )]
    peer_streams: Option<usize>,
    /// Maximum number of calls in flight [default: 8192]
    #[arg(id = "http-calls", long = "http-calls", env = "GRANARY_HTTP_CALLS", value_name = "N")]
    calls: Option<usize>,
    /// Maximum time a call may be queued before it is rejected [default: half of its deadline]
    #[arg(
        id = "http-latency",
        long = "http-latency",
        env = "GRANARY_HTTP_LATENCY",
        value_name = "DURATION"
    )]
    latency: Option<String>,
    /// Timeout for reading request headers [default: 10s]
    #[arg(
        id = "http-header-timeout",
        long = "http-header-timeout",
        env = "GRANARY_HTTP_HEADER_TIMEOUT",
        value_name = "DURATION"
    )]
    header_timeout: Option<String>,
    /// Timeout for reading a request body, plus one second per 32KiB [default: 10s]
    #[arg(
        id = "http-body-timeout",
        long = "http-body-timeout",
        env = "GRANARY_HTTP_BODY_TIMEOUT",
        value_name = "DURATION"
    )]
    body_timeout: Option<String>,
    /// Timeout for sending a response, plus one second per 32KiB [default: 10s]
    #[arg(
        id = "http-reply-timeout",
        long = "http-reply-timeout",
        env = "GRANARY_HTTP_REPLY_TIMEOUT",
        value_name = "DURATION"
    )]
    reply_timeout: Option<String>,
    /// Timeout for idle connections [default: 75s]
    #[arg(
        id = "http-idle-timeout",
        long = "http-idle-timeout",
        env = "GRANARY_HTTP_IDLE_TIMEOUT",
        value_name = "DURATION"
    )]
    idle_timeout: Option<String>,
    /// Deadline for calls that do not set one [default: 10s]
    #[arg(
        id = "http-deadline",
        long = "http-deadline",
        env = "GRANARY_HTTP_DEADLINE",
        value_name = "DURATION"
    )]
    deadline: Option<String>,
    /// Maximum deadline that a caller may set [default: 60s]
    #[arg(
        id = "http-deadline-limit",
        long = "http-deadline-limit",
        env = "GRANARY_HTTP_DEADLINE_LIMIT",
        value_name = "DURATION"
    )]
    deadline_limit: Option<String>,
}

/// The room that hyper needs to read any request.
const SMALLEST_HEADER_LIMIT: usize = 8 << 10;

impl HttpLimits {
    /// Sets each limit that is given here, else in the file.
    pub(crate) fn apply(self, file: HttpLimits, config: &mut HttpConfig) -> Result<(), String> {
        self.clone().apply_durations(file.clone(), config)?;
        size(
            "--http-body-limit",
            &mut config.body_limit,
            self.body_limit.or(file.body_limit),
        )?;
        size(
            "--http-module-limit",
            &mut config.module_limit,
            self.module_limit.or(file.module_limit),
        )?;
        size(
            "--http-memory",
            &mut config.body_memory_limit,
            self.memory.or(file.memory),
        )?;
        size(
            "--http-header-limit",
            &mut config.header_limit,
            self.header_limit.or(file.header_limit),
        )?;
        count(
            "--http-depth-limit",
            &mut config.depth_limit,
            self.depth_limit.or(file.depth_limit),
        )?;
        count(
            "--http-connections",
            &mut config.connection_limit,
            self.connections.or(file.connections),
        )?;
        count(
            "--http-peer-connections",
            &mut config.peer_connection_limit,
            self.peer_connections.or(file.peer_connections),
        )?;
        count(
            "--http-streams",
            &mut config.stream_limit,
            self.streams.or(file.streams),
        )?;
        let peer_streams = self.peer_streams.or(file.peer_streams);
        count("--http-peer-streams", &mut config.peer_stream_limit, peer_streams)?;
        count("--http-calls", &mut config.call_limit, self.calls.or(file.calls))?;
        if config.header_limit < SMALLEST_HEADER_LIMIT {
            return Err("--http-header-limit must be at least 8KiB".to_owned());
        }
        Ok(())
    }

    fn apply_durations(self, file: HttpLimits, config: &mut HttpConfig) -> Result<(), String> {
        if let Some(text) = self.latency.or(file.latency) {
            config.latency_target = Some(units::timeout_of("--http-latency", &text)?);
        }
        time(
            "--http-header-timeout",
            &mut config.header_timeout,
            self.header_timeout.or(file.header_timeout),
        )?;
        time(
            "--http-body-timeout",
            &mut config.body_timeout,
            self.body_timeout.or(file.body_timeout),
        )?;
        time(
            "--http-reply-timeout",
            &mut config.reply_timeout,
            self.reply_timeout.or(file.reply_timeout),
        )?;
        time(
            "--http-idle-timeout",
            &mut config.idle_timeout,
            self.idle_timeout.or(file.idle_timeout),
        )?;
        time(
            "--http-deadline",
            &mut config.default_deadline,
            self.deadline.or(file.deadline),
        )?;
        time(
            "--http-deadline-limit",
            &mut config.deadline_limit,
            self.deadline_limit.or(file.deadline_limit),
        )?;
        if config.default_deadline > config.deadline_limit {
            return Err("--http-deadline must not exceed --http-deadline-limit".to_owned());
        }
        Ok(())
    }
}

fn size(flag: &str, setting: &mut usize, text: Option<String>) -> Result<(), String> {
    if let Some(text) = text {
        *setting = units::bytes_of(flag, &text)?;
    }
    Ok(())
}

fn count(flag: &str, setting: &mut usize, number: Option<usize>) -> Result<(), String> {
    match number {
        Some(0) => return Err(units::invalid(flag, "0", "must be at least 1")),
        Some(number) => *setting = number,
        None => {}
    }
    Ok(())
}

fn time(flag: &str, setting: &mut Duration, text: Option<String>) -> Result<(), String> {
    if let Some(text) = text {
        *setting = units::timeout_of(flag, &text)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_set_is_applied_and_the_rest_stays() {
        let mut config = HttpConfig::default();
        let flags = HttpLimits {
            calls: Some(7),
            body_timeout: Some("2s".into()),
            ..HttpLimits::default()
        };
        let file = HttpLimits {
            calls: Some(8),
            memory: Some("1MiB".into()),
            ..HttpLimits::default()
        };
        flags.apply(file, &mut config).unwrap();
        let set = (config.call_limit, config.body_timeout, config.body_memory_limit);
        assert_eq!(set, (7, Duration::from_secs(2), 1 << 20));
        assert_eq!(config.connection_limit, HttpConfig::default().connection_limit);
    }

    #[test]
    fn nonsense_is_refused() {
        let refused = |limits: HttpLimits| limits.apply(HttpLimits::default(), &mut HttpConfig::default()).is_err();
        assert!(refused(HttpLimits {
            calls: Some(0),
            ..HttpLimits::default()
        }));
        assert!(refused(HttpLimits {
            header_limit: Some("1KiB".into()),
            ..HttpLimits::default()
        }));
        assert!(refused(HttpLimits {
            deadline: Some("2m".into()),
            ..HttpLimits::default()
        }));
    }
}
