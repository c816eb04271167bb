//! The handle of one socket.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::effects::EffectError;
use crate::host_functions::wit::sockets::Socket as Details;
use crate::host_functions::{close_socket, get_socket, refusal, set_socket_state};
use crate::tasks::protocol::text;
use crate::{Context, finite};

use super::Message;

/// Identifies one of a grain's WebSockets. The [module](super) has an example.
///
/// The handle is only an ID, so it is cheap to clone and can be kept in the grain's state, also as the key of a map.
/// Dropping it closes nothing, and it means nothing to another grain.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(description = "The ID of a WebSocket.")]
pub struct Socket(Arc<str>);

impl Socket {
    pub(super) fn of(id: &str) -> Self {
        Self(id.into())
    }

    /// Returns the ID, which no other socket of the grain has.
    pub fn id(&self) -> &str {
        &self.0
    }

    /// Sends a message once this turn has committed. Nothing happens if the socket is not open.
    ///
    /// # Errors
    /// `too_large` above 16 MiB, and `effect_not_allowed` in a turn that [cannot have effects](crate::effects).
    pub fn send(&self, ctx: &Context, message: impl Into<Message>) -> Result<(), EffectError> {
        super::send(ctx, message.into(), Some(vec![self.id().to_owned()]), Vec::new())
    }

    /// Closes the socket after the messages that were sent to it. [`#[on_close]`](macro@crate::on_close) runs in a later
    /// turn. Nothing happens if the socket is not open.
    ///
    /// # Errors
    /// `bad_arguments` unless `code` is from 1000 to 1003, 1007 to 1014 or 3000 to 4999, and `reason` has at most 123
    /// bytes. `effect_not_allowed` as for [`send`](Self::send).
    pub fn close(&self, ctx: &Context, code: u16, reason: &str) -> Result<(), EffectError> {
        ctx.note_effect(close_socket(ctx, self.id(), code, reason).map_err(refusal))
    }

    /// Returns the state that [`accept`](super::accept) or [`set_state`](Self::set_state) has stored.
    ///
    /// `T` is the type in `#[grain(socket_state = T)]`. A socket outlives its revision, so a deploy is refused unless that
    /// type still reads what the previous revision has stored.
    ///
    /// # Errors
    /// `not_found` once the socket's close hook has run, and `bad_reply` if the state is not a `T`.
    pub fn state<T: DeserializeOwned>(&self, ctx: &Context) -> Result<T, EffectError> {
        let state = self.details(ctx).and_then(|details| {
            let gone = || EffectError::new("not_found", format!("the socket {} is gone", self.0));
            serde_json::from_str(&details.ok_or_else(gone)?.state).map_err(|error| {
                let why = format!("the socket's state does not match the type that the grain expects: {error}");
                EffectError::new("bad_reply", why)
            })
        });
        ctx.note_effect(state)
    }

    /// Replaces the socket's state, as part of this turn's commit.
    ///
    /// # Errors
    /// `not_found` once the socket's close hook has run, `bad_arguments` if the state cannot be serialized as JSON,
    /// `too_large` above 16 KiB, and `effect_not_allowed` without the option `socket_state`, or as for [`send`](Self::send).
    pub fn set_state(&self, ctx: &Context, state: &(impl Serialize + ?Sized)) -> Result<(), EffectError> {
        let set = |state: String| set_socket_state(ctx, self.id(), &state).map_err(refusal);
        ctx.note_effect(encode_state(state).and_then(set))
    }

    /// Returns the [subject](crate::access::User::subject) of the user who has opened the socket. `None` if that was no
    /// user, or once the socket's close hook has run. In the socket's own hooks, [`Context::user`] also has the claims.
    ///
    /// # Panics
    /// If the grain's type has no handler, socket hook or task.
    pub fn user(&self, ctx: &Context) -> Option<String> {
        self.expect_details(ctx)?.user
    }

    /// Returns whether the socket is open, as far as the grain knows. The client may have left a moment ago.
    ///
    /// # Panics
    /// If the grain's type has no handler, socket hook or task.
    pub fn is_open(&self, ctx: &Context) -> bool {
        self.expect_details(ctx).is_some_and(|details| details.is_open)
    }

    fn expect_details(&self, ctx: &Context) -> Option<Details> {
        let details = self.details(ctx);
        details.unwrap_or_else(|error| panic!("cannot look up the socket {}: {error}", self.0))
    }

    fn details(&self, ctx: &Context) -> Result<Option<Details>, EffectError> {
        get_socket(ctx, self.id()).map_err(refusal)
    }
}

pub(super) fn encode_state(state: &(impl Serialize + ?Sized)) -> Result<String, EffectError> {
    let json = finite::to_json(state).map(text);
    json.map_err(|error| {
        let why = format!("the socket's state cannot be serialized as JSON: {error}");
        EffectError::new("bad_arguments", why)
    })
}
