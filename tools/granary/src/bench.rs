//! `granary bench`: how many calls a second a deployed method takes, and how long they take.

mod load;
mod tally;

use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use self::load::Load;
use self::tally::Tally;
use crate::address::Address;
use crate::call::{body, described};
use crate::client::Client;
use crate::output::{Format, note};
use crate::{Failure, Target, owner};

/// Measure the throughput and latency of a method
#[derive(Args, Debug)]
pub(crate) struct Bench {
    /// Grain address, as TYPE/KEY
    grain: Address,
    /// Method to call. A write method changes the grains permanently
    method: String,
    /// Method arguments, as for `granary call`
    arguments: Vec<String>,
    /// Number of connections, each with one call in flight
    #[arg(short, long, value_name = "NUMBER", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1000))]
    connections: u32,
    /// Length of the run in seconds; press Ctrl-C to stop early
    #[arg(short, long, value_name = "NUMBER", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// Spread calls over this many grains: KEY-1, KEY-2 and so on
    #[arg(short, long, value_name = "NUMBER", value_parser = crate::units::positive)]
    keys: Option<u64>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Bench {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let load = Load {
            grain: self.grain.clone(),
            method: self.method.clone(),
            body: body(&self.arguments, || self.described()).map_err(Failure::Usage)?,
            keys: self.keys,
            target: self.target.clone(),
        };
        if self.described()["kind"] == "write" {
            note!(
                "granary: `{}` is a write method: its changes are permanent",
                self.method
            );
        }
        let (tally, time) = load.run(self.connections, Duration::from_secs(self.seconds))?;
        self.format.print(figures(&tally, time, self.connections), || {
            words(&tally, time, self.connections)
        });
        let is_here = self.target.data.is_some() || owner::is_here(&self.target.host);
        if is_here {
            note!("granary: the benchmark shares this machine's CPUs with the host, which lowers the results");
        }
        match tally.calls {
            0 => Err(Failure::Refused("no call succeeded".to_owned())),
            _ => Ok(()),
        }
    }

    fn described(&self) -> Value {
        described(&Client::new(&self.target), self.grain.parts().0, &self.method)
    }
}

/// The shares of calls that are told, in thousandths, with their names.
const SHARES: [(&str, u64); 4] = [("p50", 500), ("p99", 990), ("p99.9", 999), ("most", 1000)];

fn figures(tally: &Tally, time: Duration, connections: u32) -> Value {
    let times = SHARES.map(|(name, share)| (name.replace('.', "_"), json!(tally.within_us(share))));
    json!({
        "calls": tally.calls,
        "calls_per_s": per_second(tally, time).round(),
        "seconds": time.as_secs_f64(),
        "connections": connections,
        "latency_us": times.into_iter().collect::<serde_json::Map<_, _>>(),
        "failures": tally.failures,
    })
}

fn words(tally: &Tally, time: Duration, connections: u32) -> String {
    let rate = per_second(tally, time);
    let seconds = time.as_secs_f64();
    let mut lines = vec![format!(
        "{rate:.0} calls/s: {} in {seconds:.1} s over {connections} connections",
        tally.calls
    )];
    if tally.calls > 0 {
        let times = SHARES.map(|(name, share)| {
            let time = Duration::from_micros(tally.within_us(share));
            // `most` is the released name of the JSON field.
            let name = if name == "most" { "max" } else { name };
            format!("{name} {time:.1?}")
        });
        lines.push(times.join("  "));
    }
    for (code, count) in &tally.failures {
        lines.push(format!("{count} failed: {code}"));
    }
    lines.join("\n")
}

fn per_second(tally: &Tally, time: Duration) -> f64 {
    tally.calls as f64 / time.as_secs_f64().max(0.001)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_told_in_lines_and_in_figures() {
        let mut tally = Tally::default();
        (1..=1000).for_each(|ms| tally.succeeded(Duration::from_millis(ms)));
        (0..3).for_each(|_| tally.failed("overloaded"));
        let said = words(&tally, Duration::from_secs(2), 8);
        let lines = [
            "500 calls/s: 1000 in 2.0 s over 8 connections",
            "p50 500.0ms  p99 990.0ms  p99.9 999.0ms  max 1.0s",
            "3 failed: overloaded",
        ];
        assert_eq!(said.lines().collect::<Vec<_>>(), lines);
        let figures = figures(&tally, Duration::from_secs(2), 8);
        assert_eq!(figures["latency_us"]["p99_9"], 999_000);
        assert_eq!(figures["failures"], json!({ "overloaded": 3 }));
        assert!(words(&Tally::default(), Duration::ZERO, 1).starts_with("0 calls/s"));
    }
}
