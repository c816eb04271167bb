//! Where a call's processor time goes, by samples of `perf`: a table, and a picture for the documents.
//!
//! A sample in the kernel counts for its system call or fault, any other for its function. An inlined function counts
//! for its caller, so the borders between the host's own parts are rough.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::Outcome;
use crate::cases::presence;
use crate::cluster::{self, processor_us};
use crate::host::Server;
use crate::load::{self, Call, Load, Until};
use crate::picture::{self, Bars};

/// A part of a call's time, and pieces of the names that belong to it. The first part that matches counts.
type Part = (&'static str, &'static [&'static str]);

const KERNEL: &[Part] = &[
    ("kernel: new pages", &["exc_page_fault", "shmem_file_write", "madvise"]),
    ("kernel: dirty pages", &["sys_ioctl"]),
    ("kernel: log's writes and syncs", &["fdatasync", "pwrite"]),
    ("kernel: TCP", &["sys_sendto", "sys_recvfrom", "writev"]),
    ("kernel: UDP", &["sys_sendmsg", "sys_recvmmsg"]),
    ("kernel: wake-ups, interrupts", &[""]),
];

const PROGRAM: &[Part] = &[
    ("comparing pages", &["::page::", "::snapshot::"]),
    ("guest and wasmtime", &["/perf-", "wasmtime", "granary_wasm::"]),
    (
        "log, index, hashes",
        &["granary_storage::", "blake3", "sled", "::commit::"],
    ),
    ("QUIC", &["quinn", "ring_core", "rustls", "::transport::"]),
    (
        "cluster protocols",
        &[
            "::cluster::",
            "granary_cluster::",
            "::replication::",
            "::routing::",
            "::directory::",
            "postcard",
        ],
    ),
    ("HTTP", &["hyper", "http", "serde_json"]),
    ("calls, mailboxes", &["granary_"]),
    ("tokio", &["tokio", "mio::"]),
    (
        "allocating, copying",
        &["_rjem", "allocx", "memmove", "memcpy", "memset", "raw_vec"],
    ),
    ("other libraries", &[""]),
];

/// Prints the table and draws the picture into the documents.
pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let (time, new_keys) = if is_quick { (1, 3000) } else { (6, 30_000) };
    let timed = Until::Passed {
        warm_up: Duration::ZERO,
        time: Duration::from_secs(time),
    };
    let one = [Server::granary(&["counter", "probe-volatile"])?];
    let (sessions, heartbeat) = presence::start()?;
    let add = |prefix| Call::add("counter", prefix);
    let columns = [
        sample("committed", &one, add("key-"), (64, 1000), timed)?,
        sample("volatile", &one, Call::add("probe-volatile", "key-"), (64, 1000), timed)?,
        sample("hot key", &one, add("hot-"), (16, 1), timed)?,
        sample("first touch", &one, add("new-"), (64, new_keys), Until::EachKey)?,
        sample("Presence", &[sessions], heartbeat, (64, presence::SESSIONS), timed)?,
        sample(
            "three hosts",
            &cluster::cluster(3)?,
            add("key-"),
            (32, cluster::KEYS),
            timed,
        )?,
    ];
    let names: Vec<&str> = KERNEL.iter().chain(PROGRAM).map(|part| part.0).collect();
    let row = |name: &str, cell: &dyn Fn(&Bars) -> String| {
        println!("| {name} | {} |", columns.each_ref().map(cell).join(" | "));
    };
    row("% of a call", &|column| column.title.clone());
    row("---", &|_| "---".to_owned());
    for (nth, name) in names.iter().enumerate() {
        row(name, &|column| format!("{:.0}", column.percents[nth]));
    }
    if !is_quick {
        picture::save_bars(Path::new("docs/profile.svg"), &names, &columns)?;
    }
    Ok(())
}

/// Samples hosts while the first one gets calls.
fn sample(
    name: &str,
    hosts: &[Server],
    call: Call,
    (connections, keys): (usize, usize),
    until: Until,
) -> Outcome<Bars> {
    let load = Load {
        to: hosts[0].address(),
        call,
        connections,
        keys,
        until,
    };
    if !matches!(until, Until::EachKey) {
        load::touch(load.to, &load.call, keys)?;
    }
    let file = hosts[0].folder().join("samples");
    let pids: Vec<String> = hosts.iter().map(|host| host.pid().to_string()).collect();
    // It records as long as `cat` runs, which is until its input is closed.
    let mut perf = Command::new("perf");
    perf.args([
        "record",
        "--quiet",
        "-g",
        "--freq",
        "1000",
        "--pid",
        &pids.join(","),
        "--output",
    ])
    .arg(&file)
    .arg("cat");
    let mut perf = perf
        .stdin(Stdio::piped())
        .spawn()
        .map_err(|error| format!("perf takes the samples: {error}"))?;
    let before = processor_us(hosts)?;
    let calls = load::run(&load)?.calls();
    let cost_us = (processor_us(hosts)? - before) / calls;
    perf.wait()?;
    let mut script = Command::new("perf");
    let stacks = script
        .args(["script", "--no-inline", "--fields", "ip,sym,dso", "--input"])
        .arg(&file)
        .output()?;
    let percents = percents(&String::from_utf8_lossy(&stacks.stdout));
    Ok(Bars {
        title: format!("{name}, {cost_us:.0} us"),
        percents: percents.ok_or("perf has taken no samples: it wants root, or a lower kernel.perf_event_paranoid")?,
    })
}

/// Each part's share of these stacks, which have a frame in a line, the innermost first. `None` without any.
fn percents(stacks: &str) -> Option<Vec<f64>> {
    let find = |parts: &[Part], text: &str| {
        parts
            .iter()
            .position(|part| part.1.iter().any(|piece| text.contains(piece)))
    };
    let part = |stack: &str| {
        let innermost = stack.trim_start().lines().next()?;
        match innermost.contains("[kernel") {
            true => find(KERNEL, stack),
            false => Some(KERNEL.len() + find(PROGRAM, innermost)?),
        }
    };
    let parts: Vec<usize> = stacks.split("\n\n").filter_map(part).collect();
    let percent = |nth| 100.0 * parts.iter().filter(|part| **part == nth).count() as f64 / parts.len() as f64;
    (!parts.is_empty()).then(|| (0..KERNEL.len() + PROGRAM.len()).map(percent).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_counts_for_its_system_call_or_its_innermost_function() {
        let stacks = "\n\tff iowrite16 ([kernel.kallsyms])\n\tff __x64_sys_fdatasync ([kernel.kallsyms])\n\n\
                      \n\t10 tokio::runtime::poll (/bin/x)\n\t20 hyper::serve (/bin/x)\n\n";
        let parts = KERNEL
            .iter()
            .chain(PROGRAM)
            .map(|part| part.0)
            .zip(percents(stacks).unwrap());
        let found: Vec<_> = parts.filter(|(_, percent)| *percent > 0.0).collect();
        assert_eq!(found, [("kernel: log's writes and syncs", 50.0), ("tokio", 50.0)]);
        assert_eq!(percents(""), None);
    }
}
