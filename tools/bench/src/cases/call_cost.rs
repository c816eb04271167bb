//! The CPU time of a call of W1, against that on another release.

use std::time::Duration;

use super::throughput::timed;
use super::{BASELINE_VARIABLE, Effort, Found};
use crate::host::Server;
use crate::load::{self, Call, Load, Until};
use crate::table::{Row, median};
use crate::{Outcome, cpu_time};

const ROUNDS: usize = 5;
const BAR: f64 = 1.05;

/// This binary against the one that [`BASELINE_VARIABLE`] names.
pub(crate) fn measure(effort: Effort) -> Outcome<Found> {
    let Some(binary) = std::env::var_os(BASELINE_VARIABLE) else {
        return Ok(Found {
            rows: Vec::new(),
            notes: vec![format!("w1-cpu: set {BASELINE_VARIABLE} to another release's binary")],
        });
    };
    let (ours, baseline) = (Server::granary(&[])?, Server::of_binary(binary.as_ref(), &[])?);
    baseline.deploy("counter")?;
    Ok(Found {
        rows: vec![compare(
            effort,
            "W1 CPU time, against the baseline".into(),
            &ours,
            &baseline,
        )?],
        notes: Vec::new(),
    })
}

/// Runs W1 on two hosts in interleaved rounds. The row holds if a call costs the first at most 5 % more.
pub(super) fn compare(effort: Effort, case: String, first: &Server, second: &Server) -> Outcome<Row> {
    let (call, time) = (Call::add("counter", "key-"), Duration::from_secs_f64(effort.seconds()));
    load::touch(first.address(), &call, 1000)?;
    load::touch(second.address(), &call, 1000)?;
    cpu_ratio(case, BAR, [first, second], |server| {
        let (before, warm_up) = (cpu_time::total_us(&[server.pid()])?, Duration::ZERO);
        let measured = load::run(&Load {
            until: Until::Passed { warm_up, time },
            ..timed(effort, server, &call, 64, 1000)
        })?;
        Ok((cpu_time::total_us(&[server.pid()])? - before) / measured.calls())
    })
}

/// Measures two sides in interleaved rounds. The row holds if the first costs at most `bar` times as much.
pub(crate) fn cpu_ratio<Side: Copy>(
    case: String,
    bar: f64,
    [first, second]: [Side; 2],
    mut per_call_us: impl FnMut(Side) -> Outcome<f64>,
) -> Outcome<Row> {
    let (mut ours, mut others) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let earlier = per_call_us(first)?;
        others.push(f64::midpoint(per_call_us(second)?, per_call_us(second)?));
        ours.push(f64::midpoint(earlier, per_call_us(first)?));
    }
    let ratio = median(ours.iter().zip(&others).map(|(ours, other)| ours / other).collect());
    Ok(Row {
        case,
        ours: format!("{:.1} µs", median(ours)),
        against: format!("{:.1} µs", median(others)),
        ratio: format!("{ratio:.3}x"),
        bar: format!("<= {bar}x"),
        holds: Some(ratio <= bar),
    })
}
