//! Queries: one read of all grains of a type, on all hosts, folded into a result that says how complete it is.
//!
//! Core's [`query`](granary_core::query) decides who lists and who reads; this file carries that out. A query goes on
//! only while somebody waits for its next part, and ends when it's dropped.
//!
//! **Not here:** how one grain is read (`calls::unconfirmed`).

mod batch;
mod combine;
mod condition;
mod histogram;
mod number;
mod path;
mod reduction;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType, HostId, RequestId};
use granary_core::query::{self, BATCH_TIME, BatchId, Completeness, Input, Listed, Output, PAGE, Question};
use tokio::task::JoinSet;

pub use self::batch::GrainFailure;
pub(super) use self::batch::{Batch, BatchResult};
use self::combine::Combiner;
pub use self::condition::Condition;
pub use self::number::Number;
pub use self::path::Path;
use self::reduction::Partial;
#[cfg(test)]
pub(super) use self::reduction::with_form;
pub use self::reduction::{Fold, Reduction, Row};
use super::Operations;
use super::peers::ask_within;
use super::wire::{ViewRequest, ViewResponse};
use crate::modules::Target;

/// Failures that a result tells of; the others are counted.
const FAILURES: usize = 5;
/// Bytes of hosts' values from which on a method makes one of them before the query's end.
const COMBINED_BYTES: usize = 1 << 20;
/// How long that method may take.
const COMBINING_TIME: Duration = Duration::from_secs(1);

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
    /// The most grains that a list has.
    pub limit: Option<usize>,
    /// What is made of the values.
    pub reduction: Reduction,
}

/// A part of a query's result.
#[derive(Clone, Debug)]
pub enum QueryResult {
    /// Some lines; more parts follow.
    Rows(Vec<Row>),
    /// The end: how complete the result is, and some of the grains that could not answer.
    End(Completeness, Vec<GrainFailure>),
}

/// A query that goes on.
#[derive(Debug)]
pub struct Query {
    operations: Arc<Operations>,
    order: QueryOrder,
    target: Target,
    machine: query::Query,
    /// Questions to hosts, and their answers.
    asking: JoinSet<Answer>,
    /// The answer that has just come, until the machine has said whether its values count.
    arrived: Option<BatchResult>,
    partial: Partial,
    /// How many more lines a list may have.
    left: usize,
    failures: Vec<GrainFailure>,
    /// Parts that are ready.
    ready: VecDeque<QueryResult>,
    has_begun: bool,
    /// How complete the result is, once no more comes.
    ended: Option<Completeness>,
}

/// A host's answer.
enum Answer {
    Input(Input),
    Read(BatchId, Box<BatchResult>),
}

impl Operations {
    /// Begins a query. The first part is asked for by [`Query::next`].
    pub async fn query(self: &Arc<Self>, order: QueryOrder) -> Result<Query, CallFailure> {
        let revisions = self.parts().modules.find(&order.kind).await?;
        let target = revisions.method(&order.method)?;
        if !target.read {
            let detail = format!(
                "`{}` is a write method: a query can only call read methods",
                order.method
            );
            return Err(CallFailure::before(Code::BadArguments, detail));
        }
        order.reduction.check()?;
        combine::check(&revisions, &order.reduction.fold)?;
        let question = Question {
            kind: order.kind.clone(),
            nanos: order.timeout.as_nanos() as u64,
        };
        let config = self.cluster().and_then(|cluster| cluster.config());
        let (now, me) = (self.parts().clock.time(), self.parts().storage.host());
        Ok(Query {
            operations: self.clone(),
            target,
            machine: query::Query::new(now, me, config, question),
            asking: JoinSet::new(),
            arrived: None,
            partial: Partial::new(&order.reduction.fold),
            left: order.limit.unwrap_or(usize::MAX),
            failures: Vec::new(),
            ready: VecDeque::new(),
            has_begun: false,
            ended: None,
            order,
        })
    }

    /// Answers a query's question to this host, behind all other work; `None` when it doesn't know the type, or can't
    /// read its grains.
    pub(super) async fn answer_query(self: &Arc<Self>, asked: ViewRequest) -> Option<ViewResponse> {
        let operations = self.clone();
        let answer = async move {
            match asked {
                ViewRequest::ListForQuery { kind, prefix, after } => {
                    let (grains, more) = operations.list_for_query(&kind, &prefix, after.as_deref()).await?;
                    Some(ViewResponse::ListedForQuery(grains, more))
                }
                ViewRequest::Read(batch) => Some(ViewResponse::Read(operations.read_batch(&batch).await?)),
                _ => None,
            }
        };
        self.background.run(answer).await?
    }

    async fn list_for_query(
        &self,
        kind: &str,
        prefix: &str,
        after: Option<&str>,
    ) -> Option<(Vec<(String, bool)>, bool)> {
        let kind = GrainType::new(kind).ok()?;
        let after = after.map(GrainKey::new).transpose().ok()?;
        self.parts().modules.find(&kind).await.ok()?;
        let page = self.list_here(&kind, prefix, after.as_ref(), PAGE).await.ok()?;
        let is_resident = |key: &GrainKey| {
            let id = GrainName::new(kind.clone(), key.clone()).id();
            self.catalog().find(id).is_some_and(|driver| driver.has_state())
        };
        let grains = page.keys.iter().map(|key| (key.as_str().to_owned(), is_resident(key)));
        Some((grains.collect(), page.next.is_some()))
    }
}

