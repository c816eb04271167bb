//! The format of messages on streams. A request or response has a stream of its own: its length (4 bytes,
//! little-endian), then its bytes. Frames share a stream, each behind a header.

use std::sync::Arc;

use bytes::Bytes;
use granary_core::id::Lsn;
use quinn::{Connection, RecvStream, SendStream, VarInt, WriteError};

use super::allowance::{Allowance, Held};
use super::lane::Lane;

/// How long a request or response may be.
pub(super) const MESSAGE_MOST: usize = 64 << 20;
/// How long a frame may be. A frame can hold a grain's whole state, so it has the limit of a log record.
pub(super) const FRAME_MOST: usize = u32::MAX as usize;
/// Bytes that are read before the network thread turns to other work.
const CHUNK_BYTES: usize = 256 << 10;
/// Close code of a stopping host that has answered all questions that it has taken on.
pub(super) const ANSWERED: VarInt = VarInt::from_u32(5);
/// Bytes before each frame: its length, and up to where the sender's log is durable.
pub(super) const HEAD_BYTES: usize = 12;

/// Why a request or response was not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unread {
    /// The stream ended before the message began.
    Absent,
    /// The message is incomplete or too long.
    Broken,
}

/// Reads a request or response when there is room for it.
pub(super) async fn read(stream: &mut RecvStream, allowance: &Allowance) -> Result<(Bytes, Held), Unread> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).await.map_err(|_| Unread::Absent)?;
    let length = u32::from_le_bytes(length) as usize;
    if length > MESSAGE_MOST {
        return Err(Unread::Broken);
    }
    read_body(stream, length, allowance).await.ok_or(Unread::Broken)
}

/// Reads `length` bytes when there is room for them. Until then, flow control holds the sender back.
pub(super) async fn read_body(stream: &mut RecvStream, length: usize, allowance: &Allowance) -> Option<(Bytes, Held)> {
    let held = allowance.take(length).await;
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(length).ok()?;
    loop {
        let start = bytes.len();
        bytes.resize(length.min(start + CHUNK_BYTES), 0);
        stream.read_exact(&mut bytes[start..]).await.ok()?;
        if bytes.len() == length {
            return Some((bytes.into(), held));
        }
        tokio::task::yield_now().await;
    }
}

/// Writes the requests or responses of one connection.
///
/// Long messages are written one at a time. If they were interleaved, those that wait for the receiver's allowance
/// could fill the connection's window, and those that hold the allowance would never complete.
#[derive(Clone, Debug, Default)]
pub(super) struct Writer(Arc<tokio::sync::Mutex<()>>);

impl Writer {
    /// Writes a message and ends the stream. After an error, the receiver does not have the whole message.
    pub(super) async fn write(&self, stream: &mut SendStream, chunks: Vec<Bytes>) -> Result<(), WriteError> {
        self.append(stream, chunks).await?;
        // The stream is closed already when the other side has stopped it.
        let _ = stream.finish();
        Ok(())
    }

    /// Writes a message that others may follow.
    pub(super) async fn append(&self, stream: &mut SendStream, mut chunks: Vec<Bytes>) -> Result<(), WriteError> {
        let length: usize = chunks.iter().map(Bytes::len).sum();
        let _turn = match Lane::of(length) {
            Lane::Short => None,
            Lane::Long | Lane::Huge => Some(self.0.lock().await),
        };
        let head = u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes();
        chunks.insert(0, Bytes::copy_from_slice(&head));
        stream.write_all_chunks(&mut chunks).await
    }
}

/// Encodes the head before a frame, which is no longer than [`FRAME_MOST`].
pub(super) fn head_of(frame: &Bytes, durable: Lsn) -> [u8; HEAD_BYTES] {
    let mut head = [0; HEAD_BYTES];
    head[..4].copy_from_slice(&(frame.len() as u32).to_le_bytes());
    head[4..].copy_from_slice(&durable.0.to_le_bytes());
    head
}

pub(super) fn read_head(head: [u8; HEAD_BYTES]) -> (usize, Lsn) {
    let (mut len, mut durable) = ([0; 4], [0; 8]);
    len.copy_from_slice(&head[..4]);
    durable.copy_from_slice(&head[4..]);
    (u32::from_le_bytes(len) as usize, Lsn(u64::from_le_bytes(durable)))
}

/// Closing a closed connection would replace the peer's reason, which tells whether its RPCs were delivered.
pub(super) fn close_if_open(connection: &Connection) {
    if connection.close_reason().is_none() {
        connection.close(VarInt::from_u32(0), b"");
    }
}
