//! Goodput under many connections and under more calls than a host can answer, as ratios to its capacity in the same
//! run.

use std::process::Command;
use std::time::Duration;

use super::{Effort, Found};
use crate::Outcome;
use crate::curve::{CAPACITY_CONNECTIONS, Calibrated};
use crate::footprint::kib;
use crate::open::{self, Answered, Offer};
use crate::table::{Row, thousands};

/// The share of its capacity that a host must keep as goodput.
const GOODPUT: f64 = 0.7;
const CLOSED_LOOP_CONNECTIONS: [usize; 3] = [256, 1_000, 2_000];
/// Nearly as many as a host accepts from one address, so that the queue builds up in the host and not in the generator.
const OPEN_LOOP_CONNECTIONS: usize = 7_000;
/// How much peak memory may grow when an overload lasts twice as long.
const MEMORY_GROWTH: f64 = 1.2;

pub(super) fn measure(effort: Effort) -> Outcome<Found> {
    raise_open_file_limit()?;
    let time = Duration::from_secs_f64(1.5 * effort.seconds());
    let mut host = Calibrated::start(time, &[])?;
    let mut rows = Vec::new();
    for connections in CLOSED_LOOP_CONNECTIONS {
        // A closed loop fails at the first refusal.
        let rate = host.closed_loop(connections)?.rate();
        let case = format!("closed loop, {connections} connections, none refused");
        rows.push(goodput_row(case, rate, host.capacity()));
    }
    host.calibrate()?;
    let below = open_loop(&host, 75)?;
    rows.push(Row {
        case: "open loop at 75 %, refusals".into(),
        ours: below.refused_us.len().to_string(),
        against: format!("{} answered", thousands(below.accepted_us.len() as f64)),
        bar: "0".into(),
        holds: Some(below.refused_us.is_empty()),
        ..Row::default()
    });
    let above = open_loop(&host, 200)?;
    rows.push(goodput_row(
        "open loop at 200 %".into(),
        above.accepted(),
        host.capacity(),
    ));
    rows.push(memory_row(&host)?);
    drop(host);

    let host = Calibrated::start(time, &["--http-latency", "10ms"])?;
    let tight = open_loop(&host, 200)?;
    let case = "open loop at 200 %, --http-latency 10ms".into();
    rows.push(goodput_row(case, tight.accepted(), host.capacity()));
    let notes = [("75 %", below), ("200 %", above), ("200 % with a 10 ms target", tight)].map(|(load, answered)| {
        format!(
            "overload at {load}: {:.0}/s answered (p50 {:.1} ms, p99 {:.1} ms) and {:.0}/s refused",
            answered.accepted(),
            answered.accepted_ms(0.5),
            answered.accepted_ms(0.99),
            answered.refused()
        )
    });
    Ok(Found {
        rows,
        notes: notes.into(),
    })
}

fn offer(host: &Calibrated, percent: u32) -> Offer {
    Offer {
        connections: OPEN_LOOP_CONNECTIONS,
        ..host.offer(percent)
    }
}

fn open_loop(host: &Calibrated, percent: u32) -> Outcome<Answered> {
    open::run(&offer(host, percent))
}

fn goodput_row(case: String, rate: f64, capacity: f64) -> Row {
    Row {
        case,
        ours: format!("{}/s", thousands(rate)),
        against: format!("{}/s at {CAPACITY_CONNECTIONS} connections", thousands(capacity)),
        ratio: format!("{:.0} %", 100.0 * rate / capacity),
        bar: format!(">= {:.0} %", 100.0 * GOODPUT),
        holds: Some(rate >= GOODPUT * capacity),
    }
}

/// Overloads a host that was just overloaded for twice as long. If its memory is bounded, the peak stays where it was.
fn memory_row(host: &Calibrated) -> Outcome<Row> {
    let peak_mib = || -> Outcome<f64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", host.pid()))?;
        Ok(kib(&status, "VmHWM:")? as f64 / 1024.0)
    };
    let (before, mut longer) = (peak_mib()?, offer(host, 200));
    longer.time *= 2;
    open::run(&longer)?;
    let after = peak_mib()?;
    Ok(Row {
        case: "peak memory at 200 % for twice as long".into(),
        ours: format!("{after:.0} MiB"),
        against: format!("{before:.0} MiB"),
        ratio: format!("{:.2}x", after / before),
        bar: format!("<= {MEMORY_GROWTH}x"),
        holds: Some(after <= MEMORY_GROWTH * before),
    })
}

/// The usual soft limit of 1,024 is too low for the generator's connections.
fn raise_open_file_limit() -> Outcome<()> {
    let (pid, files) = (std::process::id(), OPEN_LOOP_CONNECTIONS + 1_000);
    let status = Command::new("prlimit")
        .args([format!("--pid={pid}"), format!("--nofile={files}:")])
        .status()
        .map_err(|error| format!("cannot run prlimit (from util-linux): {error}"))?;
    if !status.success() {
        return Err(format!("this case needs {files} open files: raise the hard limit (`ulimit -Hn`)").into());
    }
    Ok(())
}
