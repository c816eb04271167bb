//! Growth of grains: does a hot set slow down when very many other grains exist?

use std::slice;
use std::time::{Duration, Instant};

use super::compared::Compared;
use super::throughput::timed;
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
/// The share of its rate that the hot set keeps, against a second host with few grains.
const BAR: f64 = 0.9;

pub(super) fn measure(effort: Effort) -> Outcome<Found> {
    let many = effort.of(MANY);
    let start = || Server::granary_with(&[], &["--memory-budget", "4GiB"]);
    let (server, small) = (start()?, start()?);
    let (hot, cold) = (Call::add("counter", "key-"), Call::add("counter", "cold-"));
    let started = Instant::now();
    load::touch(server.address(), &cold, many - HOT)?;
    let created = started.elapsed();
    load::touch(server.address(), &hot, HOT)?;
    let settled = settle(&server)?;
    load::touch(small.address(), &cold, FEW - HOT)?;
    load::touch(small.address(), &hot, HOT)?;
    let run = |server| load::run(&timed(effort, server, &hot, 64, HOT));
    let compared = Compared::measure(effort, || run(&server), || run(&small))?;
    let row = Row {
        case: format!("growth of grains: {HOT} hot keys of {}", thousands(many as f64)),
        ours: compared.ours.text(),
        against: format!("{} of {}", compared.other.text(), thousands(FEW as f64)),
        ratio: compared.percent(),
        bar: format!(">= {:.0} %", BAR * 100.0),
        holds: Some(compared.ratio >= BAR),
    };
    let usage = Usage::of(server.pid())?;
    let note = format!(
        "growth of grains: {} grains made in {:.0} s ({}/s), the host at rest {:.0} s later; with a budget of 4 GiB {} are in memory, {:.0} MiB are private memory, most of it \
         the snapshot store's, {:.0} MiB grains' memories; {:.0} MiB on the disk",
        thousands(many as f64),
        created.as_secs_f64(),
        thousands(many as f64 / created.as_secs_f64()),
        settled.as_secs_f64(),
        thousands(server.metric("granary_activations")?),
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
