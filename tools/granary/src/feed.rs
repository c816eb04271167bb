//! Reads a type's change feed, for `granary changes` and `granary sync`, and decides which failures to retry.

use std::time::{Duration, Instant};

use granary_api::rows::Changes;
use granary_core::backoff::Backoff;
use ureq::http::{Method, StatusCode};

use crate::address::segment;
use crate::client::{Answer, Client};
use crate::output::note;
use crate::{Failure, escape, workers};

/// Keeps a consumer from spinning while the feed has nothing for it but cannot confirm that it is current.
const IDLE_PAUSE: Duration = Duration::from_millis(200);
/// The feed is not current while a host is down, so a command that waits for that could wait for ever.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(30);
const DELAYS: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));

/// Fetches the changes after a cursor. The host waits for up to `wait` if there are none.
pub(crate) fn read(client: &Client, kind: &str, cursor: Option<&str>, wait: Duration) -> Result<Answer, Failure> {
    let mut path = format!("/v1/changes/{}?wait={}s", segment(kind), wait.as_secs());
    path.extend(cursor.map(|cursor| format!("&cursor={}", segment(cursor))));
    client.answer(Method::GET, &path, Vec::new())
}

/// Whether the host would start over instead of continuing this cursor. An invalid one is left for [`read`] to report.
pub(crate) fn would_reset(client: &Client, kind: &str, cursor: &str) -> Result<bool, Failure> {
    let path = format!("/v1/changes/{}?limit=1&cursor={}", segment(kind), segment(cursor));
    let answer = client.answer(Method::GET, &path, Vec::new())?;
    if !answer.status.is_success() && answer.code() == "bad_cursor" {
        return Ok(false);
    }
    Ok(accepted(answer)?.read::<Changes>()?.reset)
}

/// Turns an error response into a failure, which is [`Failure::NotNow`] for a host or proxy that may recover.
pub(crate) fn accepted(answer: Answer) -> Result<Answer, Failure> {
    let is_busy = [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&answer.status);
    let is_down = answer.status.is_server_error() && answer.status != StatusCode::NOT_IMPLEMENTED;
    match answer.status.is_success() {
        true => Ok(answer),
        false if is_busy || is_down => Err(Failure::NotNow(answer.refusal().to_string())),
        false => Err(answer.refusal()),
    }
}

/// Whether the feed knows of no more changes, but cannot rule them out.
pub(crate) fn is_unconfirmed(changes: &Changes) -> bool {
    !changes.current && !changes.scanning && changes.lag_ms.unwrap_or(0) == 0
}

/// The failures since the last success.
pub(crate) struct Retries {
    /// `None` for a command that never gives up.
    limited: Option<workers::Backoff>,
    endless: Backoff,
    unconfirmed_since: Option<Instant>,
}

impl Retries {
    pub(crate) fn new(gives_up: bool) -> Retries {
        Retries {
            limited: gives_up.then(workers::Backoff::new),
            endless: DELAYS,
            unconfirmed_since: None,
        }
    }

    /// How long the feed has been unable to confirm that it is current.
    pub(crate) fn unconfirmed_for(&self) -> Duration {
        self.unconfirmed_since.map(|since| since.elapsed()).unwrap_or_default()
    }

    /// Records that a response has been consumed, and pauses if it has brought nothing.
    pub(crate) fn succeed(&mut self, changes: &Changes) -> Result<(), Failure> {
        let (since, gives_up) = (
            self.unconfirmed_since.unwrap_or_else(Instant::now),
            self.limited.is_some(),
        );
        *self = Retries::new(gives_up);
        // With PostgreSQL storage, the feed knows of changes that it cannot list until an older transaction has ended.
        let is_held_up = changes.changes.is_empty() && !(changes.current || changes.scanning || changes.reset);
        if !is_unconfirmed(changes) && !is_held_up {
            return Ok(());
        }
        if gives_up && since.elapsed() >= CONFIRMATION_TIMEOUT {
            let cause = match is_unconfirmed(changes) {
                true => "not all hosts respond: see `granary status`",
                false => "a long transaction in the hosts' database holds up the feed",
            };
            return Err(Failure::Refused(format!("changes may be missing, because {cause}")));
        }
        self.unconfirmed_since = Some(since);
        if changes.changes.is_empty() && !changes.reset {
            std::thread::sleep(IDLE_PAUSE);
        }
        Ok(())
    }

    /// Logs a failure and waits for the next attempt, or returns the failure if there will be none.
    pub(crate) fn wait(&mut self, failure: Failure) -> Result<(), Failure> {
        if !matches!(failure, Failure::NotNow(_) | Failure::Unreachable(_)) {
            return Err(failure);
        }
        note!("granary: will retry: {}", escape::indented(&failure.to_string()));
        match self.limited.as_mut().map(workers::Backoff::wait) {
            Some(false) => return Err(failure),
            Some(true) => {}
            None => std::thread::sleep(self.endless.advance()),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_without_a_host_is_retried_and_a_refusal_is_not() {
        for (status, is_retried) in [(502, true), (503, true), (429, true), (401, false), (404, false)] {
            let answer = Answer {
                status: StatusCode::from_u16(status).unwrap(),
                text: String::new(),
            };
            let failure = accepted(answer).err().unwrap();
            assert_eq!(matches!(failure, Failure::NotNow(_)), is_retried, "{status}");
        }
    }
}
