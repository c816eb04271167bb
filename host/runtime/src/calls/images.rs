//! Takes snapshots of grains and replaces their memories, on whichever host has them.
//!
//! These requests are routed like calls. An image can exceed the size of an RPC, so a large one stays on its host and
//! is represented by a ticket, with which the other host fetches it in chunks.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use granary_base::boxed;
use granary_cluster::{Handle, Topic, decode, encode, encode_request};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, HostId, RequestId, Seq};
use granary_core::image::Image;
use granary_core::message::{Envelope, MemoryWork, Reply, Work};
use serde::{Deserialize, Serialize};

use super::Calls;
use super::envelope::GrainRequest;
use super::forward::Sender;
use crate::activation::reserve_bytes;

/// How long a request may take, including an upgrade that goes first, and how long a snapshot is held.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long one chunk may take.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer images travel in chunks. Requests are encoded on the network thread, which must not stall.
const INLINE_LIMIT: usize = 64 << 10;
const CHUNK: usize = 2 << 20;
/// The first byte of a ticket. No image starts with it.
const TICKET: u8 = 0xff;

/// Where to fetch an image.
#[derive(Serialize, Deserialize)]
struct Ticket {
    host: HostId,
    id: u64,
    len: u64,
}

/// Images that other hosts may fetch, each with whether to forget it after its last chunk.
#[derive(Clone, Debug, Default)]
pub(super) struct HeldImages(Arc<Mutex<HashMap<u64, (Bytes, bool)>>>);

/// Keeps an image available until it is dropped.
struct Held(HeldImages, u64);

impl Calls {
    /// Copies a grain's memory between two turns, with the number of its last commit. It has every acknowledged write,
    /// also of a volatile grain. `None` if the grain does not exist.
    #[boxed]
    pub async fn snapshot(&self, grain: &GrainName) -> Result<Option<(Image, Seq)>, CallFailure> {
        let (value, seq) = self.memory_work(grain, MemoryWork::Snapshot).await?;
        let encoded = self.redeem(value.into()).await?;
        let invalid = |error| CallFailure::before(Code::Internal, format!("invalid snapshot of {grain}: {error}"));
        let image = (!encoded.is_empty()).then(|| Image::decode(&encoded).map_err(invalid));
        Ok(image.transpose()?.map(|image| (image, seq)))
    }

    /// Commits an encoded image of the current module as a grain's memory, and returns the commit's number.
    #[boxed]
    pub async fn replace(&self, grain: &GrainName, image: Vec<u8>, overwrites: bool) -> Result<Seq, CallFailure> {
        let (image, _held) = self.offer(image, false);
        let image = image.into();
        let (_, seq) = self
            .memory_work(grain, MemoryWork::Replace { image, overwrites })
            .await?;
        Ok(seq)
    }

    async fn memory_work(&self, grain: &GrainName, work: MemoryWork) -> Result<(Vec<u8>, Seq), CallFailure> {
        let was_here = self.catalog.find(grain.id()).is_some();
        let overwrites = matches!(work, MemoryWork::Replace { overwrites: true, .. });
        let work = Work::Memory(Arc::new(work));
        let envelope = self.envelope(RequestId([0; 16]), grain.clone(), work, None, TIMEOUT);
        let reply = match overwrites {
            true => self.serve_discarding(envelope).await,
            false => self.serve(envelope).await,
        };
        self.evict_unless(was_here, grain);
        Ok((reply.result?, reply.seq))
    }

    /// Serves a request for the memory of a grain that routing has placed on this host.
    pub(super) async fn memory_work_here(
        &self,
        cluster: &Handle,
        envelope: &Envelope,
        work: &MemoryWork,
        sender: Option<Sender>,
    ) -> Reply {
        let mut envelope = envelope.clone();
        if let MemoryWork::Replace { image, overwrites } = work.clone() {
            match self.redeem(image).await {
                Ok(image) => envelope.work = Work::Memory(Arc::new(MemoryWork::Replace { image, overwrites })),
                Err(failure) => return Reply::refused(failure),
            }
        }
        let was_here = self.catalog.find(envelope.grain.id()).is_some();
        let mut reply = self.serve_here(cluster, &envelope, sender).await;
        self.evict_unless(was_here, &envelope.grain);
        if let (Ok(value), Some(_)) = (&mut reply.result, sender) {
            let held;
            (*value, held) = self.offer(std::mem::take(value), true);
            if let Some(held) = held {
                self.parts().runtime.spawn(async move {
                    tokio::time::sleep(TIMEOUT).await;
                    drop(held);
                });
            }
        }
        reply
    }

    /// Returns what to send for an image: itself or a ticket.
    fn offer(&self, image: Vec<u8>, is_fetched_once: bool) -> (Vec<u8>, Option<Held>) {
        if image.len() <= INLINE_LIMIT || self.parts().cluster().is_none() {
            return (image, None);
        }
        let ticket = Ticket {
            host: self.parts().storage.host(),
            // Not a counter: a ticket from before a restart must not match another image.
            id: getrandom::u64().expect("the kernel's random numbers are there once the system has started"),
            len: image.len() as u64,
        };
        let images = self.held_images.clone();
        images.lock().insert(ticket.id, (image.into(), is_fetched_once));
        (
            [&[TICKET], &encode(&ticket)[..]].concat(),
            Some(Held(images, ticket.id)),
        )
    }

    /// The reverse of [`Calls::offer`].
    pub(super) async fn redeem(&self, sent: Bytes) -> Result<Bytes, CallFailure> {
        let (Some((&TICKET, ticket)), Some(cluster)) = (sent.split_first(), self.parts().cluster()) else {
            return Ok(sent);
        };
        let lost = || CallFailure::before(Code::NoQuorum, "a host failed while it was sending the state: retry");
        let Ticket { host, id, len } = decode(ticket).ok_or_else(lost)?;
        if host == self.parts().storage.host() {
            let held = self.held_images.lock().get(&id).cloned();
            return held.map(|(image, _)| image).ok_or_else(lost);
        }
        let _room = reserve_bytes(&self.parts().budget, len).await?;
        let mut image = Vec::with_capacity(len as usize);
        while image.len() < len as usize {
            let request = encode_request(Topic::Grains, &GrainRequest::<()>::ImageChunk(id, image.len() as u64));
            let chunk = cluster.call(host, request, CHUNK_TIMEOUT).await.ok();
            image.extend_from_slice(&chunk.filter(|chunk| !chunk.is_empty()).ok_or_else(lost)?);
        }
        Ok(image.into())
    }
}

impl HeldImages {
    /// The chunk that starts at `offset`; empty if the image is gone.
    pub(super) fn chunk(&self, id: u64, offset: u64) -> Bytes {
        let mut images = self.lock();
        let Some((image, is_fetched_once)) = images.get(&id).cloned() else {
            return Bytes::new();
        };
        let start = image.len().min(offset as usize);
        let end = image.len().min(start + CHUNK);
        if is_fetched_once && end == image.len() {
            images.remove(&id);
        }
        image.slice(start..end)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, (Bytes, bool)>> {
        self.0.lock().expect("no panic under this lock")
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}
