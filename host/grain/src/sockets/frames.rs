//! What the holder of a WebSocket sends to its grain, and what it does if that fails.

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::Revision;
use granary_core::message::Work;
use granary_core::system::{Encoding, Frame, SOCKET_MESSAGE_LIMIT, SOCKET_METHOD, SOCKET_REASON_LIMIT, SocketEvent};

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
        // Only an application error's message is meant for the client.
        SocketEvent::Text(_) | SocketEvent::Binary(_)
            if failure.code == Code::GuestError && !failure.is_propagated() =>
        {
            Some(SocketEvent::Failed(
                failure.detail[..failure.detail.floor_char_boundary(SOCKET_REASON_LIMIT)].into(),
            ))
        }
        SocketEvent::Text(_) | SocketEvent::Binary(_) => Some(SocketEvent::Failed(failure.code.as_str().into())),
        SocketEvent::Remove | SocketEvent::Failed(_) => None,
    }
}

/// Checks that a client's message may go to its grain. The error is the reason with which the socket is closed, as 1009.
pub fn check_size(event: &SocketEvent) -> Result<(), String> {
    match event {
        _ if event.size() > SOCKET_MESSAGE_LIMIT => Err(too_large()),
        SocketEvent::Text(text) if is_too_long_as_json(text) => {
            Err("the text has too many control characters: send it as binary".to_owned())
        }
        _ => Ok(()),
    }
}

/// The reason for a message above the limit, which a holder may refuse before it has all of it.
pub fn too_large() -> String {
    format!("a message may have at most {SOCKET_MESSAGE_LIMIT} bytes")
}

/// A text reaches its guest as JSON, where most control characters take six bytes. Guests have room for two for each.
fn is_too_long_as_json(text: &str) -> bool {
    let size = |byte: u8| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' | 0x08 | 0x0c => 2,
        ..0x20 => 6,
        _ => 1,
    };
    text.len() > SOCKET_MESSAGE_LIMIT / 3 && text.bytes().map(size).sum::<usize>() > 2 * SOCKET_MESSAGE_LIMIT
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
