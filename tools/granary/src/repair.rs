//! `granary repair`: examines a data folder, says what a repair would lose, and repairs it.
//!
//! The verb works on the folder itself, with no host running. Without `--yes` it asks, and where nobody can be asked it
//! only reports.

use std::path::PathBuf;

use clap::Args;
use granary_host::host::{check_formats, is_member};
use granary_host::storage::{Repair as Repairing, RepairReport, StorageConfig, StorageError, Whose};
use granary_host::type_config::TypeConfigs;
use serde_json::json;

use crate::Failure;
use crate::logging::{self, Form};
use crate::output::{Format, confirms, out, out_part};

/// Check and repair the data directory of a stopped host
#[derive(Args, Debug)]
pub(crate) struct Repair {
    /// Data directory
    #[arg(long, env = "GRANARY_DATA", value_name = "DIR", default_value = "granary-data")]
    data: PathBuf,
    /// Repair without confirmation, even if data will be lost
    #[arg(long)]
    yes: bool,
    /// Convert a cluster member's directory into a new host outside any cluster, keeping the remaining data
    #[arg(long)]
    as_new: bool,
    #[command(flatten)]
    format: Format,
}

impl Repair {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let output = logging::start(Form::PLAIN);
        let refused = |error: StorageError| Failure::Refused(error.to_string());
        check_formats(&self.data).map_err(refused)?;
        let repairing = Repairing::examine(&self.data).map_err(refused)?;
        let report = repairing.report().clone();
        output.flush();
        if !self.format.is_json() {
            out_part!("{report}");
        }
        if report.is_sound() && !self.as_new {
            self.tell(&report, None);
            return Ok(());
        }
        if !self.agreed() {
            self.tell(&report, None);
            let what = "nothing was changed: run `granary repair --yes` to repair the directory".to_owned();
            return Err(Failure::Refused(what));
        }
        let whose = match is_member(&self.data) {
            _ if self.as_new => Whose::New,
            true => Whose::Members,
            false => Whose::Alone,
        };
        let quarantine = repairing.mend(StorageConfig::default(), whose).map_err(refused)?;
        if self.as_new {
            // The store has no fingerprint of the new host, which may be a copy, and may lack grains.
            TypeConfigs::forget_blob_tokens(&self.data).map_err(refused)?;
        }
        self.tell(&report, Some((&quarantine, whose)));
        Ok(())
    }

    /// Whether the user wants the repair.
    fn agreed(&self) -> bool {
        let question = "Repair? Damaged files are kept in the `quarantine` directory.";
        self.yes || (!self.format.is_json() && confirms(question))
    }

    fn tell(&self, report: &RepairReport, done: Option<(&PathBuf, Whose)>) {
        let quarantine = done.map(|(quarantine, _)| quarantine);
        let has_lost_its_vote = report.loses() && done.is_some_and(|(_, whose)| whose == Whose::Members);
        if self.format.is_json() {
            let value = json!({ "report": report, "loses": report.loses(), "repaired": quarantine.is_some(), "quarantine": quarantine });
            out!("{value:#}");
        } else if let Some(quarantine) = quarantine {
            let what = if has_lost_its_vote {
                "this host must no longer vote in its cluster. Start a new host on an empty directory with a join token from \
                 a host that has replicas, then delete this directory (if no host has any, run `granary repair --as-new`)"
            } else {
                "a host can now start on this directory"
            };
            out!("repaired: {what}; damaged files are in {}", quarantine.display());
        }
    }
}
