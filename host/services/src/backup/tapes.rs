//! A host's side of a recovery point: it opens, marks and reads its tape, and restates grains on it.

use std::sync::Mutex;
use std::time::Duration;

use granary_cluster::{Frozen, Topic, decode, encode_request};
use granary_core::commit::Commit;
use granary_core::id::{GrainKey, GrainName, GrainType, HostId};
use granary_protocol::archive::Mark;
use granary_protocol::replication::body::Body;
use granary_storage::{Storage, StorageError};
use serde::{Deserialize, Serialize};

use super::ArchiveStatus;
use crate::Operations;

/// The reader of the continuous archive. Each backup has a random one.
pub(super) const ARCHIVE_READER: u64 = 0;
/// How long a host stays stopped if it is not released, because the host that stopped it has died.
pub(super) const FREEZE_LIMIT: Duration = Duration::from_secs(1);
/// How long a tape is kept for a backup that does not return.
const BACKUP_LEASE: Duration = Duration::from_secs(300);
/// Keys in one page of a base.
pub(super) const PAGE: usize = 2048;
/// Bytes of a tape in one response, and of the states after which a page of a base is cut short.
pub(super) const PAGE_BYTES: usize = 2 << 20;

/// A request to a host. Sent only at format level 2.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum TapeRequest {
    Status,
    /// Keep the tape from this mark on.
    Open {
        reader: u64,
        mark: Option<Mark>,
    },
    Close {
        reader: u64,
    },
    /// The next keys of a type, including those of deleted grains.
    Keys {
        kind: String,
        after: Option<String>,
    },
    /// Put these grains' states on the tape: all of them, or else about one page.
    Restate {
        grains: Vec<(String, String)>,
        all: bool,
    },
    Freeze {
        token: u64,
    },
    Release {
        token: u64,
    },
    Read {
        reader: u64,
        from: Mark,
    },
}

/// `config` is the number of the host's configuration afterwards; `None` on a standalone host.
#[derive(Serialize, Deserialize)]
pub(super) enum TapeResponse {
    Status(Option<ArchiveStatus>),
    Opened(Mark),
    Closed,
    Keys {
        keys: Vec<String>,
        more: bool,
    },
    /// `from` is the tape's end before the first state.
    Restated {
        count: usize,
        bytes: usize,
        from: Mark,
        config: Option<u64>,
    },
    Stopped {
        mark: Mark,
        config: Option<u64>,
    },
    Released {
        has_waited: bool,
    },
    /// Durable bytes, and the tape's end.
    Bytes(Body, u64),
    Failed(String),
}

/// The freeze in progress, or the last one that was released, which must not start late.
#[derive(Debug, Default)]
pub(super) struct Freezer(Mutex<(u64, Option<Frozen>)>);

impl Operations {
    /// Answers another host; `None` if the request cannot be decoded.
    pub async fn handle_tape_rpc(&self, request: &[u8]) -> Option<bytes::Bytes> {
        Some(granary_cluster::encode(&self.answer_tape(decode(request)?).await))
    }

    /// Asks a host, which may be this one.
    pub(super) async fn ask_tape(&self, host: HostId, request: TapeRequest, timeout: Duration) -> TapeResponse {
        let Some(cluster) = self.cluster().filter(|_| host != self.parts().storage.host()) else {
            return self.answer_tape(request).await;
        };
        // Not retried: a second freeze would wait for the first one.
        let response = cluster.call(host, encode_request(Topic::Tapes, &request), timeout);
        let response = tokio::time::timeout(timeout, response).await;
        let response = response.ok().and_then(|response| decode(&response.ok()?));
        response.unwrap_or_else(|| TapeResponse::Failed("no response".to_owned()))
    }

    async fn answer_tape(&self, request: TapeRequest) -> TapeResponse {
        let tape = self.parts().storage.tape();
        let answered = match request {
            TapeRequest::Status => Ok(TapeResponse::Status(self.archive_status())),
            TapeRequest::Open { reader, mark } => {
                let holds = (reader != ARCHIVE_READER).then_some(BACKUP_LEASE);
                Ok(TapeResponse::Opened(tape.open(reader, mark, self.tape_limit(), holds)))
            }
            TapeRequest::Close { reader } => {
                tape.close(reader);
                Ok(TapeResponse::Closed)
            }
            TapeRequest::Keys { kind, after } => self.stored_keys(&kind, after.as_deref()).await,
            TapeRequest::Restate { grains, all } => self.restate(&grains, all).await,
            TapeRequest::Freeze { token } => self.freeze(token).await,
            TapeRequest::Release { token } => {
                let has_waited = match self.replace_freeze(token, None) {
                    (held, Some(frozen)) => frozen.release().await && held == token,
                    (_, None) => self.cluster().is_none(),
                };
                Ok(TapeResponse::Released { has_waited })
            }
            TapeRequest::Read { reader, from } => {
                let read = move |storage: &dyn Storage| {
                    let bytes = storage.tape().read(reader, from, PAGE_BYTES)?;
                    let end = storage.tape().end().offset;
                    // A commit that a crash could take back is no vote.
                    storage.settle().then(|| TapeResponse::Bytes(bytes.into(), end))
                };
                let overflowed = || "its buffer has overflowed".to_owned();
                self.parts().read(read).await.ok_or_else(overflowed)
            }
        };
        answered.unwrap_or_else(TapeResponse::Failed)
    }

