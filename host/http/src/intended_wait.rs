//! The part of a request's time that its caller has asked for: a wait for a change, or for a task's result.
//!
//! The latency histogram leaves it out. Otherwise one long poll in a hundred requests would set the p99.

use std::time::Duration;

use axum::http::Response;

use crate::error::HttpError;

/// An extension of a response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IntendedWait(pub(crate) Duration);

impl IntendedWait {
    /// Attaches the wait to a request's outcome. A task may fail after any time, so errors have it too.
    pub(crate) fn mark<B>(self, mut outcome: Result<Response<B>, HttpError>) -> Result<Response<B>, HttpError> {
        match &mut outcome {
            Ok(response) => _ = response.extensions_mut().insert(self),
            Err(error) => error.waited = self.0,
        }
        outcome
    }

    /// The wait that [`mark`](Self::mark) has attached, or zero.
    pub(crate) fn of<B>(outcome: &Result<Response<B>, HttpError>) -> Duration {
        match outcome {
            Ok(response) => response.extensions().get().map_or(Duration::ZERO, |it: &Self| it.0),
            Err(error) => error.waited,
        }
    }
}
