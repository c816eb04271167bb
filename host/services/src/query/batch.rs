//! Reads grains of one batch on this host, for a query that came in here or on another host.
//!
//! Calls go first. Reads have threads of their own, of low priority, and [`Pace`] says when they rest: a
//! CPU that's shared by many is slower also for those that go first.

use std::sync::{Arc, MutexGuard};
use std::time::{Duration, Instant};

use granary_api::queries::QueryFailure;
use granary_cluster::{Handler, RpcResult, rpc};
use granary_core::api::CallFailure;
use granary_core::id::{GrainKey, GrainName, GrainType, HostId, RequestId};
use granary_grain::deployed::Target;
use granary_protocol::query::plan::Way;
use granary_protocol::query::{BATCH_TIME, Pace, Tally};
use granary_runtime::activation::CopyRead;
use granary_runtime::modules::Deployment;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::QueryService;
use super::combine::Combiner;
use super::findings::Findings;
use super::folder::Folder;
use super::reduction::{Partial, Reduction};

/// Bytes of values after which a batch ends early: a response is held as a whole, here and on the host that asked.
const LIST_BYTES: usize = 1 << 20;
/// Failures that a response tells of; the others are counted.
const FAILURES: usize = 5;

/// Grains to read, and how.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Batch {
    pub(super) id: [u8; 16],
    pub(super) kind: GrainType,
    pub(super) method: String,
    /// The revision of the method's parameters.
    pub(super) revision: u32,
    pub(super) args: Vec<u8>,
    pub(super) reduction: Reduction,
    /// After this time the batch ends early.
    pub(super) millis: u64,
    pub(super) keys: Vec<GrainKey>,
}

/// Asks a host to read a batch, each grain in its way.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadPlanned(pub(super) Batch, pub(super) Vec<Way>);
rpc!(ReadPlanned => PlannedResult, Services(20, 21));

/// What has become of a batch.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BatchResult {
    answered: u64,
    failed: u64,
    gone: u64,
    pub(super) partial: Partial,
    pub(super) failures: Vec<QueryFailure>,
}

/// What has become of a batch whose grains each had a [`Way`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PlannedResult {
    pub(super) result: BatchResult,
    pub(super) findings: Findings,
    /// The places of the grains that have to be called.
    deferred: Vec<usize>,
}

impl PlannedResult {
    pub(super) fn new(reduction: &Reduction) -> PlannedResult {
        let result = BatchResult {
            answered: 0,
            failed: 0,
            gone: 0,
            partial: Partial::new(&reduction.fold),
            failures: Vec::new(),
        };
        PlannedResult {
            result,
            findings: Findings::new(reduction),
            deferred: Vec::new(),
        }
    }

    pub(super) fn tally(&self) -> Tally {
        Tally {
            answered: self.result.answered,
            failed: self.result.failed,
            deferred: self.deferred.clone(),
        }
    }

    pub(super) fn add_value(&mut self, folder: &Folder<'_>, key: &GrainKey, json: &str) {
        self.result.answered += 1;
        folder.add(&mut self.result.partial, &mut self.findings, key, json);
    }

    /// Adds the outcome of a grain's read; `Ok(None)` when the grain does not exist.
    pub(super) fn add(&mut self, folder: &Folder<'_>, key: &GrainKey, outcome: Result<Option<Vec<u8>>, CallFailure>) {
        let result = &mut self.result;
        match outcome {
            Ok(None) => result.gone += 1,
            // A turn fails unless its value is JSON.
            Ok(Some(value)) => self.add_value(folder, key, &String::from_utf8_lossy(&value)),
            Err(failure) => {
                result.failed += 1;
                if result.failures.len() < FAILURES {
                    result.failures.push(QueryFailure {
                        key: key.as_str().to_owned(),
                        code: failure.code.as_str().to_owned(),
                        detail: failure.detail,
                    });
                }
            }
        }
    }
}

/// The JSON Schema of a method's results.
pub(super) fn result_schema<'a>(deployment: &'a Deployment, method: &str) -> &'a Value {
    let method = deployment.contract.method(method);
    method.map_or(&Value::Null, |(_, method)| &method.result)
}

impl QueryService {
    fn pace(&self) -> MutexGuard<'_, Pace> {
        self.pace.lock().expect("no panic under this lock")
    }

    /// Reads the grains of a batch from its beginning, as many as fit into its time. `None` when this host doesn't know
    /// the type.
    async fn read_batch(self: Arc<Self>, ReadPlanned(batch, ways): ReadPlanned) -> Option<PlannedResult> {
        let (kind, grains) = (batch.kind.clone(), batch.names());
        let revisions = self.modules.find(&kind).await.ok()?;
        let (current, mut planned) = (revisions.current(), PlannedResult::new(&batch.reduction));
        if current.revision.0 != batch.revision {
            // During a deploy only a call can tell which code answers.
            planned.deferred.extend(0..grains.len());
            return Some(planned);
        }
        let folder = Folder::new(&batch.reduction, result_schema(&current, &batch.method));
        let time = Duration::from_millis(batch.millis);
        let residents = grains.iter().zip(&ways).filter(|(_, way)| **way == Way::Resident);
        let residents: Vec<_> = residents.map(|(grain, _)| grain.id()).collect();
        let confirmed = self.host.calls.confirm_activations(residents.into_iter(), time).await;
        let began = Instant::now();
        for (at, (grain, way)) in grains.iter().zip(&ways).enumerate() {
            let turn = Instant::now();
            let read = CopyRead {
                id: RequestId(batch.id),
                grain,
                is_new: false,
                target: Target::read(&batch.method, current.revision),
                args: batch.args.clone(),
                // The method must not notice the batch's short time. If it needs longer, the batch goes on without it.
                timeout: time * (100 / BATCH_TIME) as u32,
                restores: self.copies.query_restores(),
            };
            let reading = async {
                match way {
                    Way::Resident => Some(
                        self.host
                            .calls
                            .read_in_place(&read, *confirmed.get(&grain.id())?)
                            .await?
                            .result,
                    ),
                    Way::Stored(hash) => self.copies.read_commit(&revisions, read, *hash).await,
                }
            };
            match tokio::time::timeout(time, reading).await {
                Ok(Some(result)) if !result.as_ref().is_err_and(|failure| failure.code.is_retryable()) => {
                    planned.add(&folder, &grain.key, result.map(Some));
                }
                _ => planned.deferred.push(at),
            }
            if began.elapsed() >= time || planned.result.partial.list_bytes() >= LIST_BYTES {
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
            revision: current.revision,
            fold: &batch.reduction.fold,
            time: time.saturating_sub(began.elapsed()),
        };
        // Otherwise the values go as they are, and the host that asked hears why they can't be combined.
        let _ = self.combine(&by, &mut planned.result.partial).await;
        Some(planned)
    }
}

impl Batch {
    fn names(&self) -> Vec<GrainName> {
        let name = |key: &GrainKey| GrainName::new(self.kind.clone(), key.clone());
        self.keys.iter().map(name).collect()
    }
}

impl Handler<ReadPlanned> for QueryService {
    async fn handle(self: &Arc<Self>, _: HostId, request: ReadPlanned) -> RpcResult<ReadPlanned> {
        self.in_background(|service| service.read_batch(request)).await
    }
}