    async fn freeze(&self, token: u64) -> Result<TapeResponse, String> {
        let frozen = match self.cluster() {
            Some(cluster) => Some(cluster.freeze(FREEZE_LIMIT).await.ok_or("it is shutting down")?),
            None => None,
        };
        let mark = self.parts().storage.tape().end();
        if self.replace_freeze(token, frozen).0 == token {
            self.replace_freeze(token, None);
            return Err("it was released before it stopped".to_owned());
        }
        let config = self.config_number();
        Ok(TapeResponse::Stopped { mark, config })
    }

    fn replace_freeze(&self, token: u64, frozen: Option<Frozen>) -> (u64, Option<Frozen>) {
        let mut held = self.archiving.freezer.0.lock().expect("no panic under this lock");
        std::mem::replace(&mut *held, (token, frozen))
    }

    pub(super) fn config_number(&self) -> Option<u64> {
        Some(self.cluster()?.config().map_or(0, |config| config.n.0))
    }

    async fn stored_keys(&self, kind: &str, after: Option<&str>) -> Result<TapeResponse, String> {
        let kind = GrainType::new(kind).map_err(|error| error.to_string())?;
        let after = after
            .map(GrainKey::new)
            .transpose()
            .map_err(|error| error.to_string())?;
        let list = move |storage: &dyn Storage| storage.list_stored(&kind, after.as_ref(), PAGE);
        let listing = self.parts().read(list).await.map_err(|error| error.to_string())?;
        Ok(TapeResponse::Keys {
            keys: listing.keys.iter().map(ToString::to_string).collect(),
            more: listing.more,
        })
    }

    async fn restate(&self, grains: &[(String, String)], all: bool) -> Result<TapeResponse, String> {
        let grains: Option<Vec<_>> = grains.iter().map(|(kind, key)| grain_name(kind, key)).collect();
        let grains = grains.ok_or("invalid grain name")?;
        let accepted = match self.cluster() {
            Some(cluster) => cluster.accepted(grains.iter().map(GrainName::id).collect()).await,
            None => Some(vec![None; grains.len()]),
        };
        let accepted = accepted.ok_or("it is shutting down")?;
        let from = self.parts().storage.tape().end();
        let restate = move |storage: &dyn Storage| {
            let (mut count, mut bytes) = (0, 0);
            for (grain, accepted) in grains.into_iter().zip(accepted) {
                let image = match storage.load(&grain)? {
                    Some(mut stored) => {
                        // Accepting the same state under a higher ballot changes only the journal.
                        let again = accepted.filter(|accepted| accepted.hash == stored.head.hash);
                        stored.head.ballot = again.map_or(stored.head.ballot, |it| it.ballot.max(stored.head.ballot));
                        stored.to_commit(&grain)
                    }
                    None => Commit::absence(grain),
                };
                (count, bytes) = (count + 1, bytes + storage.tape().restate(&image));
                if bytes >= PAGE_BYTES && !all {
                    break;
                }
            }
            Ok::<_, StorageError>((count, bytes))
        };
        let (count, bytes) = self.parts().read(restate).await.map_err(|error| error.to_string())?;
        Ok(TapeResponse::Restated {
            count,
            bytes,
            from,
            config: self.config_number(),
        })
    }
}

pub(super) fn grain_name(kind: &str, key: &str) -> Option<GrainName> {
    Some(GrainName::new(GrainType::new(kind).ok()?, GrainKey::new(key).ok()?))
}

#[cfg(test)]
mod tests {
    use granary_wire_schema::WireSchema;

    use super::*;

    #[test]
    fn forms_of_tape_messages_are_those_that_other_hosts_know() {
        let schema = WireSchema::default().with::<TapeRequest>().with::<TapeResponse>();
        schema.check("tapes");
    }
}
