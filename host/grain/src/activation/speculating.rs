//! The first turn of a grain that is probably new runs before its replicas have said so, which saves a round between hosts.
//!
//! The grain may turn out to exist. So nothing leaves a speculative activation: replies wait here, and calls wait in
//! [`Commits::settled`](crate::environment::Commits::settled). After [`Input::Abort`](super::Input::Abort), no caller can
//! tell that the turn has run, and even a call without an idempotency key is sent again.

use granary_core::api::Durability;
use granary_core::id::Seq;
use granary_core::message::{Request, Work};
use granary_core::system::SystemWork;

use super::{Activation, Now, Output};

impl Activation {
    /// Whether the first load may be speculative. That pays only if the first request commits before it replies.
    pub fn may_speculate(&self) -> bool {
        let commits = |request: &Request| match &request.work {
            Work::Call { read, .. } => !read && request.branch.is_none(),
            Work::System(work) => matches!(**work, SystemWork::Deliver(_)) && work.runs_turns(),
            _ => false,
        };
        self.durability == Durability::Committed && self.mailbox.first().is_some_and(commits)
    }

    /// Whether further turns have to wait. A failed one could not be rebuilt, because storage lacks the first commit.
    pub(super) fn awaits_verdict(&self, now: Now) -> bool {
        now.is_speculative && (self.seq > Seq(0) || !self.pipeline.is_empty())
    }

    /// Without a commit, the replicas would not know that a reply is waiting for them.
    pub(super) fn ask_for_verdict(&self, now: Now, out: &mut Vec<Output>) {
        if now.is_speculative && self.seq == Seq(0) {
            out.push(Output::Verify);
        }
    }
}
