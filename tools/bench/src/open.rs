//! The other load generator: calls that come at their own pace, by chance, whatever the replies do (an open loop). More
//! calls may come than the server can serve.
//!
//! A latency counts from when the call was due, so the time that a slow server keeps calls waiting counts as well.
//! Calls take free connections, and wait when there is none. One thread generates them. For many calls a second it never
//! sleeps: its timer would be coarser than the gaps between calls.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::task::LocalSet;

use crate::Outcome;
use crate::connection::Connection;
use crate::load::{Call, Chance, quantile_ms};

/// The calls that a server is offered.
#[derive(Clone, Debug)]
pub(crate) struct Offer {
    /// The servers; the connections are spread over them.
    pub(crate) to: Vec<SocketAddr>,
    pub(crate) call: Call,
    pub(crate) keys: Keys,
    /// Calls in a second.
    pub(crate) rate: f64,
    /// The most calls in flight.
    pub(crate) connections: usize,
    /// Calls that are due in this time don't count.
    pub(crate) warm_up: Duration,
    /// Calls that are due in this time count, whenever they're answered.
    pub(crate) time: Duration,
}

/// Calls in a second from which on the generator never sleeps.
const MANY: f64 = 2000.0;

/// The keys that are called, by their numbers.
#[derive(Clone, Debug)]
pub(crate) enum Keys {
    /// So many, each as often as the others.
    Even(usize),
    /// Each up to this share of the calls.
    Skewed(Rc<[f64]>),
}

impl Keys {
    /// So many keys; the n-th gets `1/n^skew` of the first one's calls.
    pub(crate) fn skewed(count: usize, skew: f64) -> Keys {
        Keys::weighted(&(1..=count).map(|n| (n as f64).powf(-skew)).collect::<Vec<f64>>())
    }

    /// Keys that get calls by their weights.
    pub(crate) fn weighted(weights: &[f64]) -> Keys {
        let (all, mut upto) = (weights.iter().sum::<f64>(), 0.0);
        let shares = weights.iter().map(|weight| {
            upto += weight / all;
            upto
        });
        Keys::Skewed(shares.collect())
    }

    fn draw(&self, chance: &mut Chance) -> usize {
        match self {
            Keys::Even(count) => chance.below(*count),
            Keys::Skewed(shares) => {
                let share = chance.share();
                shares.partition_point(|upto| *upto < share).min(shares.len() - 1)
            }
        }
    }
}

/// The server's answers to an offer. Latencies are in microseconds, in order of size.
#[derive(Debug, Default)]
pub(crate) struct Answered {
    pub(crate) accepted_us: Vec<u32>,
    /// Calls that were answered by 429 or 503.
    pub(crate) refused_us: Vec<u32>,
    /// Responses that arrived during the offer's time. Rates count only these: a server that pushes back answers every
    /// call eventually.
    accepted_in_time: u32,
    refused_in_time: u32,
    seconds: f64,
}

impl Answered {
    /// The head of a table of [`Answered::row`]s.
    pub(crate) const HEAD: &str = "| offered | calls/s | accepted/s | refused/s | accepted p50 ms | accepted p99 ms | refused p99 ms |\n\
                                   |---|---|---|---|---|---|---|";

    /// The answers to `rate` calls a second as a row of a table.
    pub(crate) fn row(&self, offered: &str, rate: f64) -> String {
        format!(
            "| {offered} | {rate:.0} | {:.0} | {:.0} | {:.2} | {:.2} | {:.2} |",
            self.accepted(),
            self.refused(),
            self.accepted_ms(0.5),
            self.accepted_ms(0.99),
            self.refused_ms(0.99),
        )
    }

    /// Accepted calls in a second.
    pub(crate) fn accepted(&self) -> f64 {
        f64::from(self.accepted_in_time) / self.seconds
    }

    /// Refused calls in a second.
    pub(crate) fn refused(&self) -> f64 {
        f64::from(self.refused_in_time) / self.seconds
    }

