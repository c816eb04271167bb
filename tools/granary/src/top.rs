//! `granary top`: the grains with the most work, of all hosts.

use std::time::Duration;

use clap::Args;
use granary_api::activity::{Activity, BusyGrain};

use crate::address::segment;
use crate::client::Client;
use crate::document::Document;
use crate::output::{Format, note, out};
use crate::{Failure, Target, escape, units};

/// Show the busiest grains in the cluster
#[derive(Args, Debug)]
pub(crate) struct Top {
    /// Show only grains of this type
    #[arg(value_name = "TYPE")]
    kind: Option<String>,
    /// Sort by cpu, turns, memory, slowest (recent turn) or failed (recent turns)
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
        if !self.format.is_json() {
            out!("CALLS/S     CPU  LINEAR MEM     SLOWEST  FAILED  GRAIN");
        }
        for grain in &found.grains {
            self.format.print(grain, || line(grain));
        }
        Ok(())
    }
}

fn line(grain: &BusyGrain) -> String {
    let (calls, cpu) = (grain.turns_per_s, grain.running_us_per_s as f64 / 10_000.0);
    let memory = units::size(grain.memory_bytes);
    let slowest = format!("{:.1?}", Duration::from_micros(grain.slowest_us));
    let (failed, kind, key) = (grain.failed, &grain.r#type, escape::key(&grain.key));
    format!("{calls:7.1}  {cpu:4.1} %  {memory:>10}  {slowest:>10}  {failed:6}  {kind}/{key}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::line;
    use crate::document::parsed;

    #[test]
    fn a_grain_has_a_line() {
        let grain = json!({
            "type": "room", "key": "a b", "turns_per_s": 17.44, "running_us_per_s": 21_000, "memory_bytes": 131_072,
            "slowest_us": 3_230, "failed": 1,
        });
        assert_eq!(
            line(&parsed(grain)),
            "   17.4   2.1 %   128.0 KiB       3.2ms       1  room/a b"
        );
    }
}
