//! The thread that reads grains' whole states for other hosts, so that the cluster task never waits for a disk.
//!
//! The next state is read when the cluster task has taken the last. However many are asked for, only one is in
//! memory.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel, sync_channel};

use granary_base::threads;
use granary_core::id::GrainName;
use granary_core::replication::messages::GrainState;
use granary_storage::Storage;
use tokio::sync::mpsc::UnboundedSender;

use super::copies::state_of;
use crate::commands::ClusterCommand;

/// Reads grains' whole states for other hosts on a thread of its own, which ends when the reader is dropped.
pub(crate) struct Reader {
    wanted: Sender<GrainName>,
}

impl Reader {
    /// Starts the thread, which sends each state that it has read as [`ClusterCommand::Loaded`].
    pub(crate) fn start(storage: Arc<dyn Storage>, told: UnboundedSender<ClusterCommand>) -> io::Result<Reader> {
        let (wanted, names) = channel::<GrainName>();
        threads::start("cluster-reads", move || {
            for name in names {
                let (taken, is_taken) = sync_channel(0);
                let (grain, state) = (name.id(), read(&*storage, &name));
                if told.send(ClusterCommand::Loaded { grain, state, taken }).is_err() {
                    return;
                }
                // `taken` is dropped when the state is taken.
                let _ = is_taken.recv();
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
        Ok(stored) => stored.map(|stored| state_of(name, &stored)),
        Err(error) => {
            tracing::error!(grain = %name, %error, "cannot read a grain's replica");
            None
        }
    }
}
