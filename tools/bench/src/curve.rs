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
/// Capacity is the rate of a closed loop with this many connections.
pub(crate) const CAPACITY_CONNECTIONS: usize = 64;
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
    /// Starts a host with these flags and measures its capacity. Each load lasts for `time`.
    pub(crate) fn start(time: Duration, flags: &[&str]) -> Outcome<Calibrated> {
        let mut host = Calibrated {
            server: Server::on_first_processor(flags)?,
            most: Measured::default(),
            time,
            _generator: Bound::to("1")?,
        };
        load::touch(host.server.address(), &Call::add("counter", "key-"), KEYS)?;
        host.calibrate()?;
        Ok(host)
    }

    /// Measures the capacity again, since a machine's speed drifts.
    pub(crate) fn calibrate(&mut self) -> Outcome<()> {
        self.most = self.closed_loop(CAPACITY_CONNECTIONS)?;
        Ok(())
    }

    /// The capacity in calls per second.
    pub(crate) fn capacity(&self) -> f64 {
        self.most.rate()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.server.pid()
    }

    /// Runs a closed loop, which fails if a call is refused.
    pub(crate) fn closed_loop(&self, connections: usize) -> Outcome<Measured> {
        load::run(&Load {
            to: self.server.address(),
            call: Call::add("counter", "key-"),
            connections,
            keys: KEYS,
            until: Until::Passed {
                warm_up: self.time / 5,
                time: self.time,
            },
        })
    }

    /// So many percent of the full rate, as an offer to the host.
    pub(crate) fn offer(&self, percent: u32) -> Offer {
        Offer {
            to: vec![self.server.address()],
            call: Call::add("counter", "key-"),
            keys: Keys::Even(KEYS),
            rate: self.capacity() * f64::from(percent) / 100.0,
            connections: CONNECTIONS,
            warm_up: Duration::from_secs(1),
            time: self.time,
        }
    }
}

/// Prints the table and draws the picture into the documents.
pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let host = Calibrated::start(Duration::from_secs(if is_quick { 1 } else { 10 }), &[])?;
    let most = &host.most;
    println!(
        "one processor for the host, one for the generator; {CAPACITY_CONNECTIONS} connections that wait for their replies get {:.0}/s, p50 {:.2}, p99 {:.2} ms\n",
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
