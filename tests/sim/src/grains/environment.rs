//! Supplies a turn with its host's clock, revisions, routing, replicas and coordinator.

use std::collections::BTreeMap;
use std::future::{poll_fn, ready};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::guest::wit::tokens::{Grant, Revocation};
use granary_core::guest::{LogLevel, LogSource, Refusal};
use granary_core::id::{GrainId, GrainName, GrainType, Lsn, RequestId, Revision, Seq};
use granary_core::message::{Envelope, Reply};
use granary_core::system::{Abort, Row, Transaction, UniqueValue};
use granary_core::time::Time;
use granary_grain::activation::Input;
use granary_grain::blobs::store::Store;
use granary_grain::deployed::Deployed;
use granary_grain::environment::{
    Claimant, Clock, Commits, Config, Constraints, Environment, Indexes, Obstacle, Pending, RequestOptions, Revisions,
};
use granary_grain::report::Report;
use granary_grain::rows::claims::Claims;
use granary_grain::rows::finder::RowFinder;
use granary_grain::transactions::messages::TransactionEvent;
use granary_grain::transactions::preemption::Preemption;
use granary_grain::waiting::{Unordered, before};
use granary_protocol::cluster;
use granary_schema::description::Contract;

use super::activations::Active;
use super::blobs::SlowStore;
use super::live_host::LiveHost;
use super::mutations::Mutation;

/// The surroundings of one activation.
#[derive(Clone)]
pub(super) struct Surroundings {
    pub(super) host: LiveHost,
    pub(super) number: usize,
    pub(super) name: GrainName,
}

impl Surroundings {
    fn with<T>(&self, act: impl FnOnce(&mut Active) -> T) -> T {
        act(&mut self.host.sim.lock().actives[self.number])
    }
}

impl Environment for Surroundings {
    fn name(&self) -> &GrainName {
        &self.name
    }

    fn id(&self) -> GrainId {
        self.name.id()
    }

    fn call_all(&self, calls: Vec<Envelope>) -> Pending<'_, Vec<(Reply, Lsn)>> {
        // That mutation is to be found by what the call does.
        let is_checked = self.host.sim.lock().mutation != Some(Mutation::SpeculativeCall);
        let is_early = is_checked && self.with(|active| active.is_speculative);
        self.host.sim.expect(!is_early, "a speculative activation calls nobody");
        Box::pin(async move {
            let mut calls = Unordered::from_iter(calls.into_iter().map(|call| Box::pin(self.host.serve_nested(call))));
            let mut replies = BTreeMap::new();
            while let Some((at, reply)) = calls.next().await {
                replies.insert(at, (reply, Lsn(0)));
            }
            replies.into_values().collect()
        })
    }

    fn config(&self) -> Arc<dyn Config> {
        Arc::new(NoConfig)
    }

    fn blob_store(&self) -> Result<Arc<dyn Store>, CallFailure> {
        Ok(Arc::new(SlowStore::new(&self.host.sim)))
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        bytes.fill_with(|| self.host.sim.below(256) as u8);
    }

    fn log(&self, _: RequestId, _: LogLevel, _: LogSource, message: &str) {
        self.host.sim.lock().note(|| format!("{} logs {message}", self.name));
    }

    fn report(&self, _: RequestId, report: Report<'_>) {
        if let Report::Rerun(abort) = report {
            let why = match abort {
                Abort::Conflict => "conflict",
                Abort::Concurrent => "concurrent",
                Abort::Blocked => "blocked",
                Abort::Unavailable | Abort::Refused => "unavailable",
            };
            self.host.sim.count("rerun", why);
            self.host.sim.lock().note(|| format!("{} runs again: {why}", self.name));
        }
        if let Some((_, message)) = report.record() {
            self.host.sim.lock().note(|| format!("{}: {message}", self.name));
        }
    }
}

impl Clock for Surroundings {
    fn time(&self) -> Time {
        self.host.time()
    }

    fn wall_ms(&self) -> u64 {
        self.host.sim.lock().wall_ms_of(self.number)
    }

    fn sleep(&self, duration: Duration) -> Pending<'static, ()> {
        self.host.sleep(duration)
    }
}

impl Revisions for Surroundings {
    fn current(&self) -> Arc<Deployed> {
        let current = self.host.sim.lock().current(self.host.at, &self.name.kind);
        current.expect("a host runs no turn before it has a revision")
    }

    fn numbered(&self, revision: Revision) -> Pending<'_, Result<Arc<Deployed>, CallFailure>> {
        let deployed = self
            .host
            .sim
            .lock()
            .releases
            .deployed(&self.name.kind, revision.0.into());
        Box::pin(ready(Ok(deployed)))
    }

    fn find<'a>(&'a self, _: &'a Deployed, kind: &'a GrainType) -> Pending<'a, Result<Arc<Deployed>, CallFailure>> {
        Box::pin(ready(self.host.sim.lock().current(self.host.at, kind)))
    }

    fn is_leaving(&self, revision: Revision) -> bool {
        self.current().revision != revision && self.obstacle().is_none()
    }

    fn obstacle(&self) -> Option<Obstacle> {
        self.with(|active| active.obstacle.clone())
    }
}

