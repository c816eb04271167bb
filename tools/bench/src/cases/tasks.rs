//! Tasks: many sleeping workflows through a kill and a deploy, and the cost of a step as one task grows old.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::{Effort, Found};
use crate::Outcome;
use crate::footprint::Usage;
use crate::host::{Server, module};
use crate::load::{self, Call};
use crate::table::{Row, thousands};

const SLEEPERS: usize = 100_000;
/// The grains that the workflows call.
const CALLEES: usize = 100;
const STEPS: usize = 100_000;
/// The most that late steps may cost, relative to early ones.
const BAR_GROWTH: f64 = 1.1;
/// How long a count may stand still.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const COMPLETED: &str = "granary_tasks_completed_total";
const TURNS: &str = "granary_turns_total";

/// The Unix time at which the workflows wake up. It is static because a call's body comes from a plain function.
static WAKE_MS: AtomicU64 = AtomicU64::new(0);

fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |time| time.as_millis() as u64)
}

/// Waits for a count to reach `target`, for as long as it rises.
pub(super) fn until(what: &str, target: usize, count: impl Fn() -> Outcome<f64>) -> Outcome<()> {
    let (mut last, mut changed) = (count()?, Instant::now());
    while last < target as f64 {
        sleep(Duration::from_millis(100));
        let now = count()?;
        if now > last {
            (last, changed) = (now, Instant::now());
        } else if changed.elapsed() > STALL_TIMEOUT {
            return Err(format!("only {last} of {target} {what}").into());
        }
    }
    Ok(())
}

fn get(server: &Server, grain: &str) -> Outcome<f64> {
    let value = server.request("GET", &format!("/v1/grains/{grain}/get"), b"")?;
    Ok(value.trim().parse()?)
}

/// How many calls the workflows have made.
fn calls(server: &Server) -> Outcome<f64> {
    (0..CALLEES).map(|key| get(server, &format!("worker/{key}"))).sum()
}

