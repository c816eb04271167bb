//! Messages against synchronous calls, the cost of sleeping schedules, and how late schedules run.

use std::thread::sleep;
use std::time::{Duration, Instant};

use super::throughput::timed;
use super::{Effort, Found};
use crate::Outcome;
use crate::cluster::processor_us;
use crate::footprint::Usage;
use crate::host::Server;
use crate::load::{self, Call};
use crate::table::{Row, median, thousands};

const TURNS: &str = "granary_turns_total";
const SENT: &str = "granary_messages_sent_total";
const SENDERS: usize = 1000;
const SLEEPERS: usize = 100_000;
const BAR_BYTES: f64 = 200.0;
const BAR_CPU_PERCENT: f64 = 1.0;
const BAR_LATE_MS: f64 = 50.0;
/// How long a wait for a metric may take.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

fn courier(method: &'static str, body: fn(usize, usize) -> std::borrow::Cow<'static, str>) -> Call {
    Call {
        root: load::GRAINS,
        grain_type: "courier",
        method,
        prefix: "key-".into(),
        body,
    }
}

fn until(server: &Server, metric: &str, is_reached: impl Fn(f64) -> bool) -> Outcome<()> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !is_reached(server.metric(metric)?) {
        if Instant::now() > deadline {
            return Err(format!("timed out waiting for {metric}").into());
        }
        sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// Each request makes one grain reach another. A message counts only once its receiver has run it.
pub(super) fn messages(effort: Effort) -> Outcome<Found> {
    let server = Server::granary(&["courier"])?;
    let body = |key, _| format!(r#"["to-{key}",1]"#).into();
    let (send, call) = (courier("forward", body), courier("call_then_record", body));
    load::touch(server.address(), &send, SENDERS)?;
    let rate = |call| -> Outcome<f64> {
        let before = (server.metric(TURNS)?, server.metric(SENT)?);
        let measured = load::run(&timed(effort, &server, call, 64, SENDERS))?;
        let (ended, sent) = (Instant::now(), server.metric(SENT)?);
        until(&server, TURNS, |turns| turns - before.0 >= 2.0 * (sent - before.1))?;
        let rate = measured.rate() * measured.seconds / (measured.seconds + ended.elapsed().as_secs_f64());
        // Idle senders commit their last acknowledgements later, which must not slow the next run.
        until(&server, "granary_messages_delivered_total", |delivered| {
            delivered >= sent
        })?;
        Ok(rate)
    };
    let (mut sends, mut calls) = (Vec::new(), Vec::new());
    for _ in 0..effort.rounds() {
        sends.push(rate(&send)?);
        calls.push(rate(&call)?);
    }
    let (sends, calls) = (median(sends), median(calls));
    let row = Row {
        case: "Messages, one per request, against synchronous calls".into(),
        ours: format!("{}/s", thousands(sends)),
        against: format!("{}/s", thousands(calls)),
        ratio: format!("{:.0} %", sends / calls * 100.0),
        bar: ">= 100 %".into(),
        holds: Some(sends >= calls),
    };
    let (count, started) = (effort.of(10_000), Instant::now());
    let before = server.metric(TURNS)?;
    let burst = format!(r#"["burst",{count}]"#);
    server.request(
        "POST",
        "/v1/grains/courier/burst-sender/send_numbered",
        burst.as_bytes(),
    )?;
    until(&server, TURNS, |turns| turns > before + count as f64)?;
    let burst_rate = thousands(count as f64 / started.elapsed().as_secs_f64());
    Ok(Found {
        rows: vec![row],
        notes: vec![format!("Messages: {burst_rate}/s from one turn to one grain")],
    })
}

pub(super) fn schedules(effort: Effort) -> Outcome<Found> {
    let count = effort.grains(SLEEPERS)?;
    let (plain, _) = idle_usage(&courier("record", |_, _| "[1]".into()), count)?;
    let daily = courier("schedule", |_, _| r#"["daily",{"every":86400000},1]"#.into());
    let (sleeping, cpu_percent) = idle_usage(&daily, count)?;
    let (bytes, late_ms) = (sleeping.each(&plain, count) * 1024.0, lateness(effort)?);
    let row = |case: String, ours: f64, bar: f64, unit: &str| Row {
        case,
        ours: format!("{ours:.1} {unit}"),
        bar: format!("< {bar} {unit}"),
        holds: Some(ours < bar),
        ..Row::default()
    };
    let name = format!("{} sleeping schedules", thousands(count as f64));
    let rows = vec![
        row(
            format!("{name}, memory each above a stored grain"),
            bytes,
            BAR_BYTES,
            "B",
        ),
        row(
            format!("{name}, CPU of the idle host"),
            cpu_percent,
            BAR_CPU_PERCENT,
            "%",
        ),
        row(
            "Schedules on an idle host, p99 lateness".into(),
            late_ms,
            BAR_LATE_MS,
            "ms",
        ),
    ];
    Ok(Found {
        rows,
        notes: Vec::new(),
    })
}

/// The memory and CPU share of a host that has restarted with this many stored grains.
fn idle_usage(call: &Call, count: usize) -> Outcome<(Usage, f64)> {
    const WINDOW: Duration = Duration::from_secs(10);
    let mut server = Server::granary_with(&["courier"], &["--max-resident", "5000"])?;
    load::touch(server.address(), call, count)?;
    server.kill()?;
    server.start_again()?;
    // The restart rebuilds the due index and checkpoints the log.
    sleep(WINDOW);
    let cpu_seconds = || processor_us(std::slice::from_ref(&server)).map(|us| us / 1e6);
    let before = cpu_seconds()?;
    sleep(WINDOW);
    let busy = cpu_seconds()? - before;
    Ok((Usage::of(server.pid())?, busy / WINDOW.as_secs_f64() * 100.0))
}

/// The p99 of the time from a run's due time to its turn, for an interval of 100 ms.
fn lateness(effort: Effort) -> Outcome<f64> {
    let (server, runs) = (Server::granary(&["courier"])?, effort.of(200));
    let ask = |method: &str, body: &str| -> Outcome<serde_json::Value> {
        let path = format!("/v1/grains/courier/late/{method}");
        Ok(serde_json::from_str(&server.request(
            "POST",
            &path,
            body.as_bytes(),
        )?)?)
    };
    let first_ms = ask("schedule", r#"["tick",{"every":100},1]"#)?[0]["next_ms"].as_u64();
    let mut due_ms = first_ms.ok_or("the schedule has no time")?;
    sleep(Duration::from_millis(100 * runs as u64 + 50));
    let mut late_us = Vec::new();
    for at_ms in serde_json::from_value::<Vec<u64>>(ask("times_ms", "[]")?)? {
        let late_ms = at_ms.saturating_sub(due_ms);
        late_us.push(u32::try_from(late_ms * 1000)?);
        due_ms += (late_ms / 100 + 1) * 100;
    }
    late_us.sort_unstable();
    Ok(load::quantile_ms(&late_us, 0.99))
}
