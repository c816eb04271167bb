//! The form of messages on streams. A question or an answer has a stream of its own: its length (4 bytes,
//! little-endian), then its bytes. Frames share a stream, each behind a head.

use bytes::Bytes;
use granary_core::id::Lsn;
use quinn::{RecvStream, SendStream, VarInt, WriteError};

use super::allowance::{Allowance, Held};

/// How long a frame, a question or an answer may be.
pub(super) const FRAME_MOST: usize = 64 << 20;
/// Close code of a stopping host that has answered all questions that it has taken on.
pub(super) const ANSWERED: VarInt = VarInt::from_u32(5);
/// Bytes before each frame: its length, and up to where the sender's log is durable.
pub(super) const HEAD_BYTES: usize = 12;

/// Reads a message when there's room for it; `None` when the stream ends early, or the message is too long.
pub(super) async fn read(stream: &mut RecvStream, allowance: &Allowance) -> Option<(Bytes, Held)> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).await.ok()?;
    let length = u32::from_le_bytes(length) as usize;
    if length > FRAME_MOST {
        return None;
    }
    let held = allowance.take(length).await;
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await.ok()?;
    Some((bytes.into(), held))
}

/// Writes a message and ends the stream.
pub(super) async fn write(stream: &mut SendStream, mut chunks: Vec<Bytes>) -> Result<(), WriteError> {
    let length: usize = chunks.iter().map(Bytes::len).sum();
    let head = u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes();
    chunks.insert(0, Bytes::copy_from_slice(&head));
    stream.write_all_chunks(&mut chunks).await?;
    // The stream is closed already when the other side has stopped it.
    let _ = stream.finish();
    Ok(())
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
