//! Queries: one read of all grains of a type, on all hosts, folded into a result that says how complete it is.
//!
//! [`granary_protocol::query`] decides who lists and who reads; this file carries that out. A query goes on
//! only while somebody waits for its next part, and ends when it's dropped.
//!
//! **Not here:** how one grain is read (`batch`, `call`), and what becomes of its value (`folder`).

mod batch;
mod call;
mod combine;
mod condition;
mod decimal;
mod findings;
mod folder;
mod histogram;
mod meaning;
mod number;
mod page;
mod path;
mod reduction;
mod rows;
mod shape;
mod text;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use granary_api::queries::{QueryFailure, Warning};
use granary_base::boxed;
use granary_cluster::{Router, RpcError};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType, HostId, RequestId};
use granary_core::time::Time;
use granary_grain::deployed::Target;
use granary_protocol::query::plan::Way;
use granary_protocol::query::{self, BATCH_TIME, BatchId, Called, Completeness, Cut, Input, Output, Pace, Question};
use granary_runtime::activation::{Copies, GrainStore};
use granary_runtime::modules::{Deployment, Modules};
use tokio::task::JoinSet;

use self::batch::Batch;
pub(crate) use self::batch::ReadPlanned;
use self::batch::{PlannedResult, result_schema};
use self::combine::Combiner;
pub use self::condition::{Condition, fuzz_condition};
use self::findings::Findings;
use self::folder::Folder;
use self::page::KeyRange;
pub(crate) use self::page::ListHeads;
pub use self::path::Path;
use self::reduction::Partial;
#[cfg(test)]
pub(crate) use self::reduction::with_enums;
pub use self::reduction::{Fold, Reduction, Row};
use self::rows::RowScan;
use crate::inspect::InspectService;
use crate::local_host::LocalHost;
use crate::rows::RowService;

/// Failures that a result tells of; the others are counted.
const FAILURES: usize = 5;
/// Bytes of hosts' values from which on a method makes one of them before the query's end.
const COMBINED_BYTES: usize = 1 << 20;
/// How long that method may take.
const COMBINING_TIME: Duration = Duration::from_secs(1);
/// The part of a query's time, in per cent, by which its calls end earlier, so that the result can name their grains.
const CALL_MARGIN: u64 = 2;

/// A query as its caller meant it.
#[derive(Clone, Debug)]
pub struct QueryOrder {
    /// Names the request in logs.
    pub id: RequestId,
    /// The grains' type.
    pub kind: GrainType,
    /// Only grains whose keys start with this are asked.
    pub prefix: String,
    /// A `#[read]` method.
    pub method: String,
    /// A JSON array of arguments by position.
    pub args: Vec<u8>,
    /// How long the caller waits.
    pub timeout: Duration,
    /// The most lines that the result has.
    pub limit: Option<usize>,
    /// What is made of the values.
    pub reduction: Reduction,
}

/// A part of a query's result.
#[derive(Clone, Debug)]
pub enum QueryResult {
    /// Some lines; more parts follow.
    Rows(Vec<Row>),
    /// The end: how complete the result is, some of the grains that could not answer, and likely mistakes.
    End(Completeness, Vec<QueryFailure>, Vec<Warning>),
}

/// A query that goes on.
#[derive(Debug)]
pub struct Query {
    service: Arc<QueryService>,
    order: QueryOrder,
    target: Target,
    /// The revision that was current when the query began, for its schemas.
    deployment: Arc<Deployment>,
    machine: query::Query,
    /// Set while a query of the row method goes on. It does without the machine.
    scan: Option<Box<RowScan>>,
    /// The requests in flight.
    requests: JoinSet<Response>,
    /// The response that has just come, until the machine has said whether its values count.
    arrived: Option<PlannedResult>,
    partial: Partial,
    findings: Findings,
    /// How many more lines the result may have.
    left: usize,
    /// Whether lines beyond the limit were left out.
    is_truncated: bool,
    failures: Vec<QueryFailure>,
    /// Parts that are ready.
    ready: VecDeque<QueryResult>,
    machine_runs: bool,
    has_begun: bool,
    /// How complete the result is, once no more comes.
    ended: Option<Completeness>,
}

/// A host's response.
enum Response {
    Input(Input),
    Read(BatchId, Box<PlannedResult>),
    Called(GrainKey, Result<Option<Vec<u8>>, CallFailure>),
}

#[derive(Debug)]
pub struct QueryService {
    host: Arc<LocalHost>,
    store: GrainStore,
    modules: Modules,
    copies: Copies,
    inspect: Arc<InspectService>,
    rows: Arc<RowService>,
    /// For all queries' reads on this host.
    pace: Mutex<Pace>,
}

