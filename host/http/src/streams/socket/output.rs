//! The host's messages on a WebSocket.

use bytes::Bytes;
use granary_core::id::RequestId;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};

use crate::error::HttpError;
use crate::streams::encoding::error_fields;

/// Longer messages are fragmented. The library's buffer never shrinks, so it must not have to hold one whole.
const FRAME_BYTES: usize = 16 << 10;

/// A message that waits to be sent. Its parts are valid UTF-8, and may be shared or charged to the memory for bodies.
#[derive(Debug)]
pub(super) struct Output {
    pub(super) id: Option<u64>,
    pub(super) fields: Bytes,
    /// The value of the last field.
    pub(super) value: Bytes,
}

impl Output {
    pub(super) fn new(id: Option<u64>, fields: impl Into<Bytes>) -> Output {
        let (fields, value) = (fields.into(), Bytes::new());
        Output { id, fields, value }
    }

    pub(super) fn error(id: u64, error: HttpError, request: RequestId) -> Output {
        let task = error
            .task
            .map(|task| format!(r#""task":"{task}","#))
            .unwrap_or_default();
        let fields: Bytes = error_fields("error", error, request).into();
        Output::new(Some(id), [task.as_bytes(), &fields].concat())
    }

    pub(super) fn into_frames(self) -> Frames {
        let mut text = Vec::with_capacity(32 + self.fields.len() + self.value.len());
        text.push(b'{');
        if let Some(id) = self.id {
            text.extend_from_slice(br#""id":"#);
            text.extend_from_slice(itoa::Buffer::new().format(id).as_bytes());
            text.push(b',');
        }
        text.extend_from_slice(&self.fields);
        text.extend_from_slice(&self.value);
        text.push(b'}');
        Frames {
            unsent: text,
            sent: 0,
            _charged: self.value,
        }
    }
}

/// The frames of one message.
#[derive(Debug, Default)]
pub(super) struct Frames {
    unsent: Vec<u8>,
    sent: usize,
    _charged: Bytes,
}

impl Iterator for Frames {
    type Item = Message;

    fn next(&mut self) -> Option<Message> {
        let rest = Some(&self.unsent[self.sent..]).filter(|rest| !rest.is_empty())?;
        let is_last = rest.len() <= FRAME_BYTES;
        let (kind, payload) = match self.sent {
            0 if is_last => (Data::Text, std::mem::take(&mut self.unsent)),
            0 => (Data::Text, rest[..FRAME_BYTES].to_vec()),
            _ => (Data::Continue, rest[..rest.len().min(FRAME_BYTES)].to_vec()),
        };
        match is_last {
            true => *self = Frames::default(),
            false => self.sent += FRAME_BYTES,
        }
        Some(Message::Frame(Frame::message(payload, OpCode::Data(kind), is_last)))
    }
}
