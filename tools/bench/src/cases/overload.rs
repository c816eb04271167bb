//! More calls than a host can do: do those that it accepts keep their latency, and what does a refusal cost?

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use super::{Effort, Found};
use crate::Outcome;
use crate::cluster::processor_us;
use crate::curve::Calibrated;
use crate::host::Server;
use crate::load::Call;
use crate::open::{self, Keys, Offer};
use crate::table::Row;

/// How many times its p99 at 90 % load an accepted call's may be at 150 %, in every run.
const BAR: f64 = 2.0;
const REFUSAL_BAR_US: f64 = 10.0;

pub(super) fn measure(effort: Effort) -> Outcome<Found> {
    let time = Duration::from_secs_f64(2.5 * effort.seconds());
    let (mut runs, mut notes) = (Vec::new(), Vec::new());
    for _ in 0..effort.rounds() {
        let host = Calibrated::start(time)?;
        let (busy, over) = (open::run(&host.offer(90))?, open::run(&host.offer(150))?);
        notes.push(format!(
            "overload: {:.0}/s accepted (p50 {:.1} ms) and {:.0}/s refused at 90 %, {:.0}/s (p50 {:.1} ms) and {:.0}/s at 150 %",
            busy.accepted(), busy.accepted_ms(0.5), busy.refused(), over.accepted(), over.accepted_ms(0.5), over.refused()
        ));
        runs.push((over.accepted_ms(0.99), busy.accepted_ms(0.99)));
    }
    let each = |figure: fn(&(f64, f64)) -> f64| {
        let figures: Vec<String> = runs.iter().map(|run| format!("{:.1}", figure(run))).collect();
        figures.join(", ")
    };
    let latency = Row {
        case: "p99 of accepted calls at 150 % load, each run".into(),
        ours: format!("{} ms", each(|run| run.0)),
        against: format!("{} ms at 90 %", each(|run| run.1)),
        ratio: format!("{}x", each(|run| run.0 / run.1)),
        bar: format!("<= {BAR:.0}x"),
        holds: Some(runs.iter().all(|run| run.0 <= BAR * run.1)),
    };
    Ok(Found {
        rows: vec![latency, refusal(time / 2)?],
        notes,
    })
}

/// Floods a host that takes one call at a time, and the limit. That one call's body never ends.
fn refusal(time: Duration) -> Outcome<Row> {
    /// More than a generator sends, so that the server never sleeps between two.
    const FLOOD: f64 = 100_000.0;
    let cost_us = |server: Server| -> Outcome<f64> {
        let (to, servers) = (vec![server.address()], [server]);
        let (call, mut request) = (Call::add("counter", "key-"), Vec::new());
        call.render(to[0], 0, 0, &mut request);
        let mut endless = TcpStream::connect(to[0])?;
        endless.write_all(&request[..request.len() - 1])?;
        let before = processor_us(&servers)?;
        let answered = open::run(&Offer {
            to,
            call,
            keys: Keys::Even(1),
            rate: FLOOD,
            connections: 500,
            warm_up: Duration::ZERO,
            time,
        })?;
        Ok((processor_us(&servers)? - before) / (answered.accepted_us.len() + answered.refused_us.len()) as f64)
    };
    let (ours, limit) = (
        cost_us(Server::granary_with(
            &[],
            &["--http-calls", "1", "--http-body-timeout", "1m"],
        )?)?,
        cost_us(Server::reference()?)?,
    );
    Ok(Row {
        case: "processor time of a refusal".into(),
        ours: format!("{ours:.1} us"),
        against: format!("{limit:.1} us for a call"),
        ratio: format!("{:.1}x", ours / limit),
        bar: format!("< {REFUSAL_BAR_US:.0} us"),
        holds: Some(ours < REFUSAL_BAR_US),
    })
}
