//! What the holder of a WebSocket sends to its grain, and what it does if that fails.

use granary_core::api::{CallFailure, Committed};
use granary_core::id::Revision;
use granary_core::message::Work;
use granary_core::system::{Encoding, Frame, SOCKET_METHOD, SOCKET_REASON_LIMIT, SocketEvent};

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

/// Checks that a close frame can have this code and reason. Other codes are reserved, or never sent (RFC 6455, section 7.4).
pub fn check_close(code: u16, reason: &str) -> Result<(), &'static str> {
    if !matches!(code, 1000..=1003 | 1007..=1014 | 3000..=4999) {
        return Err("the code must be from 1000 to 1003, 1007 to 1014 or 3000 to 4999");
    }
    (reason.len() <= SOCKET_REASON_LIMIT)
        .then_some(())
        .ok_or("the reason may have 123 bytes")
}
