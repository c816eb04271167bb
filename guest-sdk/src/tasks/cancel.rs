//! Cancels the tasks of any grain.

use crate::effects::EffectError;
use crate::host_functions::{cancel_task, refusal};
use crate::{Context, Grain};

impl Context {
    /// [Cancels](crate::tasks#cancellation) the workflow of a grain. Like a message, the request commits with this turn. It
    /// does nothing to a run that has ended, and becomes a dead letter if the grain has none.
    ///
    /// ```
    /// # use granary_sdk::{effects::EffectError, prelude::*};
    /// fn call_off<Trip: Grain>(ctx: &Context, booking: &str) -> Result<(), EffectError> {
    ///     ctx.cancel::<Trip>(booking)
    /// }
    /// ```
    pub fn cancel<G: Grain>(&self, key: &str) -> Result<(), EffectError> {
        self.note_effect(cancel_task(self, G::NAME, key, None).map_err(refusal))
    }

    /// Like [`Context::cancel`], for the task with this [ID](crate::tasks::Task::id) in a grain of any type.
    pub fn cancel_task<G: Grain>(&self, key: &str, id: &str) -> Result<(), EffectError> {
        self.note_effect(cancel_task(self, G::NAME, key, Some(id)).map_err(refusal))
    }
}
