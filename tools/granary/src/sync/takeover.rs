//! Keeps the syncs of a cluster and of its restored copy from replacing each other's rows for ever.
//!
//! Nothing in a type's description tells the two apart, but neither can continue the other's cursor. So a sync whose host
//! cannot continue the stored cursor takes the table over only after the sync that stored it has fallen silent.

use std::time::Duration;

/// How long a table stays with a sync after its last batch. An idle sync writes three in that time.
pub(super) const LEASE: Duration = Duration::from_secs(15);
/// When a cluster's own feed is reset, another sync of it may still write a response from before that.
const LATE_BATCH: Duration = Duration::from_secs(5);

/// What to do about a table whose cursor the host cannot continue.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Takeover {
    Now,
    Wait,
    /// The other sync goes on with a feed that this host does not have.
    Refuse,
}

impl Takeover {
    /// `idle` is the age of the table's last batch, and `waited` how long this sync has been waiting for the table.
    pub(super) fn decide(idle: Duration, waited: Duration) -> Takeover {
        if idle >= LEASE {
            Takeover::Now
        } else if waited > idle + LATE_BATCH {
            Takeover::Refuse
        } else {
            Takeover::Wait
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The decision, and its second, of a sync that begins to wait at second 0 while another writes at these seconds.
    fn outcome(batches: &[i64]) -> (Takeover, i64) {
        let seconds = |count: i64| Duration::from_secs(count.unsigned_abs());
        let at = |now: i64| {
            let last = batches.iter().rfind(|at| **at <= now).unwrap();
            (Takeover::decide(seconds(now - last), seconds(now)), now)
        };
        (0..60).map(at).find(|(it, _)| *it != Takeover::Wait).unwrap()
    }

    #[test]
    fn a_table_is_taken_only_from_a_sync_that_has_stopped() {
        assert_eq!(outcome(&[-3600]), (Takeover::Now, 0));
        assert_eq!(outcome(&[-1]), (Takeover::Now, 14));
        assert_eq!(outcome(&[-1, 4]), (Takeover::Now, 19));
        assert_eq!(outcome(&[-1, 4, 9, 14]), (Takeover::Refuse, 9));
    }
}
