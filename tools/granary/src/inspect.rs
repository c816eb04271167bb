//! `granary inspect`: what a host knows of a grain.

use std::time::Duration;

use clap::Args;
use granary_host::clock;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use ureq::http::Method;

use crate::address::Address;
use crate::client::Client;
use crate::output::{Format, out};
use crate::when::When;
use crate::workers::when_ready;
use crate::{Failure, Target, dead_letters, units};

/// Show a grain's status or state
#[derive(Args, Debug)]
pub(crate) struct Inspect {
    /// Grain address, as TYPE/KEY
    grain: Address,
    /// Show the last committed state, as serialized by the guest
    #[arg(long)]
    state: bool,
    /// Show the grain's schedules, pending messages and dead letters
    #[arg(long, conflicts_with_all = ["state", "when"])]
    effects: bool,
    #[command(flatten)]
    when: When,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

/// A grain's status, as far as its state is wanted: in the guest's own text, since numbers may have any length.
#[derive(Deserialize)]
struct Shown<'a> {
    #[serde(borrow)]
    state: &'a RawValue,
}

#[derive(Deserialize)]
struct WithEffects<'a> {
    #[serde(borrow)]
    effects: &'a RawValue,
}

impl Inspect {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = Client::new(&self.target);
        if self.when.is_given() {
            let path = format!(
                "/v1/states/{}?format=readable{}",
                self.grain.segments(),
                self.when.query()
            );
            let line = when_ready(|| client.download(&path)?.map_err(|answer| answer.refusal()))?;
            // As for a grain that does not exist now.
            let shown = serde_json::from_slice::<Shown<'_>>(if line.is_empty() { br#"{"state":null}"# } else { &line });
            out!(
                "{}",
                shown
                    .map_err(|error| Failure::Refused(format!("invalid JSON in the host's response: {error}")))?
                    .state
            );
            return Ok(());
        }
        if self.state {
            let answer = client.send(Method::GET, &format!("{}?state=true", self.grain.path()), Vec::new())?;
            let shown: Shown<'_> = answer.read()?;
            out!("{}", shown.state);
            return Ok(());
        }
        if self.effects {
            let answer = client.send(Method::GET, &format!("{}?effects=true", self.grain.path()), Vec::new())?;
            let shown: WithEffects<'_> = answer.read()?;
            let status = answer.value()?;
            self.format.print(shown.effects, || effects(&status["effects"]));
            return Ok(());
        }
        let status = client.value(&self.grain.path())?;
        self.format.print(&status, || lines(&status));
        Ok(())
    }
}

/// A heading and a line for each schedule, pending message and dead letter. Names are quoted as in JSON.
fn effects(effects: &Value) -> String {
    let all = |name: &str| effects[name].as_array().map_or(&[][..], Vec::as_slice);
    let until = |at: &Value| {
        let wait_ms = at.as_u64().unwrap_or(0).saturating_sub(clock::wall_millis());
        units::span(Duration::from_millis(wait_ms))
    };
    let mut lines = vec![format!("schedules: {}", all("schedules").len())];
    for schedule in all("schedules") {
        let repeats = match (&schedule["every_ms"], &schedule["cron"]) {
            (Value::Null, Value::Null) => String::new(),
            (Value::Null, cron) => format!(", then at {cron} in {}", schedule["zone"]),
            (every_ms, _) => format!(", then every {every_ms} ms"),
        };
        let (name, method, wait) = (&schedule["name"], &schedule["method"], until(&schedule["next_ms"]));
        lines.push(format!("  {name} calls {method} in {wait}{repeats}"));
    }
    lines.push(format!("pending messages: {}", effects["message_count"]));
    for message in all("messages") {
        let when = match &message["due_ms"] {
            Value::Null => "now".to_owned(),
            due_ms => format!("in {}", until(due_ms)),
        };
        lines.push(format!(
            "  {} {} {when}",
            dead_letters::address(message),
            message["method"]
        ));
    }
    lines.push(format!("dead letters: {}", effects["dead_letter_count"]));
    lines.extend(
        all("dead_letters")
            .iter()
            .map(|dead| format!("  {}", dead_letters::line(dead))),
    );
    lines.join("\n")
}

/// A line for each field.
fn lines(status: &Value) -> String {
    let line = |(name, value): (&String, &Value)| match value {
        Value::Object(_) if name == "upgrade_failure" => {
            let word = |name: &str| value[name].as_str().unwrap_or_default();
            format!("{name:<24} {}: {}", word("code"), word("reason"))
        }
        Value::String(text) => format!("{name:<24} {text}"),
        Value::Null => format!("{name:<24} -"),
        other => format!("{name:<24} {other}"),
    };
    let lines: Vec<String> = status.as_object().into_iter().flatten().map(line).collect();
    lines.join("\n")
}
