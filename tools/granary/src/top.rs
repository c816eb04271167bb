//! `granary top`: the grains with the most work, of all hosts.

use std::time::Duration;

use clap::Args;
use granary_api::activity::{Activity, BusyGrain, Held};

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
        let width = found
            .grains
            .iter()
            .filter_map(|grain| Some(holder(grain.held.as_ref()?).len()))
            .max();
        if !self.format.is_json() {
            let held = held_columns("HELD", "BY", width);
            out!("CALLS/S     CPU  LINEAR MEM     SLOWEST  FAILED  {held}GRAIN");
        }
        for grain in &found.grains {
            self.format.print(grain, || line(grain, width));
        }
        Ok(())
    }
}

fn holder(held: &Held) -> String {
    format!("{}.{}", held.r#type, escape::line(&held.method))
}

/// `width` is that of the longest holder. Without one, these columns are left out.
fn held_columns(share: &str, holder: &str, width: Option<usize>) -> String {
    width.map_or_else(String::new, |width| format!("{share:>7}  {holder:width$}  "))
}

fn line(grain: &BusyGrain, width: Option<usize>) -> String {
    let (calls, cpu) = (grain.turns_per_s, grain.running_us_per_s as f64 / 10_000.0);
    let memory = units::size(grain.memory_bytes);
    let slowest = format!("{:.1?}", Duration::from_micros(grain.slowest_us));
    let (failed, kind, key) = (grain.failed, &grain.r#type, escape::key(&grain.key));
    let held = match &grain.held {
        Some(held) => held_columns(
            &format!("{:.1} %", held.us_per_s as f64 / 10_000.0),
            &holder(held),
            width,
        ),
        None => held_columns("-", "-", width),
    };
    format!("{calls:7.1}  {cpu:4.1} %  {memory:>10}  {slowest:>10}  {failed:6}  {held}{kind}/{key}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::line;
    use crate::document::parsed;

    #[test]
    fn a_held_grain_shows_its_share_and_its_holder() {
        let held = json!({ "us_per_s": 625_000, "type": "cart", "method": "buy" });
        let line = line(&parsed(json!({ "type": "stock", "key": "a", "held": held })), Some(9));
        assert!(line.ends_with("0   62.5 %  cart.buy   stock/a"), "{line}");
    }

    #[test]
    fn a_grain_has_a_line() {
        let grain = json!({
            "type": "room", "key": "a b", "turns_per_s": 17.44, "running_us_per_s": 21_000, "memory_bytes": 131_072,
            "slowest_us": 3_230, "failed": 1,
        });
        assert_eq!(
            line(&parsed(grain), None),
            "   17.4   2.1 %   128.0 KiB       3.2ms       1  room/a b"
        );
    }
}
