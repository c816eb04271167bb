//! Which time of day a host goes by when the clocks of its cluster disagree.
//!
//! No commit depends on that time. But schedules fire by it, and it dates recovery points.

/// Clocks that differ by at most this much agree.
pub const TOLERANCE_MS: i64 = 5_000;

/// What the clocks of a cluster say about this host's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// This host's clock is close to an agreeing majority, or no clock contradicts it.
    Right,
    /// An agreeing majority is this many milliseconds ahead, or behind if negative.
    Wrong(i64),
    /// The clocks disagree, and no majority decides. The host goes by its own.
    Undecided,
}

/// `ahead_ms` says how far each peer that has responded is ahead of this host. `hosts` counts all that were asked, and
/// this one.
pub fn judge(ahead_ms: &[i64], hosts: usize) -> Verdict {
    let mut all: Vec<i64> = ahead_ms.iter().copied().chain([0]).collect();
    all.sort_unstable();
    let majority = hosts / 2 + 1;
    let agreeing = all
        .windows(majority)
        .filter(|it| it[majority - 1].saturating_sub(it[0]) <= TOLERANCE_MS);
    let nearest = agreeing
        .map(|it| it[majority / 2])
        .min_by_key(|median| median.unsigned_abs());
    let is_far = |ahead: &i64| ahead.saturating_abs() > TOLERANCE_MS;
    match nearest {
        Some(median) if is_far(&median) => Verdict::Wrong(median),
        None if all.iter().any(is_far) => Verdict::Undecided,
        Some(_) | None => Verdict::Right,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    #[test]
    fn only_an_agreeing_majority_overrules_a_host() {
        assert_eq!(judge(&[-HOUR, -HOUR + 20], 3), Verdict::Wrong(-HOUR + 20));
        assert_eq!(judge(&[HOUR, 20], 3), Verdict::Right);
        assert_eq!(judge(&[HOUR, -HOUR], 3), Verdict::Undecided);
        assert_eq!(judge(&[HOUR], 2), Verdict::Undecided);
        assert_eq!(judge(&[HOUR], 3), Verdict::Undecided);
        assert_eq!(judge(&[HOUR, HOUR], 5), Verdict::Undecided);
        assert_eq!(judge(&[], 3), Verdict::Right);
        assert_eq!(judge(&[i64::MAX, i64::MIN], 3), Verdict::Undecided);
    }
}
