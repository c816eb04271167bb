//! What the holder of a WebSocket sends to its grain, and what it does if that fails.

use granary_core::api::{CallFailure, Committed};
use granary_core::id::Revision;
use granary_core::message::Work;
use granary_core::system::{Encoding, Frame, SOCKET_METHOD, SocketEvent};

/// The request for a batch of frames.
pub fn work(frames: &[Frame], revision: Revision) -> Work {
    let mut args = (frames.len() as u64).to_bytes();
    frames.iter().for_each(|frame| frame.put(&mut args));
    Work::Call {
        method: SOCKET_METHOD.into(),
        args,
        read: false,
        revision,
    }
}

/// Whether the same frames are to be sent again. Marks make that safe although the outcome is unknown.
pub fn is_transient(failure: &CallFailure) -> bool {
    failure.code.is_retryable() || failure.committed == Committed::Unknown
}

/// What takes the place of a frame whose hook has failed. It does not run again, because its calls may have taken effect.
pub fn after_failure(event: &SocketEvent, failure: &CallFailure) -> Option<SocketEvent> {
    match event {
        // A socket whose hook fails must not stay for ever.
        SocketEvent::Close(..) => Some(SocketEvent::Remove),
        SocketEvent::Text(_) | SocketEvent::Binary(_) => Some(SocketEvent::Failed(failure.code.as_str().into())),
        SocketEvent::Remove | SocketEvent::Failed(_) => None,
    }
}