    /// Milliseconds that this share of the accepted calls doesn't exceed.
    pub(crate) fn accepted_ms(&self, share: f64) -> f64 {
        quantile_ms(&self.accepted_us, share)
    }

    /// Milliseconds that this share of the refused calls doesn't exceed.
    pub(crate) fn refused_ms(&self, share: f64) -> f64 {
        quantile_ms(&self.refused_us, share)
    }
}

/// Makes the offered calls, and waits for all replies.
pub(crate) fn run(offer: &Offer) -> Outcome<Answered> {
    generate(offer, offer.rate < MANY)
}

/// Like [`run`], but never sleeps. Latencies at different rates are comparable only if the generator waits in the same way.
pub(crate) fn run_spinning(offer: &Offer) -> Outcome<Answered> {
    generate(offer, false)
}

fn generate(offer: &Offer, sleeps: bool) -> Outcome<Answered> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, async {
        let mut open = Vec::new();
        for to in offer.to.iter().cycle().take(offer.connections) {
            open.push((*to, Connection::open(*to).await?));
        }
        let counted_from = Instant::now() + offer.warm_up;
        let run = Rc::new(Run {
            offer: offer.clone(),
            counted_from,
            due: RefCell::default(),
            is_over: Cell::new(false),
            more: Notify::new(),
            answered: RefCell::default(),
        });
        let tasks: Vec<_> = open
            .into_iter()
            .zip(1..)
            .map(|((to, connection), seed)| tokio::task::spawn_local(run.clone().calls(to, connection, seed)))
            .collect();
        run.pace(counted_from + offer.time, sleeps).await;
        for task in tasks {
            task.await??;
        }
        let mut answered = run.answered.take();
        answered.accepted_us.sort_unstable();
        answered.refused_us.sort_unstable();
        answered.seconds = offer.time.as_secs_f64();
        Ok(answered)
    })
}

/// The state that the connections share.
#[derive(Debug)]
struct Run {
    offer: Offer,
    counted_from: Instant,
    /// When the calls were due that no connection has taken yet.
    due: RefCell<VecDeque<Instant>>,
    is_over: Cell<bool>,
    more: Notify,
    answered: RefCell<Answered>,
}

impl Run {
    /// Makes calls due until `end`, by a Poisson process.
    async fn pace(&self, end: Instant, sleeps: bool) {
        let mut chance = Chance(0);
        let mut next = Instant::now();
        while next < end {
            let now = Instant::now();
            while next <= now && next < end {
                self.due.borrow_mut().push_back(next);
                self.more.notify_one();
                next += Duration::from_secs_f64(-chance.share().ln() / self.offer.rate);
            }
            if sleeps {
                tokio::time::sleep(next - now).await;
            } else {
                tokio::task::yield_now().await;
            }
        }
        self.is_over.set(true);
        self.more.notify_waiters();
    }

    async fn calls(self: Rc<Self>, to: SocketAddr, mut connection: Connection, seed: u64) -> std::io::Result<()> {
        let mut chance = Chance(seed);
        let mut request = Vec::with_capacity(512);
        loop {
            let next = self.due.borrow_mut().pop_front();
            let Some(due) = next else {
                if self.is_over.get() {
                    return Ok(());
                }
                self.more.notified().await;
                continue;
            };
            let key = self.offer.keys.draw(&mut chance);
            self.offer.call.render(to, key, 0, &mut request);
            let status = connection.status(&request).await?;
            let (now, answered) = (Instant::now(), &mut *self.answered.borrow_mut());
            let (latencies_us, in_time) = match status {
                200 => (&mut answered.accepted_us, &mut answered.accepted_in_time),
                429 | 503 => (&mut answered.refused_us, &mut answered.refused_in_time),
                _ => return Err(std::io::Error::other(format!("a call was answered by status {status}"))),
            };
            *in_time += u32::from((self.counted_from..self.counted_from + self.offer.time).contains(&now));
            if due >= self.counted_from {
                latencies_us.push(u32::try_from((now - due).as_micros()).unwrap_or(u32::MAX));
            }
        }
    }
}
