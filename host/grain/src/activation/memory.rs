//! Requests that copy or replace a grain's memory as a whole.
//!
//! They run between turns, in the phases of an upgrade: a replacement also swaps the instance and commits all of its
//! memory, and its reply waits for that commit whatever the type's durability.
//!
//! **Not here:** making the instance or the image (the driver).

use granary_core::message::Request;

use super::upgrade::PendingUpgrade;
use super::{Activation, Now, Output, Phase, Upgraded};
use crate::commits;
use crate::tasks::endings;

impl Activation {
    pub(super) fn start_memory_work(&mut self, now: Now, request: Box<Request>, out: &mut Vec<Output>) {
        self.phase = Phase::Upgrading(PendingUpgrade {
            target: now.target,
            asked: Some((request.token, request.caller)),
            commits_again: false,
        });
        out.push(Output::Run(request));
    }

    pub(super) fn replaced(
        &mut self,
        now: Now,
        mut order: PendingUpgrade,
        upgraded: Upgraded,
        switches_module: bool,
        out: &mut Vec<Output>,
    ) {
        // Storage takes a commit that switches modules for an upgrade, and a rollback would bring back the memory from
        // before it. Any further commit rules that out.
        order.commits_again = switches_module;
        self.exists = true;
        self.backoff.succeeded();
        commits::reset_streams(self.ledger(now));
        endings::kill_tasks(self.ledger(now), "the state of the task's grain was replaced", false);
        self.commit_memory(order, upgraded, out);
    }
}
