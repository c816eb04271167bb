//! `cargo demo`: shows Granary's purpose: call a grain, kill the host, lose nothing.
//!
//! **Not here:** anything a user couldn't do by hand; each step is shown as the command that does it.

mod burst;

use std::path::Path;
use std::time::Instant;

use crate::host::{self, DataFolder, Host};
use crate::work::in_words;
use crate::workspace::Workspace;
use crate::{cpu_time, guests, http};

/// See "Build times" in docs/reference/benchmarks.md.
const FIRST_BUILD_CPU_MINUTES: usize = 24;
/// The host's crates form a chain, so more cores than this are mostly idle.
const USEFUL_CORES: usize = 4;

/// Shows the demo; with `once` it ends after the last step, otherwise it serves until Ctrl-C.
pub(crate) fn run(once: bool) -> Result<(), String> {
    let workspace = Workspace::find()?;
    println!("\nGranary: stateful functions that outlive their host");
    let is_first = !workspace.granary().exists();
    build(&workspace, is_first)?;

    let folder = DataFolder::create()?;
    let mut host = start_first(&workspace, folder.path(), once)?;
    deploy(&workspace, &host)?;
    let mut known = call_by_hand(&host)?;
    kill_in_a_burst(&workspace, &mut host, folder.path(), &mut known)?;
    show_that_all_is_there(&host, &known)?;
    if is_first {
        cpu_time::record_demo(&workspace)?;
    }
    if once {
        host.stop();
        return Ok(());
    }
    serve(&workspace, host)
}

fn build(workspace: &Workspace, is_first: bool) -> Result<(), String> {
    headline("Build");
    if is_first {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let minutes = FIRST_BUILD_CPU_MINUTES.div_ceil(cores.min(USEFUL_CORES));
        println!("  The first build compiles wasmtime, and takes about {minutes} minutes on {cores} cores of 2 GHz.");
        println!("  Later runs take seconds.");
    }
    let started = Instant::now();
    guests::build_one(workspace, "counter")?;
    host::build_alone(workspace)?;
    println!("  built in {}", in_words(started.elapsed()));
    Ok(())
}

fn start_first(workspace: &Workspace, data: &Path, once: bool) -> Result<Host, String> {
    headline("Start a host: one binary, an embedded store, no configuration");
    // The documented port if it is free, so that the README's commands work as they stand.
    let free = !once && std::net::TcpListener::bind("127.0.0.1:7777").is_ok();
    let listen = if free { "127.0.0.1:7777" } else { "127.0.0.1:0" };
    show_start(workspace, data, listen);
    let host = Host::start(&workspace.granary(), data, listen)?;
    println!(
        "  granary ready http://{}   (after {})",
        host.address(),
        in_words(host.start_time())
    );
    Ok(host)
}

fn show_start(workspace: &Workspace, data: &Path, listen: &str) {
    let binary = workspace.shorten(&workspace.granary());
    command(&format!("{binary} up --data {} --listen {listen}", data.display()));
}

fn deploy(workspace: &Workspace, host: &Host) -> Result<(), String> {
    headline("Deploy a grain type: examples/counter, twenty lines with no storage code");
    let module = workspace.modules().join("counter.wasm");
    let url = format!("http://{}", host.address());
    let binary = workspace.granary();
    command(&format!(
        "{} deploy {} --host {url}",
        workspace.shorten(&binary),
        workspace.shorten(&module)
    ));
    let output = std::process::Command::new(&binary)
        .arg("deploy")
        .arg(&module)
        .args(["--host", &url])
        .output()
        .map_err(|error| format!("{} can't be started: {error}", binary.display()))?;
    let said = format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    said.lines().for_each(|line| println!("  {line}"));
    if output.status.success() {
        Ok(())
    } else {
        Err("the module could not be deployed".into())
    }
}

