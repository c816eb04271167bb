//! Reads grains of one batch on this host, for a query that came in here or on another host.
//!
//! Calls go first. Reads have threads of their own, of low priority, and core's [`Pace`] says when they rest: a
//! processor that's shared by many is slower also for those that go first.

use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType, RequestId, Revision};
use granary_core::query::{Pace, Tally};
use serde::{Deserialize, Serialize};

use super::combine::Combiner;
use super::reduction::{Partial, Reduction};
use crate::activation::CopyRead;
use crate::modules::Target;
use crate::operations::Operations;

/// Bytes of values after which a batch ends early: an answer is held as a whole, here and on the host that asked.
const LIST_BYTES: usize = 1 << 20;
/// Failures that an answer tells of; the others are counted.
const FAILURES: usize = 5;

/// Grains to read, and how.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::operations) struct Batch {
    pub(super) id: [u8; 16],
    pub(super) kind: String,
    pub(super) method: String,
    /// The revision of the method's parameters.
    pub(super) revision: u32,
    pub(super) args: Vec<u8>,
    pub(super) reduction: Reduction,
    /// After this time the batch ends early.
    pub(super) millis: u64,
    pub(super) keys: Vec<String>,
}

/// What has become of a batch.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::operations) struct BatchResult {
    answered: u64,
    failed: u64,
    gone: u64,
    pub(super) partial: Partial,
    pub(super) failures: Vec<GrainFailure>,
}

/// A grain that could not answer a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrainFailure {
    /// The grain's key.
    pub key: String,
    /// The failure's code.
    pub code: String,
    /// What went wrong.
    pub detail: String,
}

impl BatchResult {
    pub(super) fn tally(&self) -> Tally {
        Tally {
            answered: self.answered,
            failed: self.failed,
            gone: self.gone,
        }
    }

    fn fail(&mut self, key: &GrainKey, failure: &CallFailure) {
        self.failed += 1;
        if self.failures.len() < FAILURES {
            self.failures.push(GrainFailure {
                key: key.as_str().to_owned(),
                code: failure.code.as_str().to_owned(),
                detail: failure.detail.clone(),
            });
        }
    }
}

impl Operations {
    fn pace(&self) -> MutexGuard<'_, Pace> {
        self.query_pace.lock().expect("no panic under this lock")
    }

    /// Reads the grains of a batch from its beginning, as many as fit into its time. `None` when another host has sent
    /// names that there can't be, or this host doesn't know the type.
    pub(in crate::operations) async fn read_batch(&self, batch: &Batch) -> Option<BatchResult> {
        let kind = GrainType::new(&batch.kind).ok()?;
        let revisions = self.parts().modules.find(&kind).await.ok()?;
        let began = Instant::now();
        let time = Duration::from_millis(batch.millis);
        let mut result = BatchResult {
            answered: 0,
            failed: 0,
            gone: 0,
            partial: Partial::new(&batch.reduction.fold),
            failures: Vec::new(),
        };
        for key in &batch.keys {
            let turn = Instant::now();
            let key = GrainKey::new(key).ok()?;
            let grain = GrainName::new(kind.clone(), key);
            let read = CopyRead {
                id: RequestId(batch.id),
                grain: &grain,
                is_new: false,
                target: Target::read(&batch.method, Revision(batch.revision)),
                args: batch.args.clone(),
                timeout: time,
                restores: &self.parts().query_restores,
            };
            match self.calls().read_here(&revisions, read).await.map(|reply| reply.result) {
                None => result.gone += 1,
                Some(Err(failure)) => result.fail(&grain.key, &failure),
                Some(Ok(value)) => match std::str::from_utf8(&value) {
                    Ok(json) => {
                        result.answered += 1;
                        let json = if json.is_empty() { "null" } else { json };
                        result.partial.add(&batch.reduction, &grain.key, json);
                    }
                    Err(_) => {
                        let failure = CallFailure::before(Code::Internal, "the grain's reply is not valid UTF-8");
                        result.fail(&grain.key, &failure);
                    }
                },
            }
            if began.elapsed() >= time || result.partial.list_bytes() >= LIST_BYTES {
                break;
            }
            let rest = Duration::from_nanos(self.pace().rest_after(turn.elapsed().as_nanos() as u64));
            if !rest.is_zero() {
                tokio::time::sleep(rest.min(time.saturating_sub(began.elapsed()))).await;
            }
        }
        let by = Combiner {
            id: batch.id,
            kind: &kind,
            revision: Revision(batch.revision),
            fold: &batch.reduction.fold,
            time: time.saturating_sub(began.elapsed()),
        };
        // Otherwise the values go as they are, and the host that asked hears why they can't be combined.
        let _ = self.combine(&by, &mut result.partial).await;
        Some(result)
    }
}
