//! A deploy that changes only a method, over many idle grains that have a row.

use super::settle;
use super::tickets::{Tickets, WITH_ROW};
use crate::Outcome;
use crate::cases::Effort;
use crate::host::{binary, command_seconds, module};
use crate::table::{Row, thousands};

const BAR_SECONDS: f64 = 60.0;
/// The default of `--sample`.
const SAMPLE: f64 = 20.0;

pub(super) fn measure(effort: Effort) -> Outcome<[Row; 2]> {
    let grains = effort.grains(1_000_000)?;
    let mut tickets = Tickets::start(&binary()?, WITH_ROW, 1)?;
    tickets.grow_to(grains)?;
    settle(effort);
    let (host, directory) = (&tickets.hosts[0], tempfile::tempdir()?);
    let file = directory.path().join(format!("{WITH_ROW}.wasm"));
    std::fs::write(&file, with_new_method(module(WITH_ROW)?)?)?;

    let touched = || {
        Outcome::Ok([
            host.metric("granary_loads_total")?,
            host.metric("granary_upgrades_total")?,
        ])
    };
    let (before, url) = (touched()?, format!("http://{}", host.address()));
    let seconds = command_seconds(&["deploy", &file.to_string_lossy(), "--host", &url])?
        + command_seconds(&["indexes", WITH_ROW, "--wait", "--host", &url])?;
    // A pass in the background would show by now.
    settle(effort);
    let after = touched()?;
    let (loads, upgrades) = (after[0] - before[0], after[1] - before[1]);

    let greeting = host.request(
        "GET",
        &format!("/v1/grains/{WITH_ROW}/key-{}/greeting", grains / 2),
        &[],
    )?;
    if !greeting.contains("new method") {
        return Err(format!("an idle grain still runs the old method: {greeting}").into());
    }
    let time = Row {
        case: format!(
            "Deploy of a changed method over {} idle grains",
            thousands(grains as f64)
        ),
        ours: format!("{seconds:.2} s"),
        bar: format!("<= {BAR_SECONDS} s"),
        holds: Some(seconds <= BAR_SECONDS),
        ..Row::default()
    };
    let work = Row {
        case: "Grains that it loads, and that it upgrades".to_owned(),
        ours: format!("{loads}, {upgrades}"),
        bar: format!("<= {SAMPLE}, 0"),
        holds: Some(loads <= SAMPLE && upgrades == 0.0),
        ..Row::default()
    };
    Ok([time, work])
}

fn with_new_method(mut module: Vec<u8>) -> Outcome<Vec<u8>> {
    let (old, new) = (b"by the old method", b"by the new method");
    let at = module.windows(old.len()).position(|text| text == old);
    let at = at.ok_or("the module lacks the text of `greeting`")?;
    module[at..at + new.len()].copy_from_slice(new);
    Ok(module)
}
