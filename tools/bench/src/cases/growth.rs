//! Growth of grains: does a hot set slow down when very many other grains exist?

use std::slice;
use std::time::{Duration, Instant};

use super::throughput::many_keys;
use super::{Effort, Found};
use crate::Outcome;
use crate::cluster::processor_us;
use crate::footprint::Usage;
use crate::host::Server;
use crate::load::{self, Call};
use crate::table::{Row, thousands};

const FEW: usize = 2000;
const MANY: usize = 1_000_000;
const HOT: usize = 1000;
/// The share of its rate that the hot set keeps. Each rate is a share of the limit's in the same minute.
const BAR: f64 = 0.9;

pub(super) fn measure(effort: Effort) -> Outcome<Found> {
    let many = effort.of(MANY);
    let server = Server::granary_with(&[], &["--memory-budget", "4GiB"])?;
    let cold = Call::add("counter", "cold-");
    load::touch(server.address(), &cold, FEW - HOT)?;
    let before = many_keys(effort, &server, "counter", 64, HOT)?;
    let started = Instant::now();
    load::touch(server.address(), &cold, many - HOT)?;
    let created = started.elapsed();
    let settled = settle(&server)?;
    let after = many_keys(effort, &server, "counter", 64, HOT)?;
    let ratio = after.ratio / before.ratio;
    let row = Row {
        case: format!("growth of grains: {HOT} hot keys of {}", thousands(many as f64)),
        ours: format!("{} = {}", after.ours.text(), after.percent()),
        against: format!(
            "{} = {} of {}",
            before.ours.text(),
            before.percent(),
            thousands(FEW as f64)
        ),
        ratio: format!("{:.0} %", ratio * 100.0),
        bar: format!(">= {:.0} %", BAR * 100.0),
        holds: Some(ratio >= BAR),
    };
    let usage = Usage::of(server.pid())?;
    let note = format!(
        "growth of grains: {} grains made in {:.0} s ({}/s), the host at rest {:.0} s later; with a budget of 4 GiB {} are in memory, {:.0} MiB are private memory, most of it \
         the snapshot store's, {:.0} MiB grains' memories; {:.0} MiB on the disk",
        thousands(many as f64),
        created.as_secs_f64(),
        thousands(many as f64 / created.as_secs_f64()),
        settled.as_secs_f64(),
        thousands(server.metric("granary_slots_taken")?),
        usage.private as f64 / 1024.0,
        server.metric("granary_memory_grain_bytes")? / (1 << 20) as f64,
        server.metric("granary_snapshot_bytes")? / (1 << 20) as f64,
    );
    Ok(Found {
        rows: vec![row],
        notes: vec![note],
    })
}

/// Waits until the checkpointer has dealt with the new grains, and returns how long that took. It leaves some in the
/// log, and a round shows only at its end. So the end is when the host comes to rest.
fn settle(server: &Server) -> Outcome<Duration> {
    const PATIENCE: Duration = Duration::from_secs(180);
    const LOOK: Duration = Duration::from_secs(3);
    const AT_REST: f64 = 0.15;
    let started = Instant::now();
    loop {
        let (took, before) = (started.elapsed(), processor_us(slice::from_ref(server))?);
        std::thread::sleep(LOOK);
        let busy = (processor_us(slice::from_ref(server))? - before) / LOOK.as_micros() as f64;
        if busy < AT_REST || took > PATIENCE {
            return Ok(took);
        }
    }
}
