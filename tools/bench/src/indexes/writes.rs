//! `w1` on a type with a row and two indexes, of which each write changes one, against the same type without a row, and
//! against another release.

use std::path::Path;
use std::time::Duration;

use super::tickets::{HOT_KEYS, PLAIN, Tickets, WITH_ROW};
use crate::Outcome;
use crate::cases::Effort;
use crate::cases::call_cost::cpu_ratio;
use crate::cases::compared::Compared;
use crate::cluster::processor_us;
use crate::host::binary;
use crate::load::{self, Load, Measured, Until};
use crate::table::Row;

const BAR: f64 = 0.7;
const BAR_AGAINST_BASELINE: f64 = 1.1;

/// Each type has its own `hosts`, so that neither is charged for the other's checkpoints.
pub(super) fn measure(effort: Effort, hosts: usize) -> Outcome<[Row; 2]> {
    let start = |guest| -> Outcome<Tickets> {
        let mut tickets = Tickets::start(&binary()?, guest, hosts)?;
        tickets.grow_to(HOT_KEYS)?;
        Ok(tickets)
    };
    let (indexed, plain) = (start(WITH_ROW)?, start(PLAIN)?);
    // Longer than the runs of `w1`, to include the checkpoints that write the indexes.
    let time = Duration::from_secs_f64(2.5 * effort.seconds());
    let run = |tickets: &Tickets, calls: &mut f64| -> Outcome<Measured> {
        let warm_up = time / 5;
        let measured = load::run(&Load {
            to: tickets.hosts[0].address(),
            call: tickets.call("rerank"),
            connections: 64,
            keys: HOT_KEYS,
            until: Until::Passed { warm_up, time },
        })?;
        *calls += measured.calls();
        Ok(measured)
    };
    // Taken over all rounds, so that work which a host defers to the other type's turn counts too.
    let before = (processor_us(&indexed.hosts)?, processor_us(&plain.hosts)?);
    let mut calls = (0.0, 0.0);
    let compared = Compared::measure(effort, || run(&indexed, &mut calls.0), || run(&plain, &mut calls.1))?;
    let indexed_us = (processor_us(&indexed.hosts)? - before.0) / calls.0;
    let plain_us = (processor_us(&plain.hosts)? - before.1) / calls.1;
    let place = if hosts == 1 { "one host" } else { "three hosts" };
    Ok([
        Row {
            case: format!("W1 with two indexes against no row, {place}"),
            ours: compared.ours.text(),
            against: compared.other.text(),
            ratio: compared.percent(),
            bar: format!(">= {:.0} %", BAR * 100.0),
            holds: Some(compared.ratio >= BAR),
        },
        Row {
            case: format!("its CPU time per call, {place}"),
            ours: format!("{indexed_us:.1} µs"),
            against: format!("{plain_us:.1} µs"),
            ratio: format!("{:.2}x", indexed_us / plain_us),
            ..Row::default()
        },
    ])
}

/// The CPU time of such a write on one host of this binary, against that on one of `baseline`.
pub(super) fn against_baseline(effort: Effort, baseline: &Path) -> Outcome<Row> {
    let start = |binary: &Path| -> Outcome<Tickets> {
        let mut tickets = Tickets::start(binary, WITH_ROW, 1)?;
        tickets.grow_to(HOT_KEYS)?;
        Ok(tickets)
    };
    let (ours, other) = (start(&binary()?)?, start(baseline)?);
    let (time, warm_up) = (Duration::from_secs_f64(effort.seconds()), Duration::ZERO);
    let case = "W1 CPU time with two indexes, against the baseline".to_owned();
    cpu_ratio(case, BAR_AGAINST_BASELINE, [&ours, &other], |tickets| {
        let (host, before) = (&tickets.hosts[0], processor_us(&tickets.hosts)?);
        let measured = load::run(&Load {
            to: host.address(),
            call: tickets.call("rerank"),
            connections: 64,
            keys: HOT_KEYS,
            until: Until::Passed { warm_up, time },
        })?;
        // A lookup writes the rows that are still queued, and keeps the host from deferring the next ones.
        host.request("GET", "/v1/find/ticket/by_rank?limit=1", &[])?;
        Ok((processor_us(&tickets.hosts)? - before) / measured.calls())
    })
}