impl QueryService {
    pub(crate) fn new(
        host: &Arc<LocalHost>,
        store: &GrainStore,
        modules: &Modules,
        copies: &Copies,
        inspect: &Arc<InspectService>,
        rows: &Arc<RowService>,
    ) -> Arc<QueryService> {
        Arc::new(QueryService {
            host: host.clone(),
            store: store.clone(),
            modules: modules.clone(),
            copies: copies.clone(),
            inspect: inspect.clone(),
            rows: rows.clone(),
            pace: Mutex::default(),
        })
    }

    pub(crate) fn register(self: &Arc<Self>, router: &mut Router) {
        router.add::<ListHeads>(self);
        router.add::<ReadPlanned>(self);
    }

    /// Begins a query. The first part is asked for by [`Query::next`].
    #[boxed]
    pub async fn query(self: &Arc<Self>, order: QueryOrder) -> Result<Query, CallFailure> {
        let revisions = self.modules.find(&order.kind).await?;
        let target = revisions.method(&order.method)?;
        if !target.read {
            let detail = format!(
                "`{}` is a write method: a query can only call read methods",
                order.method
            );
            return Err(CallFailure::before(Code::BadArguments, detail));
        }
        order.reduction.check()?;
        // Otherwise the result would report hosts as missing that are not.
        self.host.check_available()?;
        combine::check(&revisions, &order.reduction.fold)?;
        let question = Question {
            kind: order.kind.clone(),
            nanos: order.timeout.as_nanos() as u64,
        };
        // A member without a configuration is not alone: its own grains are not all.
        let joining = || CallFailure::before(Code::NoQuorum, "this host has not joined its cluster yet: retry later");
        let config = self.host.cluster().map(|cluster| cluster.config().ok_or_else(joining));
        let config = config.transpose()?;
        let (now, me) = (self.host.now(), self.host.id);
        let deployment = revisions.current();
        let row_method = deployment.contract.row.as_ref().map(|row| row.method.as_str());
        let is_of_rows = row_method == Some(deployment.contract.current_name(&order.method));
        Ok(Query {
            service: self.clone(),
            target,
            deployment,
            scan: is_of_rows.then(|| Box::new(RowScan::begin(&self.rows, &order, now))),
            machine: query::Query::new(now, me, config, question),
            requests: JoinSet::new(),
            arrived: None,
            partial: Partial::new(&order.reduction.fold),
            findings: Findings::new(&order.reduction),
            left: order.limit.unwrap_or(usize::MAX),
            is_truncated: false,
            failures: Vec::new(),
            ready: VecDeque::new(),
            machine_runs: !is_of_rows,
            has_begun: is_of_rows,
            ended: None,
            order,
        })
    }

    /// Handles a request behind all other work. `work` returns `None` if this host does not know the type, or cannot read
    /// its grains.
    async fn in_background<T: Send + 'static, F: Future<Output = Option<T>> + Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(Arc<Self>) -> F,
    ) -> Result<T, RpcError> {
        let done = self.host.background.run(work(self.clone())).await;
        done.flatten().ok_or(RpcError::Unsupported)
    }
}

