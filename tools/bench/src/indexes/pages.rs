//! The latency of a page of an index against that of a read call, on one connection and beside writes.
//!
//! Pages start at random places in the index that the writes change. Reads and writes go to resident grains only:
//! activations would fill a small machine's cores, slow the reads down, and so flatter the pages.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::tickets::{HOT_KEYS, ROW_BYTES, Tickets};
use crate::Outcome;
use crate::cases::Effort;
use crate::connection::Connection;
use crate::host::Server;
use crate::load::{self, Call, Chance, quantile_ms};
use crate::open::{self, Keys, Offer};
use crate::table::{Row, thousands};

const PAGE_ROWS: usize = 50;
/// With fewer, hardly a place in the index has a full page after it.
pub(super) const MIN_GRAINS: usize = 4 * PAGE_ROWS;
/// The guest spreads ranks evenly from this number to twice as much.
const LOWEST_RANK: usize = 1_000_000_000;
const WRITES_PER_SECOND: f64 = 1000.0;
/// Pages and reads take turns this often, so that both see the same machine.
const TURN: Duration = Duration::from_millis(200);
const BAR_AGAINST_READ: f64 = 5.0;
const BAR_BETWEEN_SIZES: f64 = 2.0;

/// The results at one size. Latencies are sorted.
#[derive(Debug, Default)]
pub(super) struct Latencies {
    grains: usize,
    pages_us: Vec<u32>,
    reads_us: Vec<u32>,
    /// In all pages together.
    rows: usize,
    writes_per_second: f64,
}

pub(super) fn measure(effort: Effort, tickets: &Tickets) -> Outcome<Latencies> {
    let time = Duration::from_secs_f64(10.0 * effort.seconds());
    let (warm_up, grains) = (time / 5, tickets.grains);
    let read = Call {
        body: |_, _| "[]".into(),
        ..tickets.call("rank")
    };
    let (to, write) = (
        Vec::from_iter(tickets.hosts.iter().map(Server::address)),
        tickets.call("rerank"),
    );
    let first = to[0];
    load::touch(first, &read, grains.min(HOT_KEYS))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (latencies, writes) = std::thread::scope(|scope| {
        let writer = scope.spawn(move || {
            let written = open::run(&Offer {
                to,
                call: write,
                keys: Keys::Even(grains.min(HOT_KEYS)),
                rate: WRITES_PER_SECOND,
                connections: 64,
                warm_up,
                time,
            });
            written.map_err(|error| format!("the writes beside the pages: {error}"))
        });
        let latencies = runtime.block_on(take_turns(first, &read, grains, warm_up, time));
        (latencies, writer.join().expect("writing does not panic"))
    });
    let mut latencies = latencies?;
    if latencies.pages_us.is_empty() || latencies.reads_us.is_empty() {
        return Err(format!("pages and reads did not both get a turn within {time:?}").into());
    }
    latencies.pages_us.sort_unstable();
    latencies.reads_us.sort_unstable();
    latencies.writes_per_second = writes?.accepted();
    Ok(latencies)
}

async fn take_turns(
    to: SocketAddr,
    read: &Call,
    grains: usize,
    warm_up: Duration,
    time: Duration,
) -> Outcome<Latencies> {
    let (mut connection, mut request) = (Connection::open(to).await?, Vec::new());
    let (mut chance, start) = (Chance(grains as u64), Instant::now());
    let mut latencies = Latencies {
        grains,
        ..Latencies::default()
    };
    // Leaves two pages' worth of rows after the last place.
    let places = LOWEST_RANK - LOWEST_RANK / grains * 2 * PAGE_ROWS;
    while start.elapsed() < warm_up + time {
        let is_page = (start.elapsed().as_millis() / TURN.as_millis()).is_multiple_of(2);
        if is_page {
            let query = format!("gte={}&limit={PAGE_ROWS}", LOWEST_RANK + chance.below(places));
            request = format!("GET /v1/find/ticket/by_rank?{query} HTTP/1.1\r\nhost: {to}\r\n\r\n").into_bytes();
        } else {
            read.render(to, chance.below(grains.min(HOT_KEYS)), 0, &mut request);
        }
        let sent = Instant::now();
        let body = connection.call(&request).await?;
        let micros = u32::try_from(sent.elapsed().as_micros()).unwrap_or(u32::MAX);
        match (sent >= start + warm_up, is_page) {
            (false, _) => {}
            (true, false) => latencies.reads_us.push(micros),
            (true, true) => {
                latencies.pages_us.push(micros);
                latencies.rows += count_rows(body)?;
            }
        }
    }
    Ok(latencies)
}

fn count_rows(body: &[u8]) -> Outcome<usize> {
    let page: Value = serde_json::from_slice(body)?;
    let rows = page["rows"].as_array().filter(|rows| {
        page["complete"] == true && (rows.first()).is_none_or(|first| first["row"].to_string().len() == ROW_BYTES)
    });
    let rows = rows.ok_or_else(|| format!("expected a complete page with rows of {ROW_BYTES} bytes, got {page}"))?;
    Ok(rows.len())
}

impl Latencies {
    pub(super) fn row(&self) -> Row {
        let text = |us: &[u32]| format!("p50 {:.2} p99 {:.2} ms", quantile_ms(us, 0.5), quantile_ms(us, 0.99));
        Row {
            case: format!(
                "page against read, {} grains, {} writes/s",
                thousands(self.grains as f64),
                thousands(self.writes_per_second)
            ),
            ours: format!("{}, {:.1} rows", text(&self.pages_us), self.rows_per_page()),
            against: text(&self.reads_us),
            ratio: format!("{:.2}x", self.against_read()),
            bar: format!("<= {BAR_AGAINST_READ}x, with full pages and all writes"),
            holds: Some(self.against_read() <= BAR_AGAINST_READ && self.is_full_load()),
        }
    }

    /// The sizes are measured minutes apart, so the ratio is also given relative to the reads beside each.
    pub(super) fn growth_since(&self, small: &Latencies) -> Row {
        let (ours, other) = (quantile_ms(&self.pages_us, 0.5), quantile_ms(&small.pages_us, 0.5));
        let (ratio, relative) = (ours / other, self.against_read() / small.against_read());
        let [large_size, small_size] = [self, small].map(|it| thousands(it.grains as f64));
        Row {
            case: format!("page at {large_size} against {small_size} grains"),
            ours: format!("p50 {ours:.2} ms"),
            against: format!("p50 {other:.2} ms"),
            ratio: format!("{ratio:.2}x; {relative:.2}x relative to reads"),
            bar: format!("<= {BAR_BETWEEN_SIZES}x, with full pages and all writes"),
            holds: Some(ratio <= BAR_BETWEEN_SIZES && self.is_full_load() && small.is_full_load()),
        }
    }

    fn against_read(&self) -> f64 {
        quantile_ms(&self.pages_us, 0.5) / quantile_ms(&self.reads_us, 0.5)
    }

    fn rows_per_page(&self) -> f64 {
        self.rows as f64 / self.pages_us.len() as f64
    }

    /// Short pages or rejected writes would make the pages look faster than they are.
    fn is_full_load(&self) -> bool {
        self.rows_per_page() >= 0.95 * PAGE_ROWS as f64 && self.writes_per_second >= 0.95 * WRITES_PER_SECOND
    }
}
