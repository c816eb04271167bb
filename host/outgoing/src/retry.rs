//! Whether and when a request is sent again.

use std::time::{Duration, SystemTime};

use granary_core::backoff::Backoff;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));

/// How an attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// No connection was established, so the server has seen nothing.
    NotSent,
    /// The connection broke after the request may have been sent.
    Interrupted,
    /// The server responded, possibly with a `Retry-After`.
    Status(u16, Option<Duration>),
    /// Another attempt would end the same way.
    Permanent,
}

/// Returns the delay before the next attempt, or `None` if this one's result is final. `jitter`, from 0 to 1, keeps
/// the requests that one outage has failed from returning together.
pub(crate) fn delay(ending: Ending, attempts: u32, at_most_once: bool, jitter: f64) -> Option<Duration> {
    let requested = match ending {
        Ending::NotSent => None,
        _ if at_most_once => return None,
        Ending::Interrupted => None,
        Ending::Status(429 | 502..=504, retry_after) => retry_after,
        Ending::Status(..) | Ending::Permanent => return None,
    };
    let backoff = BACKOFF.delay(attempts - 1).mul_f64(0.5 + jitter / 2.0);
    Some(backoff.max(requested.unwrap_or_default()))
}

/// The wait that a `Retry-After` header asks for, in seconds or until a date.
pub(crate) fn requested_wait(header: &str, now: SystemTime) -> Option<Duration> {
    let until_date = || httpdate::parse_http_date(header).ok()?.duration_since(now).ok();
    header.parse().ok().map(Duration::from_secs).or_else(until_date)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_most_once_repeats_only_what_was_not_sent() {
        for (ending, expected) in [
            (Ending::NotSent, [true, true]),
            (Ending::Interrupted, [true, false]),
            (Ending::Status(429, None), [true, false]),
            (Ending::Status(503, None), [true, false]),
            (Ending::Status(200, None), [false, false]),
            (Ending::Status(404, Some(Duration::ZERO)), [false, false]),
            (Ending::Status(500, None), [false, false]),
            (Ending::Permanent, [false, false]),
        ] {
            let repeats = [false, true].map(|once| delay(ending, 1, once, 0.0).is_some());
            assert_eq!(repeats, expected, "{ending:?}");
        }
    }

    #[test]
    fn delays_double_up_to_a_limit_and_respect_retry_after() {
        let millis = |ending, attempts, jitter| delay(ending, attempts, false, jitter).unwrap().as_millis();
        let longest = [1, 2, 3, 7, 1000].map(|attempts| millis(Ending::NotSent, attempts, 1.0));
        assert_eq!(longest, [200, 400, 800, 10_000, 10_000]);
        assert_eq!(millis(Ending::NotSent, 2, 0.0), 200);
        assert_eq!(
            millis(Ending::Status(429, Some(Duration::from_secs(20))), 1, 0.0),
            20_000
        );
    }

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(60);
        let seconds = |header| requested_wait(header, now).map(|wait| wait.as_secs());
        assert_eq!(seconds("7"), Some(7));
        assert_eq!(seconds("Thu, 01 Jan 1970 00:01:06 GMT"), Some(6));
        assert_eq!([seconds("Thu, 01 Jan 1970 00:00:59 GMT"), seconds("-5")], [None; 2]);
    }
}
