//! `granary inspect`: what a host knows of a grain.

use clap::Args;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use ureq::http::Method;

use crate::address::Address;
use crate::client::Client;
use crate::output::{Format, out};
use crate::{Failure, Target};

/// Show a grain's status or state
#[derive(Args, Debug)]
pub(crate) struct Inspect {
    /// Grain address, as TYPE/KEY
    grain: Address,
    /// Show the last committed state, as serialized by the guest
    #[arg(long)]
    state: bool,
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

impl Inspect {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = Client::new(&self.target);
        if self.state {
            let answer = client.send(Method::GET, &format!("{}?state=true", self.grain.path()), Vec::new())?;
            let shown: Shown<'_> = answer.read()?;
            out!("{}", shown.state);
            return Ok(());
        }
        let status = client.value(&self.grain.path())?;
        self.format.print(&status, || lines(&status));
        Ok(())
    }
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