impl Commits for Surroundings {
    fn admit_commit(&self) -> Result<(), CallFailure> {
        match self.with(|active| active.is_isolated) {
            true => Err(CallFailure::before(
                Code::NoQuorum,
                "the grain's replicas are not reachable",
            )),
            false => Ok(()),
        }
    }

    fn settled(&self, seq: Seq, timeout: Duration) -> Pending<'_, Result<(), CallFailure>> {
        if seq == Seq(0) && self.with(|active| active.is_speculative && !active.has_ended) {
            let verify = cluster::Input::Verify(self.id());
            self.host.sim.lock().whole.step(self.host.at, verify);
        }
        let is_trusted = self.host.sim.lock().mutation == Some(Mutation::SpeculativeCall);
        let settled = poll_fn(move |context| {
            self.with(|active| match () {
                () if active.has_ended => Poll::Ready(Err(CallFailure::moved())),
                () if active.committed >= seq && (!active.is_speculative || is_trusted) => Poll::Ready(Ok(())),
                () => {
                    active.waiting.push(context.waker().clone());
                    Poll::Pending
                }
            })
        });
        let late = || Err(CallFailure::deadline(Committed::No));
        Box::pin(async move { before(self.sleep(timeout), settled).await.unwrap_or_else(late) })
    }

    fn reached(&self, position: Lsn, timeout: Duration) -> Pending<'_, Result<(), CallFailure>> {
        self.settled(Seq(position.0), timeout)
    }

    fn chosen(&self) -> Option<Seq> {
        Some(self.with(|active| active.committed))
    }
}

impl Indexes for Surroundings {
    fn claimant(&self) -> Option<Arc<dyn Claimant>> {
        Some(Arc::new(self.clone()))
    }

    fn finder(&self) -> Result<Arc<dyn RowFinder>, CallFailure> {
        Ok(Arc::new(self.host.clone()))
    }

    fn constraints(&self) -> Pending<'_, Result<Constraints, CallFailure>> {
        Box::pin(self.host.constraints(&self.name.kind))
    }

    fn followed(&self) -> (u64, Arc<Contract>) {
        let version = self.host.sim.lock().process(self.host.at).following.version;
        (version, self.current().contract.clone())
    }

    fn switch_failure(&self) -> Option<CallFailure> {
        None
    }

    fn set_row_admitted(&self, is_admitted: bool) -> bool {
        self.with(|active| std::mem::replace(&mut active.has_admitted_row, is_admitted))
    }
}

impl Claimant for Surroundings {
    fn join(self: Arc<Self>, transaction: Arc<Transaction>, preemption: Preemption) {
        let event = TransactionEvent::Joined(transaction, preemption);
        self.host.sim.lock().step(self.number, Input::Transaction(event));
    }

    fn want(self: Arc<Self>, values: Vec<UniqueValue>) -> Option<Lsn> {
        self.host.sim.count("row", "claim");
        self.host.sim.lock().step(self.number, Input::Want(values));
        self.with(|active| Some(active.machine.claims()?.1))
    }

    fn with_claims(&self, look: &mut dyn FnMut(&mut Claims)) {
        self.with(|active| active.machine.claims().map(|(claims, _)| look(claims)));
    }

    fn row(&self) -> Option<Row> {
        self.with(|active| active.machine.row().cloned())
    }

    fn horizon(&self) -> Lsn {
        self.with(|active| active.machine.horizon())
    }
}

/// The configuration of a type without values, secrets, tokens and origins.
struct NoConfig;

fn not_configured() -> CallFailure {
    CallFailure::before(Code::EffectNotAllowed, "the type has no configuration")
}

impl Config for NoConfig {
    fn value(&self, _: &str) -> Option<String> {
        None
    }

    fn secret_key(&self, _: &str) -> Result<Vec<u8>, String> {
        Err(not_configured().detail)
    }

    fn issue_token(&self, _: Grant) -> Result<String, CallFailure> {
        Err(not_configured())
    }

    fn revoke_tokens(&self, _: Revocation) -> Pending<'_, Result<(), CallFailure>> {
        Box::pin(ready(Err(not_configured())))
    }

    fn grant_request(
        &self,
        _: &[u8],
        _: &[u8],
        _: &dyn Fn(RequestOptions<'_>) -> Result<(), Refusal>,
    ) -> Result<Arc<str>, Refusal> {
        Err(not_configured().into())
    }
}
