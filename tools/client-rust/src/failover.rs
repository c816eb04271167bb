//! Which host gets the next attempt, and when.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use crate::error::Problem;
use crate::exchange::{FOREVER, backoff};

/// A host sends `Retry-After: 1` with these while a grain changes hosts, however soon that ends. They are not about load.
const FAILOVER_CODES: [&str; 3] = ["moved", "no_quorum", "incomplete"];

/// The host that a client's requests begin with.
#[derive(Debug)]
pub(crate) struct Failover {
    hosts: usize,
    current: Mutex<Current>,
}

#[derive(Debug)]
struct Current {
    host: usize,
    /// How long cancelled requests have waited since the host's last response.
    silence: Duration,
    /// Keeps concurrent requests from counting the same time twice.
    counted_until: Instant,
}

impl Current {
    fn new(host: usize) -> Self {
        Self {
            host,
            silence: Duration::ZERO,
            counted_until: Instant::now(),
        }
    }
}

impl Failover {
    pub(crate) fn new(hosts: usize) -> Self {
        let current = Mutex::new(Current::new(0));
        Self { hosts, current }
    }

    pub(crate) fn rotation(&self) -> Rotation {
        Rotation {
            first: self.lock().host,
            turn: 0,
            not_before: vec![Instant::now(); self.hosts],
        }
    }

    /// Moves on from a host that has failed, unless another request has already done so.
    pub(crate) fn leave(&self, host: usize) {
        self.replace(host, (host + 1) % self.hosts);
    }

    pub(crate) fn record_response(&self, host: usize) {
        self.replace(host, host);
    }

    /// Awaits a host's response. A cancellation is no failure, but callers whose timeouts are shorter than ours must not
    /// stay on a frozen host forever, so the host is left once cancelled waits add up to `limit` without any response.
    pub(crate) async fn wait<T>(&self, host: usize, limit: Duration, response: impl Future<Output = T>) -> T {
        let guard = CancelGuard {
            failover: self,
            host,
            limit,
            began: Instant::now(),
        };
        let outcome = response.await;
        std::mem::forget(guard);
        outcome
    }

    fn replace(&self, host: usize, next: usize) {
        let mut current = self.lock();
        if current.host == host {
            *current = Current::new(next);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Current> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct CancelGuard<'a> {
    failover: &'a Failover,
    host: usize,
    limit: Duration,
    began: Instant,
}

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        let (mut current, now) = (self.failover.lock(), Instant::now());
        if current.host != self.host {
            return;
        }
        let counted_until = std::mem::replace(&mut current.counted_until, now);
        current.silence += now - self.began.max(counted_until);
        if current.silence >= self.limit {
            *current = Current::new((self.host + 1) % self.failover.hosts);
        }
    }
}

/// The order of one request's attempts. `Retry-After` delays no other request, because it may be about a single grain.
pub(crate) struct Rotation {
    first: usize,
    turn: usize,
    not_before: Vec<Instant>,
}

impl Rotation {
    pub(crate) fn host(&self) -> usize {
        (self.first + self.turn) % self.not_before.len()
    }

    /// Moves to the next host that has not asked for a longer wait, and returns the time for its attempt.
    pub(crate) fn advance(&mut self, problem: &Problem, backs_off: bool) -> Instant {
        let (failed, hosts, now) = (self.host(), self.not_before.len(), Instant::now());
        if !FAILOVER_CODES.contains(&&*problem.code) {
            self.not_before[failed] = now + Duration::from_secs(problem.retry_after.into()).min(FOREVER);
        }
        let mut resume = now.max(*self.not_before.iter().min().expect("a client has a host"));
        loop {
            self.turn += 1;
            // Each host gets one attempt before the first pause.
            if backs_off && self.turn.is_multiple_of(hosts) {
                resume = resume.max(now + backoff(self.turn / hosts - 1));
            }
            if self.not_before[self.host()] <= resume {
                return resume;
            }
        }
    }
}

/// The seconds that a `Retry-After` header asks for, as a number or as a date like `Sun, 06 Nov 1994 08:49:37 GMT`.
pub(crate) fn parse_retry_after(value: &str) -> Option<u32> {
    let seconds = match httpdate::parse_http_date(value) {
        Ok(date) => date.duration_since(SystemTime::now()).ok()?.as_secs() + 1,
        Err(_) => value.parse().ok()?,
    };
    Some(u32::try_from(seconds).unwrap_or(u32::MAX))
}
