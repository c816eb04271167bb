//! `granary doctor`: whether a host can run on this machine, and what would make it run better.
//!
//! Most is asked of a real host, with the same settings, that runs in this process for a moment. Its folder lies in the
//! data folder's file system and is gone at the end. A host that serves on the data folder meanwhile isn't disturbed.

mod disk;
mod finding;
mod machine;
mod ports;
mod scratch;
mod trial;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Args;
use granary_api::cluster::HostStatus;
use granary_host::config::HostConfig;
use serde_json::json;

use self::finding::{Finding, State};
use self::scratch::Scratch;
use crate::client::Client;
use crate::interrupt::Interrupt;
use crate::output::Format;
use crate::progress::Progress;
use crate::up::Up;
use crate::{Failure, Target};

/// Check that this machine can run a host and suggest improvements
#[derive(Args, Debug)]
pub(crate) struct Doctor {
    /// Data directory [default: as for `granary up`]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// HTTP listen address [default: as for `granary up`]
    #[arg(long, value_name = "ADDR")]
    listen: Option<String>,
    /// Cluster listen address (UDP) [default: as for `granary up`]
    #[arg(long, value_name = "ADDR")]
    cluster_listen: Option<String>,
    /// Host configuration file [default: granary.toml, if it exists]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    format: Format,
}

impl Doctor {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let format = self.format;
        let config = self.settings()?;
        let interrupt = Interrupt::listen();
        let progress = Progress::new("checking this machine");
        let findings = examine(config);
        drop(progress);
        if interrupt.is_heard() {
            return Err(Failure::Interrupted(
                "interrupted; temporary files were removed".to_owned(),
            ));
        }
        let starts = findings.iter().all(|finding| finding.state != State::Bad);
        format.print(json!({ "starts": starts, "findings": findings }), || {
            let lines: Vec<String> = findings.iter().map(Finding::lines).collect();
            lines.join("\n")
        });
        if starts {
            Ok(())
        } else {
            Err(Failure::Refused(
                "a host cannot run here: fix the checks marked `bad`".to_owned(),
            ))
        }
    }

    /// The settings that `granary up` would have with the same flags.
    fn settings(self) -> Result<HostConfig, Failure> {
        let flags = [
            ("--data", self.data.map(OsString::from)),
            ("--listen", self.listen.map(OsString::from)),
            ("--cluster-listen", self.cluster_listen.map(OsString::from)),
            ("--config", self.config.map(OsString::from)),
        ];
        let given = flags
            .into_iter()
            .filter_map(|(name, value)| Some([name.into(), value?]));
        Ok(Up::of(given.flatten()).settings()?.config)
    }
}

fn examine(config: HostConfig) -> Vec<Finding> {
    let mut findings = match host_on(&config.data) {
        Some(host) => vec![host],
        None => ports::examine(&config),
    };
    findings.extend(machine::examine(&config));
    match Scratch::new(&config.data) {
        Ok(scratch) => {
            findings.extend(disk::examine(&config, scratch.path()));
            findings.extend(trial::examine(config, scratch.path()));
        }
        Err(error) => findings.push(Finding::bad(
            "data folder",
            error.to_string(),
            "set --data to a directory that the host's user can write to",
        )),
    }
    findings
}

/// The host that serves on a data folder already. That is no fault of the machine's.
fn host_on(data: &Path) -> Option<Finding> {
    let HostStatus { address, .. } = Client::new(&Target::of_folder(data)).get("/v1/cluster").ok()?;
    let found = format!("a host is already running on {}, at {address}", data.display());
    let advice = "to run a second host, give it a different --data and --listen";
    Some(Finding::fair("running host", found, advice))
}
