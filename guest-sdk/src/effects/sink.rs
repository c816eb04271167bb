//! Connects the methods that `#[grain]` generates to one kind of effect.
//!
//! The generated methods are generic over [`Sink`], so a module contains and imports only the effects that it uses.

use crate::call::CallTo;
use crate::{Call, Context, Grain, RawCall};

use super::EffectError;

/// Turns the call of a method into an effect.
pub trait Sink {
    /// The grain whose method will run.
    fn target(&self) -> &CallTo;

    /// Records the effect in the current turn.
    fn record(&self, call: Call<()>) -> Result<(), EffectError>;
}

pub(super) fn raw<T, E>(call: Call<T, E>) -> Result<RawCall, EffectError> {
    call.into_raw().map_err(|why| EffectError::new("bad_arguments", why))
}

/// As [`raw`], for a method of the turn's own grain. The host gets only the method's name, so it would not notice that
/// the method belongs to another type.
pub(super) fn own(ctx: &Context, call: Call<()>) -> Result<RawCall, EffectError> {
    let call = raw(call)?;
    match ctx.grain_type.get() {
        Some(own) if *own != call.grain_type => Err(EffectError::new(
            "unknown_method",
            format!(
                "`{}` is a method of `{}`, but a schedule runs on this `{own}` grain: write `::<Self>`",
                call.method, call.grain_type
            ),
        )),
        _ => Ok(call),
    }
}

pub(super) fn own_target<G: Grain>(ctx: &Context) -> CallTo {
    CallTo::new::<G>(ctx.key().to_owned())
}