/// Returns a host whose workflows have all made their call and sleep, and the seconds that this took.
fn start(count: usize) -> Outcome<(Server, f64)> {
    // A start returns before its workflow's call, so the limit needs room for a backlog of those.
    let server = Server::granary_with(&["job", "worker"], &["--max-resident", "50000", "--idle-timeout", "5s"])?;
    let launch = Call {
        method: "launch",
        body: |key, _| {
            let ms = WAKE_MS.load(Ordering::Relaxed).saturating_sub(now_ms());
            format!(r#"["{}",{ms}]"#, key % CALLEES).into()
        },
        ..Call::add("job", "")
    };
    let started = Instant::now();
    load::touch(server.address(), &launch, count)?;
    until("workflows have started", count, || calls(&server))?;
    Ok((server, started.elapsed().as_secs_f64()))
}

pub(super) fn sleepers(effort: Effort) -> Outcome<Found> {
    const TRIAL: usize = 10_000;
    let count = effort.grains(SLEEPERS)?;
    // A trial tells how long they must sleep to outlast the start of all others, the restart and the deploy.
    WAKE_MS.store(now_ms() + 3_600_000, Ordering::Relaxed);
    let seconds = start(TRIAL)?.1 / TRIAL as f64 * count as f64;
    let wake_ms = now_ms() + (seconds * 1600.0) as u64 + 30_000;
    WAKE_MS.store(wake_ms, Ordering::Relaxed);
    let (mut server, start_seconds) = start(count)?;

    let dropped = || server.metric("granary_message_marks_dropped_total");
    until("marks have been released", count, dropped)?;

    server.kill()?;
    server.start_again()?;
    // An empty custom section makes it another module.
    let changed = [module("job")?, vec![0, 2, 1, b'x']].concat();
    server.request("PUT", "/v1/modules/job", &changed)?;
    let Some(left_ms) = wake_ms.checked_sub(now_ms() + 2000) else {
        return Err("the workflows woke up before the deploy had ended; is the machine busy?".into());
    };
    sleep(Duration::from_millis(left_ms));
    let (resident, turns) = (server.metric("granary_activations")?, server.metric(TURNS)?);
    let memory_mib = Usage::of(server.pid())?.all() as f64 / 1024.0;
    until("workflows have finished", count, || server.metric(COMPLETED))?;
    let finish_seconds = now_ms().saturating_sub(wake_ms) as f64 / 1000.0;
    let (completed, called) = (server.metric(COMPLETED)?, calls(&server)?);

    let name = format!("{} sleeping workflows", thousands(count as f64));
    let rows = vec![
        Row {
            case: format!("{name}, resident grains after a kill and a deploy"),
            ours: thousands(resident),
            bar: "0".into(),
            holds: Some(resident == 0.0),
            ..Row::default()
        },
        Row {
            case: format!("{name}, completed, and their calls"),
            ours: format!("{} and {}", thousands(completed), thousands(called)),
            bar: "all, once".into(),
            holds: Some(completed == count as f64 && called == count as f64),
            ..Row::default()
        },
    ];
    let notes = vec![format!(
        "{name}: started in {start_seconds:.0} s and finished in {finish_seconds:.0} s; while they slept, the host used \
         {memory_mib:.0} MiB and ran {} turns",
        thousands(turns)
    )];
    Ok(Found { rows, notes })
}

pub(super) fn steps(effort: Effort) -> Outcome<Found> {
    let server = Server::granary(&["worker"])?;
    server.deploy_script("stepper")?;
    let mut rows = Vec::new();
    for (language, grain) in [("Rust", "worker/steps"), ("TypeScript", "stepper/steps")] {
        rows.extend(growth(&server, language, grain, effort.of(STEPS))?);
    }
    Ok(Found {
        rows,
        notes: Vec::new(),
    })
}

/// A grain's log bytes per step and its size, early and late in one task.
fn growth(server: &Server, language: &str, grain: &str, count: usize) -> Outcome<[Row; 2]> {
    // The task is longer than the measurement, so that its end is not part of the last sample.
    let args = format!("[{}]", count + count / 10);
    let sample = |steps: usize| -> Outcome<[f64; 3]> {
        until("steps have run", steps, || get(server, grain))?;
        let status = server.request("GET", &format!("/v1/grains/{grain}"), b"")?;
        let memory = serde_json::from_str::<serde_json::Value>(&status)?["memory_bytes"].as_f64();
        let (turns, logged) = (server.metric(TURNS)?, server.metric("granary_log_append_bytes_total")?);
        Ok([turns, logged, memory.ok_or("the grain has no memory")? / 1024.0])
    };
    let [a, b, c, d] = std::thread::scope(|scope| -> Outcome<_> {
        let task = scope.spawn(|| {
            let reply = server.request("POST", &format!("/v1/grains/{grain}/steps"), args.as_bytes());
            reply.map_err(|error| error.to_string())
        });
        let samples = [1, 3, 8, 10].map(|tenths| sample(count / 10 * tenths));
        task.join().map_err(|_| "the caller has panicked")??;
        Ok(samples)
    })?;
    let row = |what: &str, unit: &str, first: f64, last: f64| Row {
        case: format!("{language}: {what} after {} steps of one task", thousands(count as f64)),
        ours: format!("{last:.0} {unit}"),
        against: format!("{first:.0} {unit} early on"),
        ratio: format!("{:.2}x", last / first),
        bar: format!("<= {BAR_GROWTH}x"),
        holds: Some(last <= first * BAR_GROWTH),
    };
    let per_step = |from: [f64; 3], to: [f64; 3]| (to[1] - from[1]) / (to[0] - from[0]);
    let (a, b, c, d) = (a?, b?, c?, d?);
    Ok([
        row("log bytes per step", "B", per_step(a, b), per_step(c, d)),
        row("linear memory", "KiB", a[2], d[2]),
    ])
}
