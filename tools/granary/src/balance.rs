//! `granary balance`: which grains have left their hosts for balance, and which would now.

use std::time::Duration;

use clap::Args;
use granary_api::cluster::{self, Migration};

use crate::client::Client;
use crate::document::Document;
use crate::output::{Format, note, out};
use crate::{Failure, Target, escape, units};

/// Show recent or planned load-balancing moves
#[derive(Args, Debug)]
pub(crate) struct Balance {
    /// Show the moves that would happen now without performing them, even on hosts with --no-balance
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
        let found: cluster::Balance<Document<Migration>> = Client::new(&self.target).get(&path)?;
        for host in &found.silent {
            note!("host {host} did not respond: its moves are not shown");
        }
        let grains = found.grains.iter();
        if self.format.is_json() {
            grains.for_each(|grain| out!("{grain}"));
            return Ok(());
        }
        let lines: Vec<String> = grains.map(|grain| line(grain, self.dry_run)).collect();
        match (lines.is_empty(), self.dry_run) {
            (false, _) => out!("{}", lines.join("\n")),
            (true, false) => out!("no recent load-balancing moves"),
            (true, true) => out!("no moves planned: the load is balanced"),
        }
        Ok(())
    }
}

fn line(grain: &Migration, is_planned: bool) -> String {
    let when = match grain.ago_ms {
        Some(ago) if !is_planned => format!("{} ago", units::span(Duration::from_millis(ago))),
        _ => "now".to_owned(),
    };
    let [kind, key, from, to, why] = [
        &grain.r#type,
        &escape::key(&grain.key),
        &grain.from,
        &grain.to,
        &grain.why,
    ];
    format!("{when:<12} {kind}/{key}  {from} -> {to}  {why}")
}

#[cfg(test)]
mod tests {
    use super::line;
    use crate::document::parsed;
    use serde_json::json;

    #[test]
    fn a_grain_has_a_line() {
        let grain = json!({ "type": "room", "key": "a b", "from": "aa", "to": "bb", "why": "cpu", "ago_ms": 90_000 });
        let grain = parsed(grain);
        assert_eq!(line(&grain, false), "1 min ago    room/a b  aa -> bb  cpu");
        assert_eq!(line(&grain, true), "now          room/a b  aa -> bb  cpu");
    }
}