impl Query {
    /// Returns the next part of the result; `None` after the end. Fails when the result has become too large.
    pub async fn next(&mut self) -> Result<Option<QueryResult>, CallFailure> {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.step(Input::Wake)?;
        }
        while self.ready.is_empty() && !self.machine.is_over() {
            let input = match self.next_answer().await {
                Answer::Input(input) => input,
                Answer::Read(batch, result) => {
                    let tally = result.tally();
                    self.arrived = Some(*result);
                    Input::Read(batch, tally)
                }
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
        self.operations.combine(&by, &mut self.partial).await
    }

    fn end(&mut self, completeness: Completeness) {
        let rows = std::mem::replace(&mut self.partial, Partial::new(&Fold::List));
        let rows = rows.finish(&self.order.reduction);
        if !rows.is_empty() {
            self.ready.push_back(QueryResult::Rows(rows));
        }
        let failures = std::mem::take(&mut self.failures);
        self.ready.push_back(QueryResult::End(completeness, failures));
    }

    /// Waits for an answer, as long as the machine wants to.
    async fn next_answer(&mut self) -> Answer {
        let now = self.operations.parts().clock.time();
        let due = Duration::from_nanos(self.machine.deadline().nanos_since(now));
        let answer = async {
            match self.asking.join_next().await {
                Some(Ok(answer)) => answer,
                // An answer that was lost leaves its question open.
                Some(Err(_)) => Answer::Input(Input::Wake),
                None => std::future::pending().await,
            }
        };
        let answer = tokio::time::timeout(due, answer).await;
        answer.unwrap_or(Answer::Input(Input::Wake))
    }

    fn step(&mut self, input: Input) -> Result<(), CallFailure> {
        let mut out = Vec::new();
        let now = self.operations.parts().clock.time();
        self.machine.handle(now, input, &mut out);
        for output in out {
            match output {
                Output::List(host, after) => self.list(host, after),
                Output::Read(batch, host, keys) => self.read(batch, host, &keys),
                Output::Take(_) => self.take()?,
                Output::Done(completeness) => {
                    self.ended = Some(completeness);
                    self.asking = JoinSet::new();
                    self.left = usize::MAX;
                }
            }
        }
        if self.left == 0 {
            return self.step(Input::Enough);
        }
        Ok(())
    }

    /// Folds the values that have just come into the result. Those of a list leave at once.
    fn take(&mut self) -> Result<(), CallFailure> {
        let Some(result) = self.arrived.take() else {
            return Ok(());
        };
        let room = FAILURES.saturating_sub(self.failures.len());
        self.failures.extend(result.failures.into_iter().take(room));
        self.partial.merge(&self.order.reduction.fold, result.partial);
        self.partial.check()?;
        let mut rows = self.partial.take_list();
        rows.truncate(self.left);
        self.left -= rows.len();
        if !rows.is_empty() {
            self.ready.push_back(QueryResult::Rows(rows));
        }
        Ok(())
    }

    fn list(&mut self, host: HostId, after: Option<GrainKey>) {
        let asked = ViewRequest::ListForQuery {
            kind: self.order.kind.as_str().to_owned(),
            prefix: self.order.prefix.clone(),
            after: after.map(|after| after.as_str().to_owned()),
        };
        self.ask(host, asked, move |told| {
            let Some(ViewResponse::ListedForQuery(grains, more)) = told else {
                return Answer::Input(Input::Silent(host));
            };
            let listed = |(key, is_resident): (String, bool)| {
                let key = GrainKey::new(&key).ok()?;
                Some(Listed { key, is_resident })
            };
            let grains = grains.into_iter().filter_map(listed).collect();
            Answer::Input(Input::Listed { host, grains, more })
        });
    }

    fn read(&mut self, id: BatchId, host: HostId, keys: &[GrainKey]) {
        let batch = Batch {
            id: self.order.id.0,
            kind: self.order.kind.as_str().to_owned(),
            method: self.target.method.to_string(),
            revision: self.target.revision.0,
            args: self.order.args.clone(),
            reduction: self.order.reduction.clone(),
            millis: self.order.timeout.as_millis() as u64 * BATCH_TIME / 100,
            keys: keys.iter().map(|key| key.as_str().to_owned()).collect(),
        };
        self.ask(host, ViewRequest::Read(batch), move |told| match told {
            Some(ViewResponse::Read(result)) => Answer::Read(id, Box::new(result)),
            _ => Answer::Input(Input::Silent(host)),
        });
    }

    /// Asks a host, which may be this one.
    fn ask(
        &mut self,
        host: HostId,
        asked: ViewRequest,
        answer: impl FnOnce(Option<ViewResponse>) -> Answer + Send + 'static,
    ) {
        let (operations, patience) = (self.operations.clone(), self.order.timeout);
        self.asking.spawn(async move {
            if host == operations.parts().storage.host() {
                return answer(operations.answer_query(asked).await);
            }
            let told = match operations.cluster() {
                Some(cluster) => ask_within(cluster, host, &asked, patience).await,
                None => None,
            };
            answer(told)
        });
    }
}
