//! `granary restart`: another program takes a host over, with the grains that are in memory.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use granary_api::cluster::{BinaryStatus, HostStatus, RestartRequest, Restarting};
use granary_host::restart::FULL_STOP_UPGRADE;
use serde_json::Value;
use ureq::http::Method;

use crate::client::Client;
use crate::output::out;
use crate::progress::Progress;
use crate::{Failure, Target};

/// The pause between two looks whether the new program serves.
const PAUSE: Duration = Duration::from_millis(10);
const PATIENCE: Duration = Duration::from_secs(60);

/// Restart a host with a new binary or settings, keeping grains in memory
#[derive(Args, Debug)]
pub(crate) struct Restart {
    /// New binary [default: the path that the host was started from]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    #[command(flatten)]
    target: Target,
}

impl Restart {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let binary = absolute(self.binary)?;
        let client = Client::new(&self.target);
        refuse_earlier_release(&client)?;
        let request = RestartRequest { host: None, binary };
        let progress = Progress::new("checking the new binary and restarting");
        let requested = Instant::now();
        let begun: Restarting = client.submit(Method::POST, "/v1/cluster/restart", &request)?;
        let accepted = Instant::now();
        let host = until_restarted(&client, requested)?;
        let took_ms = accepted.elapsed().as_millis();
        let running: BinaryStatus = client.get(&format!("/v1/cluster/hosts/{host}"))?;
        if running.restart_failed {
            let why = "the new binary failed to start, and the host continues with the previous binary and settings; see \
                 the host's log";
            return Err(Failure::Refused(why.to_owned()));
        }
        let memories = match begun.keeps_memories {
            true => "grains stayed in memory",
            false => "grains will be loaded from disk on their next call",
        };
        drop(progress);
        out!("restarted in {took_ms} ms: {memories}");
        Ok(())
    }
}

/// Fails if the host is of a release from which no planned restart leads to this one. Such a host has only hosts of those
/// releases in its cluster.
pub(crate) fn refuse_earlier_release(client: &Client) -> Result<(), Failure> {
    // Only this field, because the rest of an earlier release's status may differ from ours.
    let status: Value = client.get("/v1/cluster")?;
    match status["version"].as_str().filter(|version| is_earlier(version)) {
        Some(version) => Err(Failure::Refused(format!(
            "no host was restarted: the host runs granary {version}, which cannot hand over to 0.6.0 or later, nor run \
             beside it: {FULL_STOP_UPGRADE}"
        ))),
        None => Ok(()),
    }
}

fn is_earlier(version: &str) -> bool {
    let mut numbers = version.split('.').map(str::parse::<u32>);
    matches!((numbers.next(), numbers.next()), (Some(Ok(0)), Some(Ok(..=5))))
}

/// Waits until the host runs a binary that started after `requested`, and returns the host's ID.
fn until_restarted(client: &Client, requested: Instant) -> Result<String, Failure> {
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        // Measured before asking, so that a slow response of the old binary cannot make its uptime look shorter.
        let elapsed = requested.elapsed();
        // The host's sockets stay open: whoever asks meanwhile waits for the new program.
        if let Ok(view) = client.get::<HostStatus>("/v1/cluster")
            && Duration::from_millis(view.uptime_ms) < elapsed
        {
            return Ok(view.host);
        }
        std::thread::sleep(PAUSE);
    }
    Err(Failure::Refused(
        "timed out waiting for the new binary to serve; see the host's log".to_owned(),
    ))
}

/// The path of a program for a host, which runs in another folder than this command.
pub(crate) fn absolute(binary: Option<PathBuf>) -> Result<Option<PathBuf>, Failure> {
    let binary = binary.map(std::path::absolute).transpose();
    binary.map_err(|error| Failure::Usage(format!("--binary: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_before_0_6_are_earlier() {
        assert!(["0.1.0", "0.4.0", "0.5.0", "0.5.9"].into_iter().all(is_earlier));
        assert!(!["0.6.0", "0.10.0", "1.0.0", "1.5.0"].into_iter().any(is_earlier));
    }
}
