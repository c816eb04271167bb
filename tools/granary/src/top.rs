//! `granary top`: the grains with the most work, of all hosts.

use std::time::Duration;

use clap::Args;
use granary_api::activity::{Activity, BusyGrain};

use crate::address::segment;
use crate::client::Client;
use crate::document::Document;
use crate::output::{Format, note, out};
use crate::{Failure, Target, escape, table, units};

/// Show the busiest grains in the cluster
#[derive(Args, Debug)]
pub(crate) struct Top {
    /// Show only grains of this type
    #[arg(value_name = "TYPE")]
    kind: Option<String>,
    /// Sort by cpu, turns, memory, slowest (recent turn), failed (recent turns) or held (by transactions)
    #[arg(long, value_name = "METRIC", default_value = "cpu")]
    by: String,
    /// Number of grains to show
    #[arg(short = 'n', long, value_name = "NUMBER", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100))]
    limit: u32,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Top {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let by = segment(&self.by.to_ascii_lowercase());
        let mut path = format!("/v1/activity?by={by}&limit={}", self.limit);
        if let Some(kind) = &self.kind {
            path += &format!("&type={}", segment(kind));
        }
        let found: Activity<Document<BusyGrain>> = Client::new(&self.target).get(&path)?;
        for host in &found.silent {
            note!("host {host} did not respond: its grains are not shown");
        }
        if self.format.is_json() {
            found.grains.iter().for_each(|grain| out!("{grain}"));
        } else {
            out!("{}", lines(&found.grains).join("\n"));
        }
        Ok(())
    }
}

/// The columns `HELD` and `BY` are left out unless a grain was held.
fn lines(grains: &[Document<BusyGrain>]) -> Vec<String> {
    let is_any_held = grains.iter().any(|grain| grain.held.is_some());
    let row = |figures: String, share: String, holder: String, grain: String| match is_any_held {
        true => vec![figures, format!("{share:>7}"), holder, grain],
        false => vec![figures, grain],
    };
    let figures = "CALLS/S     CPU  LINEAR MEM     SLOWEST  FAILED";
    let mut rows = vec![row(figures.into(), "HELD".into(), "BY".into(), "GRAIN".into())];
    for grain in grains {
        let (calls, cpu) = (grain.turns_per_s, grain.running_us_per_s as f64 / 10_000.0);
        let (memory, failed) = (units::size(grain.memory_bytes), grain.failed);
        let slowest = format!("{:.1?}", Duration::from_micros(grain.slowest_us));
        let figures = format!("{calls:7.1}  {cpu:4.1} %  {memory:>10}  {slowest:>10}  {failed:6}");
        let (share, holder) = match &grain.held {
            Some(held) => (
                format!("{:.1} %", held.us_per_s as f64 / 10_000.0),
                format!("{}.{}", held.r#type, held.method),
            ),
            None => ("-".into(), "-".into()),
        };
        let name = format!("{}/{}", grain.r#type, escape::key(&grain.key));
        rows.push(row(figures, share, holder, name));
    }
    table::left(&rows)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::lines;
    use crate::document::parsed;

    #[test]
    fn a_held_grain_shows_its_share_and_its_holder() {
        let held = json!({ "us_per_s": 625_000, "type": "cart", "method": "buy" });
        let lines = lines(&[parsed(json!({ "type": "stock", "key": "a", "held": held }))]);
        assert!(lines[0].ends_with("FAILED     HELD  BY        GRAIN"), "{lines:?}");
        assert!(lines[1].ends_with("0   62.5 %  cart.buy  stock/a"), "{lines:?}");
    }

    #[test]
    fn a_grain_has_a_line() {
        let grain = json!({
            "type": "room", "key": "a b", "turns_per_s": 17.44, "running_us_per_s": 21_000, "memory_bytes": 131_072,
            "slowest_us": 3_230, "failed": 1,
        });
        assert_eq!(
            lines(&[parsed(grain)])[1],
            "   17.4   2.1 %   128.0 KiB       3.2ms       1  room/a b"
        );
    }
}
