//! `granary deliveries`: pauses and resumes a grain's deliveries, and drops its pending messages. Also the lines about
//! stuck work in `granary status`.

use std::time::Duration;

use clap::{Args, Subcommand};
use granary_api::effects::{Backlog, DroppedMessages, Paused, StuckWork};
use granary_api::grains::GrainStatus;
use ureq::http::Method;

use crate::address::{Address, segment};
use crate::client::Client;
use crate::dead_letters::address;
use crate::output::{counted, note, out};
use crate::{Failure, Target, escape, units};

/// Backlogs that the status names.
const BACKLOGS: usize = 5;

/// Pause or resume a grain's deliveries, or drop its pending messages
#[derive(Args, Debug)]
pub(crate) struct Deliveries {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Stop sending the grain's messages, and running its messages, schedules and callbacks
    Pause(Grain),
    /// Continue after a pause
    Resume(Grain),
    /// Discard the messages that the grain has sent, or clients have sent to it, and that have not run yet
    Drop {
        #[command(flatten)]
        grain: Grain,
        /// Only the messages for this method
        #[arg(long)]
        method: Option<String>,
    },
}

#[derive(Args, Debug)]
struct Grain {
    /// Grain address, as TYPE/KEY
    grain: Address,
    #[command(flatten)]
    target: Target,
}

impl Deliveries {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.action {
            Action::Pause(grain) => {
                let Paused { was_paused, .. } = grain.send(Method::POST, "/pause")?;
                out!("{}", if was_paused { "already paused" } else { "paused" });
                grain.warn_if_absent()?;
            }
            Action::Resume(grain) => {
                let Paused { was_paused, .. } = grain.send(Method::POST, "/resume")?;
                out!("{}", if was_paused { "resumed" } else { "was not paused" });
            }
            Action::Drop { grain, method } => {
                let query = (method.as_ref()).map_or_else(String::new, |it| format!("?method={}", segment(it)));
                let DroppedMessages { count } = grain.send(Method::DELETE, &query)?;
                out!("dropped {}", counted(count, "message"));
                // The messages may be for any type, so a misspelt method shows only by matching nothing.
                if let Some(method) = method.filter(|_| count == 0) {
                    let method = escape::key(&method);
                    note!("granary: warning: no pending message matches --method {method}; see `granary inspect`");
                }
            }
        }
        Ok(())
    }
}

impl Grain {
    /// Pausing a grain before its first message is legitimate, but a mistyped key is more likely.
    fn warn_if_absent(&self) -> Result<(), Failure> {
        let path = format!("/v1/grains/{}", self.grain.segments());
        let status: GrainStatus = Client::new(&self.target).get(&path)?;
        if !status.exists {
            let grain = address(&status.r#type, &status.key);
            note!("granary: warning: {grain} has no state yet; check the key");
        }
        Ok(())
    }

    fn send<T: serde::de::DeserializeOwned>(&self, verb: Method, suffix: &str) -> Result<T, Failure> {
        let path = format!("/v1/deliveries/{}{suffix}", self.grain.segments());
        Client::new(&self.target).send(verb, &path, Vec::new())?.read()
    }
}

/// Nothing if no work is stuck.
pub(crate) fn lines(work: &StuckWork) -> Vec<String> {
    let mut lines = Vec::new();
    if work.dead_letter_grains > 0 {
        let grains = counted(work.dead_letter_grains, "grain");
        let more = if work.more_dead_letter_grains { " or more" } else { "" };
        lines.push(format!(
            "dead letters at {grains}{more}; list them with `granary dead-letters`"
        ));
    }
    lines.extend(work.backlogs.iter().take(BACKLOGS).map(backlog));
    if work.backlogs.len() > BACKLOGS {
        lines.push("more backlogs are in `granary status --json`".to_owned());
    }
    if !work.silent.is_empty() {
        lines.push(format!(
            "backlogs of {} are unknown",
            counted(work.silent.len() as u64, "host")
        ));
    }
    lines
}

fn backlog(backlog: &Backlog) -> String {
    let (kind, age) = (&backlog.r#type, units::span(Duration::from_millis(backlog.age_ms)));
    match (backlog.key.as_ref().map(|key| address(kind, key)), &backlog.sender) {
        (Some(to), Some(sender)) => {
            // A grain keeps its clients' messages in its own outbox.
            let from = Some(address(&sender.r#type, &sender.key)).filter(|from| *from != to);
            let from = from.as_deref().unwrap_or("clients or the grain itself");
            format!("backlog messages from {from} to {to} have waited {age}")
        }
        (Some(grain), None) if backlog.cause == "paused" => {
            format!("backlog deliveries of {grain} have been paused for {age}")
        }
        (Some(grain), None) => format!("backlog a schedule or callback of {grain} has been failing for {age}"),
        (None, _) => format!("backlog schedules of {kind} have run late for {age}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_has_a_line_for_each_kind_of_stuck_work() {
        assert!(lines(&StuckWork::default()).is_empty());
        let work = r#"{"dead_letter_grains": 100, "more_dead_letter_grains": true, "silent": [], "backlogs": [
            {"age_ms": 61000, "type": "bank", "key": "bob", "sender": {"type": "shop", "key": "a"}},
            {"age_ms": 61000, "type": "bank", "key": "bob", "sender": {"type": "bank", "key": "bob"}},
            {"age_ms": 60000, "cause": "retry", "type": "bank", "key": "eve", "sender": null},
            {"age_ms": 60000, "cause": "paused", "type": "bank", "key": "eve", "sender": null},
            {"age_ms": 60000, "type": "bank", "key": null, "sender": null}]}"#;
        let shown = lines(&serde_json::from_str(work).unwrap());
        let expected = [
            "100 grains or more",
            "from shop/a to bank/bob",
            "from clients or the grain itself to bank/bob",
            "bank/eve has been failing",
            "bank/eve have been paused",
            "schedules of bank",
        ];
        assert_eq!(shown.len(), expected.len());
        assert!(
            shown.iter().zip(expected).all(|(line, part)| line.contains(part)),
            "{shown:?}"
        );
    }
}
