//! `granary restart`: another program takes a host over, with the grains that are in memory.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use granary_api::cluster::{BinaryStatus, HostStatus, RestartRequest, Restarting};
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
