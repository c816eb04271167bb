//! The flags by which a command selects an earlier state of a grain.

use clap::Args;

use crate::history::{moment, position};
use crate::restore::time_of;

/// Selects an earlier state of a grain.
#[derive(Args, Clone, Debug)]
#[group(id = "when", multiple = false)]
pub(crate) struct When {
    /// Use the archived state at this time: RFC 3339, or a duration before now such as 10m
    #[arg(long, value_name = "TIME", value_parser = |text: &str| time_of("--at", text))]
    at: Option<u64>,
    /// Use the archived state after this commit: its number, or its position such as 12.0 from `granary history`
    #[arg(long, value_name = "COMMIT", value_parser = position)]
    commit: Option<String>,
}

impl When {
    pub(crate) fn is_given(&self) -> bool {
        self.at.is_some() || self.commit.is_some()
    }

    /// The query parameter, with a leading `&`; empty for the current state.
    pub(crate) fn query(&self) -> String {
        moment(self.at, self.commit.as_deref())
    }
}
