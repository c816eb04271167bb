//! The end of an activation whose grain goes to another host. Running work is finished and committed, waiting requests
//! are sent back unharmed, and then the activation leaves.

use granary_core::api::{CallFailure, Code};

use super::{Activation, Now, Output};

impl Activation {
    pub(super) fn depart(&mut self, now: Now, out: &mut Vec<Output>) {
        self.departing = true;
        self.fail_transaction_requests(&departing(), out);
        self.reply_to_decided(now, |_, _| true, out);
        while let Some(request) = self.mailbox.pop() {
            self.forget_call(request.once);
            self.fail(request.token, departing(), out);
        }
    }
}

/// The failure of a request that didn't run here because its grain goes to another host.
pub(super) fn departing() -> CallFailure {
    CallFailure::before(Code::Moved, "the grain is migrating to another host: retry the request")
}
