//! The two files of a host's part in its cluster: the commit log of its storage, and the journal.
//!
//! **Not here:** what goes into which, and what may be durable before what (`granary_protocol::cluster::persistence`).

use std::sync::Arc;

use granary_core::commit::Commit;
use granary_core::id::Lsn;
use granary_protocol::cluster::{ClusterRecord, persistence};
use granary_protocol::replication::messages::{Accepted, CommitHash};
use granary_storage::{Storage, StoredHead};

use super::journal::Journal;
use crate::wire;

/// The commit log and the journal, written in the order that the cluster's machine gives.
pub(crate) struct Files {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) journal: Journal,
}

impl persistence::Files for Files {
    fn append(&mut self, commit: &Commit) -> Lsn {
        self.storage.append(commit).lsn
    }

    fn append_encoded(&mut self, commit: &Commit, encoded: &[u8], hash: CommitHash) -> Lsn {
        self.storage.append_encoded(commit, encoded, hash).lsn
    }

    fn journal(&mut self, mark: u64, record: &ClusterRecord) {
        self.journal.append(mark, &wire::encode(record));
    }

    fn rewrite(&mut self, records: persistence::Snapshot) {
        self.journal
            .rewrite(records.map(|record| wire::encode(&record).to_vec()));
    }
}

/// Returns the accepted commit of a stored head.
pub(crate) fn accepted(stored: &StoredHead) -> Accepted {
    let head = &stored.head;
    Accepted {
        ballot: head.ballot,
        seq: head.seq,
        hash: head.hash,
        deleted: stored.deleted,
    }
}
