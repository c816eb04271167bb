//! Passes messages of other hosts on: frames to the cluster task, datagrams to the membership thread, questions to
//! the RPC handler.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use granary_core::id::{HostId, Lsn};
use granary_protocol::membership::Life;

use super::error::disowned;
use super::handle::Handle;
use super::keys::Keys;
use super::membership_thread::MembershipHandle;
use super::replacement;
use super::transport::RpcHandler;
use super::transport::quic::{
    Admitting, Consenting, Events, HandlerFuture, Held, JoinFuture, Quic, RpcOutcome, Telling,
};
use super::wire::Topic;

/// Bytes of a call that the network's thread decodes itself. A longer one would hold up frames and probes.
const SHORT_CALL: usize = 16 << 10;

/// Passes messages of other hosts to the cluster task, the membership thread or the RPC handler.
pub(super) struct Dispatch {
    pub(super) me: HostId,
    /// The network, which holds this dispatch.
    pub(super) quic: Weak<Quic>,
    pub(super) handle: Handle,
    pub(super) members: Arc<OnceLock<MembershipHandle>>,
    pub(super) answerer: Arc<dyn RpcHandler>,
    /// The workers, for all that may take long.
    pub(super) runtime: tokio::runtime::Handle,
}

impl Events for Dispatch {
    fn frame(&self, from: HostId, frame: Bytes, held: Held) {
        self.handle.frame(from, frame, held);
    }

    fn datagram(&self, from: HostId, datagram: Bytes) {
        if let Some(members) = self.members.get() {
            members.datagram(from, datagram);
        }
    }

    fn introduced(&self, host: HostId, address: SocketAddr) {
        if let Some(members) = self.members.get() {
            members.introduced(host, address);
        }
    }

    fn port_closed(&self, host: HostId) {
        if let Some(members) = self.members.get() {
            members.port_closed(host);
        }
    }

    fn joins(&self, host: HostId, from: SocketAddr) -> JoinFuture {
        let ready = self.runtime.spawn(self.answerer.joins(host, from));
        Box::pin(async move {
            ready
                .await
                .unwrap_or_else(|_| Err("the host is shutting down".to_owned()))
        })
    }

    fn ask(&self, from: HostId, question: Bytes) -> HandlerFuture {
        if self.handle.is_withdrawn() {
            return Box::pin(std::future::ready(RpcOutcome::NotTaken));
        }
        let is_call =
            matches!(&question[..], [topic, call @ ..] if *topic == Topic::Grains as u8 && call.len() <= SHORT_CALL);
        let (mut answer, runtime) = (self.answerer.answer(from, question), self.runtime.clone());
        if is_call {
            // A call's way to its mailbox and its reply's way back are short, and cheaper than waking a worker twice. The
            // turn is a task of its own, and so starts on a worker.
            return Box::pin(poll_fn(move |cx| {
                let _inside = runtime.enter();
                answer.as_mut().poll(cx)
            }));
        }
        let answer = runtime.spawn(answer);
        // An error means a panic, or that the host stops.
        Box::pin(async move { answer.await.unwrap_or(RpcOutcome::Lost) })
    }

    fn disowned(&self, by: HostId, why: &str, is_outdated: bool) {
        disowned(&format!("rejected by host {by}: {why}"), is_outdated);
    }

    fn admits(&self, host: HostId, incarnation: u32) -> Admitting {
        let link = self.handle.link().cloned();
        Box::pin(async move {
            match link {
                Some(link) => link.has_enrolled(host, incarnation).await,
                None => true,
            }
        })
    }

    fn replaces(&self, host: HostId, is_at_home: bool) -> Consenting {
        let keys = self.quic.upgrade().map(|quic| Keys {
            quic,
            cluster_task: self.handle.clone(),
        });
        let consent = self
            .runtime
            .spawn(async move { Some(replacement::consent(&keys?, host, is_at_home).await) });
        Box::pin(async move {
            consent
                .await
                .ok()
                .flatten()
                .unwrap_or(Err("the member is shutting down".to_owned()))
        })
    }

    fn rewound(&self, host: HostId, life: Life, durable: Lsn) -> Telling {
        let (quic, cluster_task, me) = (self.quic.upgrade(), self.handle.clone(), self.me);
        let told = self.runtime.spawn(async move {
            if let Some(quic) = quic {
                Keys { quic, cluster_task }.warn(me, host, life, durable).await;
            }
        });
        Box::pin(async move { drop(told.await) })
    }

    fn hosts(&self) -> Vec<(HostId, SocketAddr)> {
        let view = self.members.get().map(MembershipHandle::view).unwrap_or_default();
        view.members()
            .filter(|member| member.status.is_active())
            .map(|member| (member.host, member.address))
            .collect()
    }
}
