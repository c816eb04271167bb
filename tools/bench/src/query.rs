//! Queries over all grains of five hosts: how long they take, what callers notice of them, and what an answer is worth
//! when two hosts fail in its middle.

use std::borrow::Cow;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::Outcome;
use crate::cluster::cluster_of;
use crate::footprint::Usage;
use crate::host::Server;
use crate::load::{self, Call};
use crate::open::{self, Keys, Offer};

const HOSTS: usize = 5;
/// Calls a second beside the queries, and the keys that they go to.
const RATE: f64 = 400.0;
const CALLED: usize = 2000;
const DEADLINE: Duration = Duration::from_secs(10);

/// A query's answer.
struct Answer {
    /// The sum over all grains. Each has the value 1.
    sum: f64,
    completeness: Value,
    took: Duration,
}

/// Prints a row for each query. Queries follow one another as long as calls are measured.
pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let grains = if is_quick { 5_000 } else { 100_000 };
    let mut hosts = cluster_of(HOSTS, |_, flags| Server::bare(flags))?;
    hosts[0].deploy("counter")?;
    load::touch(hosts[0].address(), &Call::add("counter", "key-"), grains)?;
    let quiet = calls(&hosts[0])?;
    println!("{HOSTS} hosts, {grains} grains in memory, {RATE} calls/s: p99 {quiet:.1} ms\n");
    println!("| query | seconds | answered | says | p99 of calls beside it |");
    println!("|---|---|---|---|---|");
    let before = Usage::of(hosts[0].pid())?.private;
    let is_over = AtomicBool::new(false);
    let (answers, busy) = thread::scope(|scope| {
        let asked = scope.spawn(|| -> Result<Vec<Answer>, String> {
            let mut answers = Vec::new();
            while !is_over.load(Ordering::Relaxed) {
                answers.push(ask(&hosts[0]).map_err(|error| error.to_string())?);
            }
            Ok(answers)
        });
        let busy = calls(&hosts[0]);
        is_over.store(true, Ordering::Relaxed);
        (asked.join().expect("asking doesn't panic"), busy)
    });
    let beside = format!("{:.1} ms", busy?);
    answers?
        .iter()
        .for_each(|answer| row("all hosts there", answer, grains, &beside));
    let grown = Usage::of(hosts[0].pid())?.private.saturating_sub(before);
    let (left, failing) = hosts.split_at_mut(HOSTS - 2);
    let answer = thread::scope(|scope| -> Outcome<Answer> {
        let asked = scope.spawn(|| ask(&left[0]).map_err(|error| error.to_string()));
        thread::sleep(Duration::from_millis(if is_quick { 50 } else { 500 }));
        failing[0].kill()?;
        let frozen = Command::new("kill")
            .args(["-STOP", &failing[1].pid().to_string()])
            .status()?;
        assert!(frozen.success(), "a process can be stopped");
        Ok(asked.join().expect("asking doesn't panic")?)
    })?;
    row("one killed and one frozen meanwhile", &answer, grains, "-");
    println!("\nthe last answer: {}", answer.completeness);
    println!("the asked host's memory grew by {grown} KiB\n");
    Ok(())
}

fn row(name: &str, answer: &Answer, grains: usize, beside: &str) {
    let share = answer.sum / grains as f64 * 100.0;
    println!(
        "| {name} | {:.2} | {share:.2} % | {} % | {beside} |",
        answer.took.as_secs_f64(),
        answer.completeness["per_cent"]
    );
}

fn ask(host: &Server) -> Outcome<Answer> {
    let began = Instant::now();
    let path = format!(
        "/v1/query/counter/get?reduce=sum&prefix=key-&deadline={}s",
        DEADLINE.as_secs()
    );
    let text = host.request("POST", &path, b"")?;
    let took = began.elapsed();
    let lines = text.lines().filter(|line| line.starts_with('{'));
    let lines: Vec<Value> = lines.map(serde_json::from_str).collect::<Result<_, _>>()?;
    let [sum, last] = &lines[..] else {
        return Err(text.into());
    };
    Ok(Answer {
        sum: sum["value"].as_f64().ok_or("no sum")?,
        completeness: last["completeness"].clone(),
        took,
    })
}

/// Calls some grains for a while, and returns the 99th percentile of their latency.
fn calls(host: &Server) -> Outcome<f64> {
    let answered = open::run(&Offer {
        to: vec![host.address()],
        call: Call {
            root: load::GRAINS,
            grain_type: "counter",
            method: "add",
            prefix: "called-".to_owned(),
            body: |_, _| Cow::Borrowed("[1]"),
        },
        keys: Keys::Even(CALLED),
        rate: RATE,
        connections: 64,
        warm_up: Duration::ZERO,
        time: Duration::from_secs(6),
    })?;
    Ok(answered.accepted_ms(0.99))
}
