//! How far this host trusts its own clock and network.
//!
//! A host that is starved of CPU sees everybody fail its probes, and would have healthy members called dead. So a host
//! first suspects itself: each failed probe raises a score, and each direct response lowers it. The higher the score,
//! the longer a member that this host suspects has time to object. The idea is Lifeguard's (Dadgar, Phillips, Currey:
//! "Lifeguard: local health awareness for more accurate failure detection", 2018, section IV).
//!
//! Silence says more where responses have been prompt. So a suspect gets only half the time, unless this host has
//! recently seen a delay: a late response, or a pause of its own. After a suspect has objected, the next ones get twice
//! the time. Links on which that happens cause a suspicion every second, so even a rare slow objection matters.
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
    /// The same for the last suspicion that was wrong.
    objection_memory: u8,
}

impl Health {
    /// A healthy host whose score rises to `most` and no further.
    pub(super) fn new(most: u8) -> Health {
        Health {
            score: 0,
            most,
            delay_memory: 0,
            objection_memory: 0,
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
        self.objection_memory = self.objection_memory.saturating_sub(1);
    }

    /// A response was late, or this host was.
    pub(super) fn note_delay(&mut self) {
        self.delay_memory = PROMPT_RESPONSES;
    }

    /// A suspect turned out to be alive.
    pub(super) fn note_objection(&mut self) {
        self.objection_memory = PROMPT_RESPONSES;
    }

    /// The score, from 0 to `most`.
    pub(super) fn score(self) -> u8 {
        self.score
    }

    /// How long a suspicion lasts that was raised at health `then`, if the usual length is `nanos`.
    pub(super) fn suspicion_nanos(self, then: Health, nanos: u64) -> u64 {
        // The failed probe behind the suspicion doesn't count, else every lone death would take twice as long to be seen.
        let score = then.score.max(self.score.saturating_sub(1));
        let was_wrong = self.objection_memory.max(then.objection_memory) > 0;
        match score.max(was_wrong.into()).min(self.most) {
            0 if self.delay_memory.max(then.delay_memory) == 0 => nanos / 2,
            score => nanos.saturating_mul(1 + u64::from(score)),
        }
    }
}
