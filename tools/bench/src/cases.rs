//! The measured cases, and the bar that each has to reach.
//!
//! A rate is a ratio to the limit's (`reference`) in the same run. The two alternate, so that a machine that becomes
//! slower changes nothing. Times are absolute and goals for a quiet machine.

mod appending;
mod archive;
mod blobs;
pub(crate) mod call_cost;
pub(crate) mod compared;
mod crash;
mod effects;
mod growth;
pub(crate) mod handlers;
mod neighbours;
mod overload;
pub(crate) mod presence;
mod queue;
mod resident;
mod scrub;
mod site;
mod state;
mod streams;
mod tasks;
mod three_hosts;
pub(crate) mod throughput;
mod turn;
mod typescript;
mod undo;
mod upgrade;

use std::time::Duration;

pub(crate) use self::typescript::input::BASELINE_VARIABLE;
use crate::Outcome;
use crate::load::Until;
use crate::table::Row;

/// How long a run takes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Effort {
    /// A tenth of the time and of the grains, to see that the case works.
    pub(crate) is_quick: bool,
}

impl Effort {
    pub(crate) fn rounds(self) -> usize {
        if self.is_quick { 1 } else { 3 }
    }

    /// How long one run of a round takes.
    pub(crate) fn seconds(self) -> f64 {
        if self.is_quick { 0.5 } else { 2.0 }
    }

    /// The warm-up and the time of such a run.
    pub(crate) fn timed(self) -> Until {
        Until::Passed {
            warm_up: Duration::from_secs_f64(self.seconds() / 5.0),
            time: Duration::from_secs_f64(self.seconds()),
        }
    }

    pub(crate) fn of(self, count: usize) -> usize {
        if self.is_quick { count / 10 } else { count }
    }

    /// The number of grains in `GRANARY_BENCH_GRAINS`, or else this run's share of `default`.
    pub(crate) fn grains(self, default: usize) -> Outcome<usize> {
        let Ok(text) = std::env::var("GRANARY_BENCH_GRAINS") else {
            return Ok(self.of(default));
        };
        let grains = text.parse().ok().filter(|grains| *grains > 0);
        Ok(grains.ok_or_else(|| format!("invalid GRANARY_BENCH_GRAINS `{text}`: expected a positive number"))?)
    }
}

/// The results of a case.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) rows: Vec<Row>,
    /// Remarks on the figures that have no row, a line each.
    pub(crate) notes: Vec<String>,
}

/// A case's name for `--only`, and its function.
pub(crate) type Case = (&'static str, fn(Effort) -> Outcome<Found>);

/// All cases, in the order in which they are measured.
pub(crate) const ALL: &[Case] = &[
    ("w1", throughput::committed),
    ("w1-cpu", call_cost::measure),
    ("volatile", throughput::volatile),
    ("w2", throughput::hot_key),
    ("w3", throughput::first_touch),
    ("latency", throughput::one_connection),
    ("w4", resident::measure),
    ("w5", crash::measure),
    ("turn", turn::measure),
    ("state", state::measure),
    ("undo", undo::measure),
    ("typescript", typescript::measure),
    ("typescript-input", typescript::input::measure),
    ("upgrade", upgrade::measure),
    ("presence", presence::measure),
    ("messages", effects::messages),
    ("schedules", effects::schedules),
    ("sleepers", tasks::sleepers),
    ("steps", tasks::steps),
    ("queue", queue::measure),
    ("neighbours", neighbours::measure),
    ("streams", streams::idle),
    ("room", streams::room),
    ("pipelined", streams::pipelined),
    ("pipelined-key", streams::pipelined_key),
    ("handler", handlers::durable),
    ("sockets", handlers::idle_sockets),
    ("three", three_hosts::measure),
    ("overload", overload::measure),
    ("growth", growth::measure),
    ("archive", archive::calls),
    ("backup", archive::backup),
    ("scrub", scrub::measure),
    ("logs", blobs::logs),
    ("uploads", blobs::uploads),
    ("appending", appending::measure),
    ("site", site::measure),
];
