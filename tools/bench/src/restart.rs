//! A planned restart under load: how long callers wait, and what becomes of the grains in memory.

use std::path::Path;
use std::time::Duration;

use crate::Outcome;
use crate::cases::Effort;
use crate::footprint::Usage;
use crate::host::Server;
use crate::load::{self, Call, Load, Measured, SLICE, Until};
use crate::picture::{self, Line, Panel};

const GRAINS: usize = 100_000;
const CONNECTIONS: usize = 64;
/// How long the load goes on before the restart is ordered, and in all.
const BEFORE: Duration = Duration::from_secs(5);
const TIME: Duration = Duration::from_secs(15);

/// Prints callers' latencies and the host's memory, and draws the picture into the documents.
pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let grains = Effort { is_quick }.grains(GRAINS)?;
    let server = Server::granary_with(&[], &["--idle-timeout", "1h"])?;
    let call = Call::add("counter", "key-");
    load::touch(server.address(), &call, grains)?;
    let load = Load {
        to: server.address(),
        call: call.clone(),
        connections: CONNECTIONS,
        keys: grains,
        until: Until::Passed {
            warm_up: Duration::ZERO,
            time: TIME,
        },
    };
    let before = Usage::of(server.pid())?.all();
    let (measured, ordered) = std::thread::scope(|scope| {
        let ordered = scope.spawn(|| {
            std::thread::sleep(BEFORE);
            let ordered = server.request_as_owner("POST", "/v1/cluster/restart");
            ordered.map_err(|error| error.to_string())
        });
        (load::run(&load), ordered.join())
    });
    // A failed call has ended the load with an error.
    let measured = measured?;
    ordered.map_err(|_panic| "the thread that orders the restart has panicked")??;
    // Grains that nobody has called since are called now: the rest of their memory counts as well.
    load::touch(server.address(), &call, grains)?;
    println!("{grains} grains in memory, {CONNECTIONS} connections, one restart:\n");
    println!(
        "| calls | failed | longest ms | p99 ms | memories kept | grains read from the disk | memory after / before |"
    );
    println!("|---|---|---|---|---|---|---|");
    println!(
        "| {} | 0 | {:.0} | {:.1} | {} | {} | {:.2} |",
        measured.latencies_us.len(),
        measured.quantile_ms(1.0),
        measured.quantile_ms(0.99),
        server.metric("granary_resumed_total")?,
        // Counted anew by the next program.
        server.metric("granary_loads_total")?,
        Usage::of(server.pid())?.all() as f64 / before as f64,
    );
    if !is_quick {
        picture::save(Path::new("docs/restart.svg"), "seconds", &panels(&measured))?;
    }
    Ok(())
}

fn panels(measured: &Measured) -> [Panel; 2] {
    let seconds = SLICE.as_secs_f64();
    let slices = || measured.slices.iter().enumerate();
    let line = |name, colour, value: fn(&load::Slice) -> f64| {
        Line::new(
            name,
            colour,
            slices().map(|(place, slice)| (place as f64 * seconds, value(slice))),
        )
    };
    [
        Panel {
            title: "replies per 50 ms",
            lines: vec![line("replies", "#1b7837", |slice| f64::from(slice.replies))],
        },
        Panel {
            title: "maximum latency in ms",
            lines: vec![line("maximum", "#b2182b", |slice| f64::from(slice.longest_us) / 1000.0)],
        },
    ]
}