impl Query {
    /// Returns the next part of the result; `None` after the end. Fails when the result has become too large.
    #[boxed]
    pub async fn next(&mut self) -> Result<Option<QueryResult>, CallFailure> {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.step(Input::Wake)?;
        }
        while let Some(scan) = self.scan.take_if(|_| self.ready.is_empty()) {
            self.scan = self.read_rows(scan).await?;
            if self.partial.list_bytes() >= COMBINED_BYTES {
                self.combine().await?;
            }
        }
        while self.machine_runs && self.ready.is_empty() && !self.machine.is_over() {
            let input = match self.next_response().await {
                Response::Input(input) => input,
                Response::Read(batch, result) => {
                    let tally = result.tally();
                    self.arrived = Some(*result);
                    Input::Read(batch, tally)
                }
                Response::Called(key, outcome) => Input::Called(self.take_call(&key, outcome)?),
            };
            self.step(input)?;
            self.arrived = None;
            if self.partial.list_bytes() >= COMBINED_BYTES {
                self.combine().await?;
            }
        }
        if let Some(completeness) = self.ended.take() {
            self.combine().await?;
            self.end(completeness);
        }
        Ok(self.ready.pop_front())
    }

    /// Makes one value of those that have come, if a method is to do that.
    async fn combine(&mut self) -> Result<(), CallFailure> {
        let by = Combiner {
            id: self.order.id.0,
            kind: &self.order.kind,
            revision: self.target.revision,
            fold: &self.order.reduction.fold,
            time: COMBINING_TIME,
        };
        self.service.combine(&by, &mut self.partial).await
    }

    fn folder(&self) -> Folder<'_> {
        Folder::new(
            &self.order.reduction,
            result_schema(&self.deployment, &self.order.method),
        )
    }

    fn end(&mut self, mut completeness: Completeness) {
        let rows = std::mem::replace(&mut self.partial, Partial::new(&Fold::List));
        self.send(self.folder().finish(rows));
        if self.is_truncated {
            completeness.cut.get_or_insert(Cut::Limit);
        }
        let failures = std::mem::take(&mut self.failures);
        let warnings = self.findings.warnings(&self.order.reduction);
        self.ready.push_back(QueryResult::End(completeness, failures, warnings));
    }

    /// Makes lines ready, as far as the limit allows.
    fn send(&mut self, mut rows: Vec<Row>) {
        self.is_truncated |= rows.len() > self.left;
        rows.truncate(self.left);
        self.left -= rows.len();
        if !rows.is_empty() {
            self.ready.push_back(QueryResult::Rows(rows));
        }
    }

    /// Waits for a response, as long as the machine wants to.
    async fn next_response(&mut self) -> Response {
        let now = self.service.host.now();
        let due = Duration::from_nanos(self.machine.deadline().nanos_since(now));
        let response = async {
            match self.requests.join_next().await {
                Some(Ok(response)) => response,
                // A response that was lost leaves its request open.
                Some(Err(_)) => Response::Input(Input::Wake),
                None => std::future::pending().await,
            }
        };
        let response = tokio::time::timeout(due, response).await;
        response.unwrap_or(Response::Input(Input::Wake))
    }

    fn step(&mut self, input: Input) -> Result<(), CallFailure> {
        let mut out = Vec::new();
        let now = self.service.host.now();
        self.machine.handle(now, input, &mut out);
        for output in out {
            match output {
                Output::List(host, after) => self.list(host, after),
                Output::Read(batch, host, keys) => self.read(batch, host, &keys),
                Output::Call(key) => self.call(key),
                Output::Take(_) => {
                    if let Some(result) = self.arrived.take() {
                        self.take(result)?;
                    }
                }
                Output::Done(completeness) => {
                    self.ended = Some(completeness);
                    self.requests = JoinSet::new();
                }
            }
        }
        if self.left == 0 && !self.machine.is_over() {
            return self.step(Input::Enough);
        }
        Ok(())
    }

    /// Folds the values that have just come into the result. Those of a list leave at once.
    fn take(&mut self, planned: PlannedResult) -> Result<(), CallFailure> {
        let room = FAILURES.saturating_sub(self.failures.len());
        self.failures.extend(planned.result.failures.into_iter().take(room));
        self.findings.merge(&planned.findings);
        self.partial.merge(&self.order.reduction.fold, planned.result.partial);
        self.partial.check()?;
        let rows = self.partial.take_list();
        self.send(rows);
        Ok(())
    }

    fn take_call(
        &mut self,
        key: &GrainKey,
        outcome: Result<Option<Vec<u8>>, CallFailure>,
    ) -> Result<Called, CallFailure> {
        let called = match &outcome {
            Ok(Some(_)) => Called::Answered,
            Ok(None) => Called::Gone,
            // These were retried for as long as there was time.
            Err(failure) if failure.code.is_retryable() => Called::TimedOut,
            Err(_) => Called::Failed,
        };
        let mut result = PlannedResult::new(&self.order.reduction);
        result.add(&self.folder(), key, outcome);
        self.take(result)?;
        Ok(called)
    }

    fn list(&mut self, host: HostId, after: Option<GrainKey>) {
        let range = KeyRange {
            kind: self.order.kind.clone(),
            prefix: self.order.prefix.clone(),
            after,
        };
        let (service, timeout) = (self.service.clone(), self.order.timeout);
        self.requests.spawn(async move {
            let listed = service.list_at(host, range, timeout).await;
            Response::Input(listed.unwrap_or(Input::Unlisted(host)))
        });
    }

    fn read(&mut self, id: BatchId, host: HostId, grains: &[(GrainKey, Way)]) {
        let batch = Batch {
            id: self.order.id.0,
            kind: self.order.kind.clone(),
            method: self.target.method.to_string(),
            revision: self.target.revision.0,
            args: self.order.args.clone(),
            reduction: self.order.reduction.clone(),
            millis: (self.order.timeout.as_millis() as u64 * BATCH_TIME).div_ceil(100),
            keys: grains.iter().map(|(key, _)| key.clone()).collect(),
        };
        let (service, timeout) = (self.service.clone(), self.order.timeout);
        let request = ReadPlanned(batch, grains.iter().map(|(_, way)| *way).collect());
        self.requests.spawn(async move {
            match service.host.request(&service, host, request, timeout).await {
                Ok(result) => Response::Read(id, Box::new(result)),
                Err(_) => Response::Input(Input::Unread(host)),
            }
        });
    }

    fn call(&mut self, key: GrainKey) {
        let (service, id) = (self.service.clone(), self.order.id);
        let grain = GrainName::new(self.order.kind.clone(), key);
        let work = self.target.work(self.order.args.clone());
        let margin = self.order.timeout.as_nanos() as u64 / 100 * CALL_MARGIN;
        let ends = Time(self.machine.ends().0.saturating_sub(margin));
        self.requests.spawn(async move {
            let outcome = service.call_for_query(id, &grain, &work, ends).await;
            Response::Called(grain.key, outcome)
        });
    }
}
