//! How far this host trusts its own clock and network.
//!
//! A host that is starved of CPU sees everybody fail its probes, and would have healthy members called dead. So a host
//! first suspects itself: each failed probe raises a score, and each direct response lowers it. The higher the score,
//! the longer a member that this host suspects has time to object. The idea is Lifeguard's (Dadgar, Phillips, Currey:
//! "Lifeguard: local health awareness for more accurate failure detection", 2018, section IV).
//!
//! Silence says more where responses have been prompt. So a suspect gets only half the time, unless this host has
//! recently seen a delay: a late response, a suspect that objected, or a pause of its own.
//!
//! **Not here:** that paper's shrinking suspicion and its buddy system.

/// A delay is forgotten after so many prompt responses, which take ten seconds.
const PROMPT_RESPONSES: u8 = 20;

/// A health score: 0 is healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Health {
    score: u8,
    most: u8,
    /// Prompt responses that are needed until the last delay is forgotten.
    delay_memory: u8,
}

impl Health {
    /// A healthy host whose score rises to `most` and no further.
    pub(super) fn new(most: u8) -> Health {
        Health {
            score: 0,
            most,
            delay_memory: 0,
        }
    }

    /// A probe failed, or this host was late itself.
    pub(super) fn worsen(&mut self) {
        self.score = self.most.min(self.score + 1);
    }

    /// A probe got a response.
    pub(super) fn improve(&mut self) {
        self.score = self.score.saturating_sub(1);
        self.delay_memory = self.delay_memory.saturating_sub(1);
    }

    /// A host or link turned out to be slow rather than dead.
    pub(super) fn note_delay(&mut self) {
        self.delay_memory = PROMPT_RESPONSES;
    }

    /// Whether there was a delay recently.
    pub(super) fn has_seen_delay(self) -> bool {
        self.delay_memory > 0
    }

    /// The score, from 0 to `most`.
    pub(super) fn score(self) -> u8 {
        self.score
    }

    /// The score for a suspicion that was raised at score `then`. The failed probe behind the suspicion doesn't count,
    /// else every lone death would take twice as long to be seen.
    pub(super) fn since(self, then: u8) -> u8 {
        then.max(self.score.saturating_sub(1))
    }
}
