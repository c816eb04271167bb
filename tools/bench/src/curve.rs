//! A host under more and more calls: throughput and latencies over the offered load, as a table and a picture.
//!
//! The host has one processor and the generator the other, or the generator would be what is overloaded.

use std::path::Path;
use std::time::Duration;

use crate::Outcome;
use crate::host::{Bound, Server};
use crate::load::{self, Call, Load, Measured, Until};
use crate::open::{self, Answered, Keys, Offer};
use crate::picture::{self, Line, Panel};

const KEYS: usize = 1_000;
/// How many connections wait for their replies while the host's full rate is measured.
const WAITING: usize = 32;
/// Connections for offered calls, which don't wait.
const CONNECTIONS: usize = 500;
/// The offered loads, in percent of the host's full rate.
const OFFERED: &[u32] = &[10, 25, 50, 75, 90, 100, 110, 125, 150, 200];

/// A server on the first processor whose full rate is known. Until it's dropped this process keeps to the second.
pub(crate) struct Calibrated {
    server: Server,
    /// What connections get that wait for their replies: 100 %.
    most: Measured,
    time: Duration,
    _generator: Bound,
}

impl Calibrated {
    /// Starts a host, and measures its full rate. Each load lasts for `time`.
    pub(crate) fn start(time: Duration) -> Outcome<Calibrated> {
        let server = Server::on_first_processor()?;
        let _generator = Bound::to("1")?;
        let call = Call::add("counter", "key-");
        load::touch(server.address(), &call, KEYS)?;
        let most = load::run(&Load {
            to: server.address(),
            call,
            connections: WAITING,
            keys: KEYS,
            until: Until::Passed {
                warm_up: time / 5,
                time,
            },
        })?;
        Ok(Calibrated {
            server,
            most,
            time,
            _generator,
        })
    }

    /// So many percent of the full rate, as an offer to the host.
    pub(crate) fn offer(&self, percent: u32) -> Offer {
        Offer {
            to: vec![self.server.address()],
            call: Call::add("counter", "key-"),
            keys: Keys::Even(KEYS),
            rate: self.most.rate() * f64::from(percent) / 100.0,
            connections: CONNECTIONS,
            warm_up: Duration::from_secs(1),
            time: self.time,
        }
    }
}

/// Prints the table and draws the picture into the documents.
pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let host = Calibrated::start(Duration::from_secs(if is_quick { 1 } else { 10 }))?;
    let most = &host.most;
    println!(
        "one processor for the host, one for the generator; {WAITING} connections that wait for their replies get {:.0}/s, p50 {:.2}, p99 {:.2} ms\n",
        most.rate(),
        most.quantile_ms(0.5),
        most.quantile_ms(0.99)
    );
    println!("{}", Answered::HEAD);
    let mut points = Vec::new();
    for percent in OFFERED {
        let offer = host.offer(*percent);
        let (rate, answered) = (offer.rate, open::run(&offer)?);
        println!("{}", answered.row(&format!("{percent} %"), rate));
        points.push((rate, answered));
    }
    if !is_quick {
        picture::save(Path::new("docs/load.svg"), "offered calls per second", &panels(&points))?;
    }
    Ok(())
}

fn panels(points: &[(f64, Answered)]) -> [Panel; 2] {
    const GREEN: &str = "#1b7837";
    const LIGHT: &str = "#7fbf7b";
    const RED: &str = "#b2182b";
    let line = |name, colour, value: fn(&Answered) -> f64| {
        Line::new(
            name,
            colour,
            points.iter().map(|(rate, answered)| (*rate, value(answered))),
        )
    };
    [
        Panel {
            title: "calls per second",
            lines: vec![
                line("accepted", GREEN, Answered::accepted),
                line("refused", RED, Answered::refused),
            ],
        },
        Panel {
            title: "latency in ms",
            lines: vec![
                line("accepted, p99", GREEN, |answered| answered.accepted_ms(0.99)),
                line("accepted, p50", LIGHT, |answered| answered.accepted_ms(0.5)),
                line("refused, p99", RED, |answered| answered.refused_ms(0.99)),
            ],
        },
    ]
}