/// A few calls, each shown; returns what was acknowledged.
fn call_by_hand(host: &Host) -> Result<burst::Known, String> {
    headline("Call it: every key is a separate grain, created by its first call");
    let mut known = burst::Known::default();
    for (key, n) in [("alice", 5), ("alice", 37), ("bob", 1)] {
        let value = shown_add(host, key, n)?;
        known.acknowledge(key, n);
        let (expected, _) = known.bounds(key);
        if value != expected {
            return Err(format!("{key} returned {value}, expected {expected}"));
        }
    }
    println!("\n  Each reply was sent after its change had reached the disk.");
    Ok(known)
}

fn shown_add(host: &Host, key: &str, n: i64) -> Result<i64, String> {
    let path = format!("/v1/grains/counter/{key}/add");
    let body = format!("{{\"n\": {n}}}");
    command(&format!("curl -X POST http://{}{path} -d '{body}'", host.address()));
    let reply = http::request(host.address(), "POST", &path, &body)?;
    println!("  {}", reply.body);
    reply.integer()
}

fn kill_in_a_burst(
    workspace: &Workspace,
    host: &mut Host,
    data: &Path,
    known: &mut burst::Known,
) -> Result<(), String> {
    headline("Kill the host without warning while 16 clients add to 100 keys");
    let report = burst::run(host, known, |pid| command(&format!("kill -9 {pid}")))?;
    println!(
        "  killed after {} acknowledged calls in {}; {} more were in flight",
        report.acknowledged,
        in_words(report.took),
        report.unanswered
    );
    headline("Restart it on the same data directory");
    let listen = host.address().to_string();
    show_start(workspace, data, &listen);
    *host = Host::start(&workspace.granary(), data, &listen)?;
    println!(
        "  granary ready http://{}   (after {})",
        host.address(),
        in_words(host.start_time())
    );
    Ok(())
}

fn show_that_all_is_there(host: &Host, known: &burst::Known) -> Result<(), String> {
    headline("Every acknowledged value is there");
    let mut missing = Vec::new();
    for key in known.keys() {
        let path = format!("/v1/grains/counter/{key}/get");
        let shown = key == "alice" || key == "bob";
        if shown {
            command(&format!("curl http://{}{path}", host.address()));
        }
        let reply = http::request(host.address(), "GET", &path, "")?;
        let value = reply.integer()?;
        let (least, most) = known.bounds(key);
        let holds = (least..=most).contains(&value);
        if shown {
            println!("  {value}   {}", if holds { "✓" } else { "✗" });
        }
        if !holds {
            missing.push(format!(
                "{key} is {value}: acknowledged were {least}, at most {most} were sent"
            ));
        }
    }
    if missing.is_empty() {
        println!(
            "\n  ✓ {} keys, {} acknowledged calls, none lost",
            known.keys().count(),
            known.acknowledged()
        );
        return Ok(());
    }
    Err(format!("acknowledged values are missing:\n  {}", missing.join("\n  ")))
}

fn serve(workspace: &Workspace, mut host: Host) -> Result<(), String> {
    let url = format!("http://{}", host.address());
    let binary = workspace.shorten(&workspace.granary());
    headline(&format!("Your turn: the host keeps serving at {url}"));
    println!("  curl -X POST {url}/v1/grains/counter/alice/add -d '{{\"n\": 1}}'");
    println!("  curl {url}/v1/grains/counter");
    println!("  {binary} call counter/alice get --host {url}");
    println!("  {binary} inspect counter/alice --host {url}");
    println!("\n  Ctrl-C stops it and deletes its data.");
    let ended = host.serve_until_interrupted()?;
    match ended {
        host::Ended::Interrupted => {
            host.stop();
            println!("\n  stopped; its data is deleted");
            Ok(())
        }
        host::Ended::ByItself(status) => Err(format!("the host exited unexpectedly: {status}")),
    }
}

fn headline(text: &str) {
    println!("\n{}", bold(text));
}

fn command(text: &str) {
    println!("  $ {text}");
}

fn bold(text: &str) -> String {
    use std::io::IsTerminal;
    if std::io::stdout().is_terminal() {
        format!("\x1b[1m{text}\x1b[0m")
    } else {
        text.to_owned()
    }
}
