//! What a resident grain costs in memory, for guests of several kinds, and what garbage costs in the log.
//!
//! Memory is all that the host takes more than before: its PSS, its page tables and the unmapped pages of its memory file.
//! With few grains the allocator's free pages distort that, and the heap in use is the better figure.

use std::time::Duration;

use serde_json::{Value, json};

use crate::Outcome;
use crate::cases::Effort;
use crate::footprint::Usage;
use crate::host::{Server, module};
use crate::load::{self, Call};

const GRAINS: usize = 100_000;
/// Grains made before the first measurement, which pay for the host's own first use of everything.
const WARM_UP: usize = 500;
/// Long enough for the pool to drop the instances of a burst, and the allocator to return what the upload took.
const SETTLING: Duration = Duration::from_secs(15);

pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let grains = Effort { is_quick }.grains(GRAINS)?;
    let order = |method, body| Call {
        method,
        body,
        ..Call::add("order", "key-")
    };
    let add_line = order("add", |_, _| r#"["sku-1", 2, "19.90"]"#.into());
    let set_email = order("set_email", |key, _| {
        format!(r#"["customer.{key}@example.org"]"#).into()
    });
    let add = Call::add("counter", "key-");
    println!(
        "| guest | after | grains | parked | KiB each | heap in use | of it state | page tables | log bytes | loaded again |"
    );
    println!("|---|---|---|---|---|---|---|---|---|---|");
    rows(("counter", "counter"), std::slice::from_ref(&add), grains)?;
    rows(("order", "order.init/order"), &[add_line, set_email], grains)?;
    match module("counter/counter") {
        Ok(_) => rows(("Go counter", "counter/counter"), &[add], grains.div_ceil(10))?,
        Err(_) => println!("| Go counter | skipped: `go` is not installed | | | | | | | | |"),
    }
    garbage()
}

/// Makes each call to all grains in turn, and prints a row after each.
fn rows((guest, file): (&str, &str), calls: &[Call], grains: usize) -> Outcome<()> {
    let kind = calls[0].grain_type;
    let server = Server::bare(&["--idle-timeout", "1h", "--compile-deadline", "300s"])?;
    server.request("PUT", &format!("/v1/modules/{kind}"), &module(file)?)?;
    let warm_up = Call {
        prefix: "warm-".to_owned(),
        ..calls[0].clone()
    };
    load::touch(server.address(), &warm_up, WARM_UP)?;
    std::thread::sleep(SETTLING);
    let before = Usage::of(server.pid())?;
    let heap_before = server.metric("granary_heap_used_bytes")?;
    let state_before = server.metric("granary_parked_bytes")?;
    for call in calls {
        load::touch(server.address(), call, grains)?;
        std::thread::sleep(SETTLING);
        let after = Usage::of(server.pid())?;
        println!(
            "| {guest} | {} | {grains} | {} | {:.1} | {:.1} | {:.1} | {:.2} | {} | {} |",
            call.method,
            server.metric("granary_parked_grains")? - WARM_UP as f64,
            after.each(&before, grains),
            (server.metric("granary_heap_used_bytes")? - heap_before) / 1024.0 / grains as f64,
            (server.metric("granary_parked_bytes")? - state_before) / 1024.0 / grains as f64,
            after.tables.saturating_sub(before.tables) as f64 / grains as f64,
            last_commit_bytes(&server, &format!("{kind}/key-0"))?,
            server.metric("granary_loads_total")? - (WARM_UP + grains) as f64,
        );
    }
    Ok(())
}

fn garbage() -> Outcome<()> {
    let server = Server::granary(&["room"])?;
    let call = |method: &str, args: Value| {
        server.request(
            "POST",
            &format!("/v1/grains/room/a/{method}"),
            args.to_string().as_bytes(),
        )
    };
    let post = || {
        call("post", json!(["user", "x".repeat(300)]))?;
        last_commit_bytes(&server, "room/a")
    };
    call("fill", json!([10_000]))?;
    let usual = post()?;
    let reply = call("since", json!([0]))?.len();
    println!(
        "\nA post of 300 bytes logs {usual} bytes, and {} after a read of {reply} bytes.\n",
        post()?
    );
    Ok(())
}

fn last_commit_bytes(server: &Server, grain: &str) -> Outcome<u64> {
    let status = server.request("GET", &format!("/v1/grains/{grain}?turns=true"), b"")?;
    let bytes = serde_json::from_str::<Value>(&status)?["turns"][0]["commit_bytes"].as_u64();
    Ok(bytes.ok_or_else(|| format!("{grain} has no commit in memory: {status}"))?)
}
