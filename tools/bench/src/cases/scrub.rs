//! What a running scrub adds to the CPU time of a call.

use std::time::Duration;

use super::throughput::timed;
use super::{Effort, Found};
use crate::host::Server;
use crate::load::{self, Call, Load, Until};
use crate::table::{Row, median, thousands};
use crate::{Outcome, cpu_time};

const ROUNDS: usize = 5;
const BAR: f64 = 1.05;
const IDLE: Duration = Duration::from_secs(10);

/// W1 on a host that scrubs all the time, against one whose first pass is not due yet.
pub(crate) fn measure(effort: Effort) -> Outcome<Found> {
    let (stored, call) = (effort.grains(100_000)?, Call::add("counter", "key-"));
    let start = |interval| -> Outcome<Server> {
        let mut server = Server::granary_with(&[], &["--scrub-interval", interval])?;
        load::touch(server.address(), &Call::add("counter", "stored-"), stored)?;
        // Out of memory, so that only the scrub reads them.
        server.kill()?;
        server.start_again()?;
        load::touch(server.address(), &call, 1000)?;
        Ok(server)
    };
    let (with, without) = (start("1s")?, start("24h")?);
    let time = Duration::from_secs_f64(effort.seconds());
    let per_call_us = |server: &Server| -> Outcome<f64> {
        let (before, warm_up) = (cpu_time::total_us(&[server.pid()])?, Duration::ZERO);
        let measured = load::run(&Load {
            until: Until::Passed { warm_up, time },
            ..timed(effort, server, &call, 64, 1000)
        })?;
        Ok((cpu_time::total_us(&[server.pid()])? - before) / measured.calls())
    };
    let (mut ours, mut others) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let first = per_call_us(&with)?;
        others.push(f64::midpoint(per_call_us(&without)?, per_call_us(&without)?));
        ours.push(f64::midpoint(first, per_call_us(&with)?));
    }
    if without.metric("granary_scrub_passes_total")? > 0.0 {
        return Err("the run took so long that both hosts have scrubbed".into());
    }
    let ratio = median(ours.iter().zip(&others).map(|(ours, other)| ours / other).collect());
    let row = Row {
        case: format!("W1 CPU time while {} grains are scrubbed", thousands(stored as f64)),
        ours: format!("{:.1} µs", median(ours)),
        against: format!("{:.1} µs", median(others)),
        ratio: format!("{ratio:.3}x"),
        bar: format!("<= {BAR}x"),
        holds: Some(ratio <= BAR),
    };
    // Shows that the scrub was really at work.
    let idle_percent = |server: &Server| -> Outcome<f64> {
        let before = cpu_time::total_us(&[server.pid()])?;
        std::thread::sleep(IDLE);
        Ok(100.0 * (cpu_time::total_us(&[server.pid()])? - before) / IDLE.as_micros() as f64)
    };
    let (scrubbing, idle) = (idle_percent(&with)?, idle_percent(&without)?);
    Ok(Found {
        rows: vec![row],
        notes: vec![format!(
            "scrub: without calls, the hosts use {scrubbing:.1} % and {idle:.1} % of a core"
        )],
    })
}
