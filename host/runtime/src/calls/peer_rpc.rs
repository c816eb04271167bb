//! Answers the questions that other hosts ask about calls to grains.

use bytes::Bytes;
use granary_cluster::{Handle, decode, encode};
use granary_core::admission::Source;
use granary_core::api::{CallFailure, Code};
use granary_core::id::HostId;
use granary_core::message::Reply;

use super::Calls;
use super::admission::is_from_outside;
use super::deadlock::HOPS_MOST;
use super::envelope::{GrainRequest, SentEnvelope, SentReply};

/// Bytes of a value that the network's thread encodes itself. A longer one would hold up frames and probes.
const SHORT_REPLY: usize = 16 << 10;

impl Calls {
    /// Answers a question of another host; `None` when it can't be read.
    pub async fn handle_rpc(&self, cluster: &Handle, from: HostId, asked: Bytes) -> Option<Bytes> {
        let sent = match decode::<GrainRequest<SentEnvelope>>(&asked)? {
            GrainRequest::Invoke(sent) => sent,
            GrainRequest::ProbeDeadlock(origin, at, hops) => {
                let hops = hops.min(HOPS_MOST);
                return Some(encode(&Box::pin(self.probe_deadlock(cluster, origin, at, hops)).await));
            }
            GrainRequest::ImageChunk(id, offset) => return Some(self.held_images.chunk(id, offset)),
            GrainRequest::Cancel(number) => {
                self.cancel(cluster, from, number).await;
                return Some(encode(&true));
            }
        };
        let reply = self.invoke_sent(cluster, from, sent).await;
        let is_long = reply.result.as_ref().is_ok_and(|value| value.len() > SHORT_REPLY);
        let encoded = async move { SentReply::encode(reply) };
        match is_long {
            true => tokio::spawn(encoded).await.ok(),
            false => Some(encoded.await),
        }
    }

    /// Serves a request that another host has sent here, unless admission control refuses it.
    async fn invoke_sent(&self, cluster: &Handle, from: HostId, sent: SentEnvelope) -> Reply {
        let sender = (from, sent.number());
        let Some((envelope, forward_state)) = sent.open(from, self.parts().clock.time()) else {
            return Reply::refused(CallFailure::before(
                Code::BadArguments,
                "the forwarded request is invalid",
            ));
        };
        let admitted = if is_from_outside(&envelope) {
            let left = self.time_left(envelope.deadline);
            Some(self.admission_control.admit(Source::Peer, &envelope.grain, left).await)
        } else {
            None
        };
        let admitted = match admitted.transpose() {
            Ok(admitted) => admitted,
            Err(failure) => {
                self.parts().metrics.surplus_refused.inc();
                return Reply::refused(failure);
            }
        };
        let reply = self.forward(cluster, &envelope, Some(sender), forward_state).await;
        if let Some(admitted) = admitted {
            admitted.answered();
        }
        reply
    }
}
