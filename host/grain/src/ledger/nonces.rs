//! Keeps the IDs of effects from coming again after a grain's storage has gone back in time, or has been copied.
//!
//! A message, a request and a schedule's next run are stored with the [nonce](crate::activation::Loaded::nonce) of the
//! activation that has numbered them. So all attempts of one have the same IDs, also after a restore, and another one that
//! gets its number there does not.
//!
//! **Not here:** the cursors of topics ([`events`](granary_core::system::events)).

use std::sync::Arc;

use granary_core::system::{Edit, Schedule};

use super::Ledger;

impl Ledger {
    pub(crate) fn with_nonce(self, nonce: u64) -> Ledger {
        Ledger { nonce, ..self }
    }

    /// Sets or removes a schedule. Not for another attempt of the same run, which keeps its nonce.
    pub(super) fn set_next_run(&mut self, name: Arc<str>, mut schedule: Option<Arc<Schedule>>) {
        if let Some(schedule) = schedule.as_mut().filter(|it| it.message.nonce != self.nonce) {
            Arc::make_mut(&mut Arc::make_mut(schedule).message).nonce = self.nonce;
        }
        self.edit(Edit::Schedule(name, schedule));
    }

    /// Messages and requests are written only once, under a new number.
    pub(super) fn add_nonce(&self, edit: &mut Edit) {
        match edit {
            Edit::Outbox(_, Some(message)) if message.nonce != self.nonce => Arc::make_mut(message).nonce = self.nonce,
            Edit::Fetch(_, Some(fetch)) if fetch.callback.nonce != self.nonce => {
                Arc::make_mut(fetch).callback.nonce = self.nonce;
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
