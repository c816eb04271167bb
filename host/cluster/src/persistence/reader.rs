//! The thread that reads grains' whole states for other hosts, so that the cluster task never waits for a disk.
//!
//! The thread reads a bounded number of bytes ahead of the cluster task, however many states are asked for. Waiting for
//! the task after each state would cost two context switches, which take milliseconds on a busy machine.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel, sync_channel};

use granary_base::threads;
use granary_core::id::GrainName;
use granary_protocol::replication::messages::GrainState;
use granary_storage::Storage;
use tokio::sync::mpsc::UnboundedSender;

use super::copies::state_of;
use crate::commands::ClusterCommand;

/// The thread waits while states of this many bytes have not been taken.
const AHEAD_BYTES: usize = 4 << 20;
/// The least that a state counts for, which bounds their number.
const MIN_STATE_BYTES: usize = 4 << 10;

/// Reads grains' whole states for other hosts on a thread of its own, which ends when the reader is dropped.
pub(crate) struct Reader {
    wanted: Sender<GrainName>,
}

impl Reader {
    /// Starts the thread, which sends each state that it has read as [`ClusterCommand::Loaded`].
    pub(crate) fn start(storage: Arc<dyn Storage>, told: UnboundedSender<ClusterCommand>) -> io::Result<Reader> {
        let (wanted, names) = channel::<GrainName>();
        threads::start("cluster-reads", move || {
            let (mut ahead, mut ahead_bytes) = (VecDeque::new(), 0);
            for name in names {
                let (taken, is_taken) = sync_channel(0);
                let (grain, state) = (name.id(), read(&*storage, &name));
                let bytes = state.as_ref().map_or(0, |state| state.body.len()).max(MIN_STATE_BYTES);
                if told.send(ClusterCommand::Loaded { grain, state, taken }).is_err() {
                    return;
                }
                ahead.push_back((is_taken, bytes));
                ahead_bytes += bytes;
                while ahead_bytes >= AHEAD_BYTES
                    && let Some((is_taken, bytes)) = ahead.pop_front()
                {
                    // `taken` is dropped when the state is taken.
                    let _ = is_taken.recv();
                    ahead_bytes -= bytes;
                }
            }
        })?;
        Ok(Reader { wanted })
    }

    /// Orders a grain's state to be read.
    pub(crate) fn read(&self, name: GrainName) {
        // The thread ends only after the reader.
        let _ = self.wanted.send(name);
    }
}

fn read(storage: &dyn Storage, name: &GrainName) -> Option<GrainState> {
    match storage.load(name) {
        Ok(stored) => {
            // The receiver skips the rows of the commits before this state. Lookups allow for that only if two
            // replicas have the state. A grain whose row was removed shows no trace of it but its effects.
            if let Some(stored) = stored.as_ref().filter(|it| it.system.effects.is_some()) {
                storage.wait_for(stored.lsn);
            }
            stored.map(|stored| state_of(name, &stored))
        }
        Err(error) => {
            tracing::error!(grain = %name, %error, "cannot read a grain's replica");
            None
        }
    }
}
