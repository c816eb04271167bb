//! The end of an activation whose grain another one has taken over.
//!
//! Nothing that the activation holds may be seen any more: its state may be of a history that was given up. Waiting
//! callers hear whether the turn may have had an effect, and ask again where the grain is now. A running turn can't be
//! stopped, but its changes are dropped.

use granary_core::api::{CallFailure, Code, Committed};

use super::{Activation, Input, Output, Phase};

impl Activation {
    /// `begun` is the outcome of the requests that have begun.
    pub(super) fn oust(&mut self, begun: Committed, out: &mut Vec<Output>) {
        if matches!(self.phase, Phase::Gone) {
            return;
        }
        self.ousted = true;
        while let Some(request) = self.mailbox.pop() {
            self.fail(request.token, moved(Committed::No), out);
        }
        for pending in self.pipeline.take() {
            if let Some((token, _)) = pending.answer {
                self.fail(token, moved(begun), out);
            }
        }
        self.fail_transaction_requests(&moved(Committed::No), out);
        for token in self.transactions.take().into_iter().flat_map(|it| it.end()) {
            self.fail(token, moved(begun), out);
        }
        self.at_work.clear();
        self.unsaved = None;
        match &mut self.phase {
            Phase::Running(running) | Phase::Committing(running, ..) | Phase::Recording(running, ..) => {
                if let Some(token) = running.token.take() {
                    self.fail(token, moved(begun), out);
                }
            }
            Phase::Upgrading(order) | Phase::Switching(order, _) => {
                if let Some((token, _)) = order.asked.take() {
                    self.fail(token, moved(begun), out);
                }
            }
            Phase::Loading => {}
            Phase::Cold | Phase::Idle | Phase::Leaving | Phase::Gone => self.leave(out),
        }
    }

    /// After another activation has taken over, only the end of running work matters.
    pub(super) fn handle_ousted(&mut self, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Arrive(request) => out.push(Output::Return(request)),
            Input::Ended { .. }
            | Input::Overtaken(_)
            | Input::Loaded(_)
            | Input::LoadFailed(_)
            | Input::Upgraded(_)
            | Input::Appended { .. }
                if !matches!(self.phase, Phase::Gone) =>
            {
                self.leave(out);
            }
            _ => {}
        }
    }
}

fn moved(committed: Committed) -> CallFailure {
    CallFailure {
        committed,
        ..CallFailure::before(Code::Moved, "another host has taken over the grain: retry the request")
    }
}
