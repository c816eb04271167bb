//! `granary balance`: which grains have left their hosts for balance, and which would now.

use std::time::Duration;

use clap::Args;
use serde_json::Value;

use crate::client::Client;
use crate::output::{Format, note, out};
use crate::{Failure, Target, units};

/// Show recent or planned load-balancing migrations
#[derive(Args, Debug)]
pub(crate) struct Balance {
    /// Show the migrations that would happen now without performing them, even on hosts with --no-balance
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Balance {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let path = format!("/v1/cluster/balance?planned={}", self.dry_run);
        let found = Client::new(&self.target).value(&path)?;
        for host in found["silent"].as_array().into_iter().flatten() {
            note!(
                "host {} did not respond: its migrations are not shown",
                host.as_str().unwrap_or("-")
            );
        }
        let grains = found["grains"].as_array().into_iter().flatten();
        if self.format.is_json() {
            grains.for_each(|grain| out!("{grain}"));
            return Ok(());
        }
        let lines: Vec<String> = grains.map(|grain| line(grain, self.dry_run)).collect();
        match (lines.is_empty(), self.dry_run) {
            (false, _) => out!("{}", lines.join("\n")),
            (true, false) => out!("no recent load-balancing migrations"),
            (true, true) => out!("no migrations planned: the load is balanced"),
        }
        Ok(())
    }
}

fn line(grain: &Value, is_planned: bool) -> String {
    let word = |name: &str| grain[name].as_str().unwrap_or("-");
    let when = match grain["ago_ms"].as_u64() {
        Some(ago) if !is_planned => format!("{} ago", units::span(Duration::from_millis(ago))),
        _ => "now".to_owned(),
    };
    let [kind, key, from, to, why] = ["type", "key", "from", "to", "why"].map(word);
    format!("{when:<12} {kind}/{key}  {from} -> {to}  {why}")
}

#[cfg(test)]
mod tests {
    use super::line;
    use serde_json::json;

    #[test]
    fn a_grain_has_a_line() {
        let grain = json!({ "type": "room", "key": "a b", "from": "aa", "to": "bb", "why": "cpu", "ago_ms": 90_000 });
        assert_eq!(line(&grain, false), "1 min ago    room/a b  aa -> bb  cpu");
        assert_eq!(line(&grain, true), "now          room/a b  aa -> bb  cpu");
    }
}
