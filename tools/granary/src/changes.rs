//! `granary changes`: a type's change feed as JSON lines.

use std::time::Duration;

use clap::Args;
use granary_api::rows::Changes as Batch;
use serde_json::json;

use crate::client::Client;
use crate::feed::{self, Retries};
use crate::output::out;
use crate::{Failure, Target, find};

const WAIT: Duration = Duration::from_secs(30);

/// Print the rows of a type that have changed, as JSON lines with cursors
#[derive(Args, Debug)]
pub(crate) struct Changes {
    /// Grain type
    #[arg(value_name = "TYPE")]
    kind: String,
    /// Start after this cursor [default: start with all rows]
    #[arg(long, value_name = "CURSOR", allow_hyphen_values = true)]
    cursor: Option<String>,
    /// Keep printing new changes instead of exiting when the output is current
    #[arg(long, short)]
    follow: bool,
    #[command(flatten)]
    target: Target,
}

impl Changes {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = Client::new(&self.target);
        let (mut cursor, mut retries) = (self.cursor, Retries::new(!self.follow));
        // `None` until the first response.
        let mut was_current = None;
        loop {
            let wait = if was_current == Some(true) {
                WAIT
            } else {
                Duration::ZERO
            };
            let batch: Batch = match feed::read(&client, &self.kind, cursor.as_deref(), wait).and_then(feed::accepted) {
                Ok(answer) => answer.read()?,
                // Probably a wrong --host.
                Err(failure @ Failure::Unreachable(_)) if was_current.is_none() => return Err(failure),
                Err(failure) => {
                    retries.wait(failure)?;
                    continue;
                }
            };
            let has_moved = !batch.changes.is_empty() || cursor.as_ref() != Some(&batch.cursor);
            if has_moved || batch.reset || was_current != Some(batch.current) {
                out!("{}", lines(&batch).join("\n"));
            }
            if batch.current && !batch.scanning && !self.follow {
                return Ok(());
            }
            retries.succeed(&batch)?;
            (cursor, was_current) = (Some(batch.cursor), Some(batch.current));
        }
    }
}

/// The cursor comes last, so that a reader who stores it has seen everything before it.
fn lines(batch: &Batch) -> Vec<String> {
    let reset = batch.reset.then(|| json!({ "reset": true }).to_string());
    let end = json!({
        "cursor": batch.cursor,
        "scanning": batch.scanning,
        "current": batch.current,
        "lag_ms": batch.lag_ms,
        "revision": batch.revision,
    });
    let changes = batch.changes.iter().map(find::json_line);
    reset.into_iter().chain(changes).chain([end.to_string()]).collect()
}
