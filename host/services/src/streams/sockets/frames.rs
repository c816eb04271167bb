//! Brings frames to their grain, whatever fails meanwhile, and closes the sockets of holders that are gone.

use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, RequestId};
use granary_core::system::{Claim, Encoding, Frame, SocketEvent, SocketId, SystemWork};
use granary_grain::sockets::frames::{after_failure, is_transient, work};

use super::{ABNORMAL, BATCH_FRAMES};
use crate::streams::{BACKOFF, Streams};

/// How long a batch may wait for its turn and for other grains, as long as a message may.
const BATCH_TIMEOUT: Duration = Duration::from_secs(30);

impl Streams {
    /// Runs the close hooks of all sockets that a grain still has under a claim.
    pub(in crate::streams) async fn close_sockets_of(&self, grain: &GrainName, claim: Claim) {
        let mut backoff = BACKOFF;
        while !self.host.calls.has_stopped_effects() {
            match self
                .host
                .calls
                .peek::<Vec<SocketId>>(grain, SystemWork::ListSockets(claim))
                .await
            {
                Ok(ids) => {
                    let event = SocketEvent::Close(ABNORMAL, "the host that had the connection is gone".into());
                    let close = |id: &SocketId| Frame {
                        socket: *id,
                        number: 0,
                        event: event.clone(),
                    };
                    for ids in ids.chunks(BATCH_FRAMES) {
                        self.deliver_frames(grain, ids.iter().map(close).collect(), |_, _| {})
                            .await;
                    }
                    return;
                }
                Err(failure) if is_transient(&failure) => tokio::time::sleep(backoff.advance()).await,
                Err(failure) => return tracing::debug!(%grain, %failure, "cannot list a grain's WebSockets"),
            }
        }
    }

    /// Returns when the grain has dealt with every frame, or the host stops. Then the claim's watchers close the sockets. `end`
    /// gets each socket that cannot go on.
    pub(super) async fn deliver_frames(
        &self,
        grain: &GrainName,
        mut frames: Vec<Frame>,
        end: impl Fn(SocketId, &CallFailure),
    ) {
        // The frames of a batch that has failed as a whole run one by one, so that only the socket at fault is closed.
        let (mut singles, mut backoff) = (0, BACKOFF);
        // A frame that has failed does not run again, because its calls may have taken effect. Only those before it do.
        let mut failed: Vec<(usize, CallFailure)> = Vec::new();
        while !frames.is_empty() && !self.host.calls.has_stopped_effects() {
            let length = match failed.last() {
                _ if singles > 0 => 1,
                Some((index, _)) => (*index).max(1),
                None => frames.len(),
            };
            let batch = &frames[..length];
            let result = match failed.pop_if(|(index, _)| *index == 0) {
                Some((_, failure)) => Err(failure),
                None => self.run_batch(grain, batch).await,
            };
            let done = match result {
                Ok(count) => count.min(batch.len()),
                Err(failure) if is_transient(&failure) => {
                    tracing::debug!(%grain, %failure, "cannot deliver the messages of WebSockets; will retry");
                    tokio::time::sleep(backoff.advance()).await;
                    continue;
                }
                Err(failure) if matches!(failure.code, Code::NotFound | Code::UnknownType) => {
                    batch.iter().for_each(|frame| end(frame.socket, &failure));
                    batch.len()
                }
                Err(failure) if batch.len() > 1 => {
                    let index = failure.error.as_deref().and_then(|bytes| u64::from_bytes(bytes).ok());
                    match index.filter(|index| *index < batch.len() as u64) {
                        Some(index) => failed.push((index as usize, failure)),
                        None => singles = batch.len(),
                    }
                    continue;
                }
                Err(failure) if let Some(event) = after_failure(&batch[0].event, &failure) => {
                    // The turn has logged why.
                    if event != SocketEvent::Remove {
                        tracing::warn!(%grain, code = %failure.code, "closing a WebSocket whose message has failed");
                    }
                    frames[0].event = event;
                    continue;
                }
                // The socket's later messages do not run, because they do not follow its mark.
                Err(failure) => {
                    tracing::warn!(%grain, %failure, "cannot record the end of a WebSocket");
                    end(batch[0].socket, &failure);
                    1
                }
            };
            frames.drain(..done);
            failed.iter_mut().for_each(|(index, _)| *index -= done);
            (singles, backoff) = (singles.saturating_sub(done), BACKOFF);
        }
    }

    /// Returns how many of the frames are done.
    async fn run_batch(&self, grain: &GrainName, frames: &[Frame]) -> Result<usize, CallFailure> {
        let work = work(frames, self.modules.find(&grain.kind).await?.current().revision);
        let envelope = self
            .host
            .calls
            .envelope(RequestId([0; 16]), grain.clone(), work, None, BATCH_TIMEOUT);
        let count = u64::from_bytes(&self.host.calls.serve(envelope).await.result?);
        let invalid = |error| CallFailure::before(Code::Internal, format!("invalid reply from {grain}: {error}"));
        Ok(count.map_err(invalid)? as usize)
    }
}
