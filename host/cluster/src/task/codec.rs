//! The thread that encodes, decodes and verifies large frames.
//!
//! Copying and hashing a state of tens of megabytes would keep the network thread from probes and small calls. One
//! thread keeps large frames in order. Smaller ones overtake them, as they do on the network.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};

use bytes::Bytes;
use granary_base::threads;
use granary_core::id::HostId;
use granary_protocol::cluster::PeerMessage;
use tokio::sync::mpsc::UnboundedSender;

use super::frames;
use crate::commands::ClusterCommand;
use crate::transport::Transport;
use crate::transport::quic::Held;
use crate::wire;

/// Frames that may wait. Further ones are dropped, and their senders retry. The transport bounds the bytes of received
/// frames, and the others share their payloads with the proposers.
const QUEUE_LIMIT: usize = 512;

/// Work for the thread.
pub(super) enum Job {
    Send { to: HostId, message: PeerMessage },
    Receive { from: HostId, frame: Bytes, held: Held },
}

/// Handles large frames on a thread that ends when this is dropped.
pub(crate) struct Codec {
    jobs: SyncSender<Job>,
}

impl Codec {
    pub(crate) fn start(
        transport: &Arc<dyn Transport>,
        commands: UnboundedSender<ClusterCommand>,
    ) -> io::Result<Codec> {
        let (jobs, queue) = sync_channel(QUEUE_LIMIT);
        // A stopped host must release its port without waiting for this thread.
        let transport = Arc::downgrade(transport);
        threads::start("cluster-codec", move || {
            for job in queue {
                match job {
                    Job::Send { to, message } => {
                        let frame = wire::frame(&[message]);
                        let Some(transport) = transport.upgrade() else { return };
                        transport.send_bulk(to, frame);
                    }
                    Job::Receive { from, frame, held } => {
                        // The cluster task may have stopped.
                        let _ = commands.send(frames::decode(from, &frame, held));
                    }
                }
            }
        })?;
        Ok(Codec { jobs })
    }

    /// Queues a job. Returns false if it was dropped.
    pub(super) fn submit(&self, job: Job) -> bool {
        self.jobs.try_send(job).is_ok()
    }
}
