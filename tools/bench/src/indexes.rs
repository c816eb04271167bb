//! What rows and indexes cost and gain: lookups, sums, writes and memory, each against a type without a row.
//!
//! Loading takes most of the time, so the selected parts share their clusters, which grow from a tenth of
//! `GRANARY_BENCH_GRAINS` to all of them.

mod memory;
mod pages;
mod sum;
mod tickets;
mod writes;

use std::path::PathBuf;
use std::time::Duration;

use self::tickets::{PLAIN, Tickets, WITH_ROW};
use crate::Outcome;
use crate::cases::{BASELINE_VARIABLE, Effort};
use crate::host::binary;
use crate::table::{self, Row};

/// The names for `--only`. The first selects all the others.
pub(crate) const NAMES: [&str; 5] = [
    "indexes",
    "indexes-writes",
    "indexes-pages",
    "indexes-sum",
    "indexes-memory",
];

/// Measures the parts that `only` names, if any, and prints their table.
pub(crate) fn measure(effort: Effort, only: &[String]) -> Outcome<()> {
    let [all, parts @ ..] = NAMES.map(|name| only.iter().any(|only| only == name));
    let [has_writes, of_sizes @ ..] = parts.map(|part| part || all);
    let mut rows = Vec::new();
    let mut measure = || -> Outcome<()> {
        if has_writes {
            eprintln!("measuring indexes-writes");
            rows.extend(writes::measure(effort, 1)?);
            rows.extend(writes::measure(effort, 3)?);
        }
        if of_sizes.contains(&true) {
            measure_sizes(effort, of_sizes, &mut rows)?;
        }
        Ok(())
    };
    // A late failure must not discard the results of the minutes before it.
    let result = measure();
    if !rows.is_empty() {
        println!("{}", table::text(&rows));
    }
    result
}

fn measure_sizes(effort: Effort, [has_pages, has_sum, has_memory]: [bool; 3], rows: &mut Vec<Row>) -> Outcome<()> {
    let large = effort.grains(1_000_000)?;
    let (small, half) = (large / 10, large / 2);
    if small < pages::MIN_GRAINS {
        return Err(format!("GRANARY_BENCH_GRAINS must be at least {}", 10 * pages::MIN_GRAINS).into());
    }
    let baseline = std::env::var_os(BASELINE_VARIABLE).filter(|_| has_sum);
    let baseline = baseline.map(|binary| Tickets::start(&PathBuf::from(binary), PLAIN, 3));
    let mut baseline = (baseline.transpose()).map_err(|error| format!("{BASELINE_VARIABLE}: {error}"))?;
    let needs_plain = has_memory || (has_sum && baseline.is_none());
    let mut plain = (needs_plain.then(|| Tickets::start(&binary()?, PLAIN, 3))).transpose()?;
    let mut indexed = Tickets::start(&binary()?, WITH_ROW, 3)?;
    let (mut latencies, mut usages) = (Vec::new(), Vec::new());
    for grains in [small, half, large].into_iter().filter(|it| has_memory || *it != half) {
        for tickets in baseline.iter_mut().chain(&mut plain).chain([&mut indexed]) {
            tickets.grow_to(grains)?;
        }
        // For a checkpoint and its compactions, and for the allocator to return its free pages.
        std::thread::sleep(Duration::from_secs(if effort.is_quick { 3 } else { 30 }));
        if let Some(plain) = plain.as_ref().filter(|_| has_memory) {
            let usage = memory::Usages::of(&indexed, plain)?;
            rows.push(usage.row());
            usages.push(usage);
        }
        if has_pages && grains != half {
            eprintln!("measuring indexes-pages");
            let found = pages::measure(effort, &indexed)?;
            rows.push(found.row());
            latencies.push(found);
        }
        let other = baseline.as_ref().or(plain.as_ref());
        if let Some(other) = other.filter(|_| has_sum && grains != half) {
            eprintln!("measuring indexes-sum");
            rows.push(sum::measure(effort, &indexed, other, baseline.is_some())?);
        }
    }
    if let [small, large] = &latencies[..] {
        rows.push(large.growth_since(small));
    }
    if let [_, half, large] = &usages[..] {
        rows.push(large.growth_since(half));
    }
    Ok(())
}
