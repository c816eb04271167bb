//! The CPU time of a queue's first page after many moves through its index, against that at the start.

use super::settle;
use super::tickets::{Tickets, WITH_ROW};
use crate::cases::Effort;
use crate::connection::Connection;
use crate::host::{Server, binary};
use crate::table::{Row, median, thousands};
use crate::{Outcome, cpu_time, load};

/// All stay resident.
const JOBS: usize = 4000;
const MOVES: usize = 1_000_000;
const PATH: &str = "/v1/find/ticket/by_rank?limit=10";
/// Enough for the hundredths of a second in which CPU time is counted.
const PAGES: usize = 20_000;
const BAR: f64 = 2.0;

pub(super) fn measure(effort: Effort) -> Outcome<Row> {
    let mut tickets = Tickets::start(&binary()?, WITH_ROW, 1)?;
    tickets.grow_to(JOBS)?;
    let (host, moves) = (&tickets.hosts[0], effort.of(MOVES));
    let page_us = || -> Outcome<f64> {
        settle(effort);
        let rounds = (0..effort.rounds()).map(|_| cpu_per_page_us(host, effort.of(PAGES)));
        Ok(median(rounds.collect::<Outcome<_>>()?))
    };
    let at_first = page_us()?;
    for _ in 0..moves / JOBS {
        load::touch(host.address(), &tickets.call("postpone"), JOBS)?;
        // Writes the queued rows. Otherwise a job's moves would replace each other before they reach the index.
        host.request("GET", PATH, &[])?;
    }
    let at_last = page_us()?;
    Ok(Row {
        case: format!(
            "CPU time of a queue's first page after {} moves",
            thousands(moves as f64)
        ),
        ours: format!("{at_last:.1} µs"),
        against: format!("{at_first:.1} µs"),
        ratio: format!("{:.2}x", at_last / at_first),
        bar: format!("<= {BAR}x"),
        holds: Some(at_last <= BAR * at_first),
    })
}

fn cpu_per_page_us(host: &Server, pages: usize) -> Outcome<f64> {
    let (to, before) = (host.address(), cpu_time::total_us(&[host.pid()])?);
    let request = format!("GET {PATH} HTTP/1.1\r\nhost: {to}\r\n\r\n");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut connection = runtime.block_on(Connection::open(to))?;
    for _ in 0..pages {
        let page: serde_json::Value = serde_json::from_slice(runtime.block_on(connection.call(request.as_bytes()))?)?;
        if page["rows"].as_array().map(Vec::len) != Some(10) {
            return Err(format!("expected a page of 10 rows, got {page}").into());
        }
    }
    Ok((cpu_time::total_us(&[host.pid()])? - before) / pages as f64)
}
