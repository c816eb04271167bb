//! What a turn needs of whoever runs it: the host's runtime, a user's test or the simulator.
//!
//! These traits supply facts and carry out orders. None of their implementations decides what becomes of a turn.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use granary_core::api::CallFailure;
use granary_core::commit::Delta;
use granary_core::guest::wit::tasks::{self, Step};
use granary_core::guest::wit::tokens::{Grant, Revocation};
use granary_core::guest::{Answer, Fault, LogLevel, LogSource, Refusal, TurnFailure, TurnHost};
use granary_core::id::{GrainId, GrainName, GrainType, Lsn, RequestId, Revision, Seq};
use granary_core::message::{Envelope, Reply};
use granary_core::system::{Row, Transaction, UniqueValue};
use granary_core::time::Time;
use granary_schema::description::Contract;

use crate::blobs::store::Store;
use crate::deployed::Deployed;
use crate::report::Report;
use crate::rows::claims::Claims;
use crate::rows::finder::RowFinder;
use crate::transactions::preemption::Preemption;

/// The result of something that takes time.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The surroundings of one grain, or of one call of a stateless type.
pub trait Environment: Clock + Revisions + Commits + Indexes + Send + Sync {
    /// The grain's name.
    fn name(&self) -> &GrainName;

    /// Identifies the grain, or the one call of a stateless type, among those that wait for each other.
    fn id(&self) -> GrainId;

    /// Makes the calls of one turn, those to the same grain one after the other. Each reply comes with the position up to
    /// which it has seen commits. There are none if the host is stopping.
    fn call_all(&self, calls: Vec<Envelope>) -> Pending<'_, Vec<(Reply, Lsn)>>;

    /// The configuration of the grain's type at this moment.
    fn config(&self) -> Arc<dyn Config>;

    /// Where the contents of blobs are, if this host has such a store.
    fn blob_store(&self) -> Result<Arc<dyn Store>, CallFailure>;

    /// Fills `bytes` so that nobody can guess them.
    fn fill_random(&self, bytes: &mut [u8]);

    /// Takes a guest's log record. It must not block.
    fn log(&self, request: RequestId, level: LogLevel, source: LogSource, message: &str);

    /// Takes note of something that operators and tests must be able to find.
    fn report(&self, request: RequestId, report: Report<'_>);
}

/// The time.
pub trait Clock {
    /// The monotonic clock, by which deadlines are set.
    fn time(&self) -> Time;

    /// Unix milliseconds.
    fn wall_ms(&self) -> u64;

    /// Completes when the monotonic clock has advanced by `duration`.
    fn sleep(&self, duration: Duration) -> Pending<'static, ()>;

    /// The time until `deadline`, or zero.
    fn time_left(&self, deadline: Time) -> Duration {
        Duration::from_nanos(deadline.nanos_since(self.time()))
    }
}

/// The deployed types.
pub trait Revisions {
    /// The current revision of the grain's type.
    fn current(&self) -> Arc<Deployed>;

    /// An earlier or later revision of the grain's type.
    fn numbered(&self, revision: Revision) -> Pending<'_, Result<Arc<Deployed>, CallFailure>>;

    /// The current revision of any type, for a turn that runs `caller`.
    fn find<'a>(&'a self, caller: &'a Deployed, kind: &'a GrainType)
    -> Pending<'a, Result<Arc<Deployed>, CallFailure>>;

    /// Whether the grain is about to be upgraded from `revision`.
    fn is_leaving(&self, revision: Revision) -> bool;

    /// What keeps the grain from the current revision, if anything is known to.
    fn obstacle(&self) -> Option<Obstacle>;
}

/// Why a grain stays on an earlier revision.
#[derive(Clone, Debug)]
pub enum Obstacle {
    /// Its upgrade has failed.
    Failed(String),
    /// A task holds it back.
    HeldBack(String),
}

/// The grain's commits on their way to durability.
pub trait Commits {
    /// Fails if the next commit would not be accepted.
    fn admit_commit(&self) -> Result<(), CallFailure>;

    /// Waits until other grains may see the state after the commit `seq`. A speculative activation has to be verified for that.
    fn settled(&self, seq: Seq, timeout: Duration) -> Pending<'_, Result<(), CallFailure>>;

    /// Waits until the commits up to `position` are durable.
    fn reached(&self, position: Lsn, timeout: Duration) -> Pending<'_, Result<(), CallFailure>>;

    /// The last commit that a quorum is known to have. `None` without replicas, where whatever is durable is final.
    fn chosen(&self) -> Option<Seq>;
}

/// The indexes of the grain's type, which a deploy may change while a turn runs.
pub trait Indexes {
    /// The grain's activation, unless it has none or that has ended.
    fn claimant(&self) -> Option<Arc<dyn Claimant>>;

    /// Where lookups go.
    fn finder(&self) -> Result<Arc<dyn RowFinder>, CallFailure>;

    /// The unique indexes that a new row has to respect.
    fn constraints(&self) -> Pending<'_, Result<Constraints, CallFailure>>;

    /// The version of the table of revisions that this host follows, and the current revision's contract in it.
    fn followed(&self) -> (u64, Arc<Contract>);

    /// Why this host has last failed to follow that table.
    fn switch_failure(&self) -> Option<CallFailure>;

    /// Says whether the running turn is going to commit a row without looking at the indexes again, and returns what was
    /// said before. The check of a new index waits for such turns.
    fn set_row_admitted(&self, is_admitted: bool) -> bool;
}

/// What a running turn needs of its activation for rows and transactions.
pub trait Claimant: Send + Sync {
    /// Gives the activation [`TransactionEvent::Joined`](crate::transactions::messages::TransactionEvent::Joined).
    fn join(self: Arc<Self>, transaction: Arc<Transaction>, preemption: Preemption);

    /// Announces values, and returns the position that must be durable before they are checked. `None` if another
    /// activation has taken over.
    fn want(self: Arc<Self>, values: Vec<UniqueValue>) -> Option<Lsn>;

    /// Shows `look` the turn's claims, unless another activation has taken over or nothing was ever announced.
    fn with_claims(&self, look: &mut dyn FnMut(&mut Claims));

    /// The committed row.
    fn row(&self) -> Option<Row>;

    /// The position of the last commit that earlier turns have made or seen.
    fn horizon(&self) -> Lsn;
}

/// A type's contracts as of one version of the table of revisions.
pub struct Constraints {
    /// Of the revision that is current on this host, whichever one the grain runs.
    pub current: Arc<Contract>,
    /// Of the revision that is current in the cluster, if that is another one.
    pub awaited: Option<Arc<Contract>>,
    /// See [`Row::table_version`].
    pub table_version: u64,
}

/// One version of a type's configuration.
pub trait Config: Send + Sync {
    /// A configuration value.
    fn value(&self, name: &str) -> Option<String>;

    /// The value of a secret for a cryptographic operation, or why there is none.
    fn secret_key(&self, name: &str) -> Result<Vec<u8>, String>;

    /// Signs a token for an end user.
    fn issue_token(&self, grant: Grant) -> Result<String, CallFailure>;

    /// Revokes end users' tokens.
    fn revoke_tokens(&self, revocation: Revocation) -> Pending<'_, Result<(), CallFailure>>;

    /// Parses an HTTP request, lets the turn `check` its options, and returns its origin if the type may send it.
    fn grant_request(
        &self,
        head: &[u8],
        body: &[u8],
        check: &dyn Fn(RequestOptions<'_>) -> Result<(), Refusal>,
    ) -> Result<Arc<str>, Refusal>;
}

/// What a turn has to know of an HTTP request.
#[derive(Clone, Copy, Debug)]
pub struct RequestOptions<'a> {
    /// Whether a task reads it in parts.
    pub is_in_parts: bool,
    /// Whether it must not be sent twice.
    pub is_at_most_once: bool,
    /// The topic that gets its parts.
    pub stream_to: Option<&'a str>,
}

/// What a guest says of a step. Only a task's first step may be a fault, such as bad arguments.
pub type Stepped = Result<tasks::Report, Fault>;

/// An instance of a grain's code, with the grain's memory.
pub trait Guest {
    /// Runs a method. After a failure, unless the method [did not run](TurnFailure::did_not_run), the instance is unusable.
    fn call(
        &mut self,
        host: Arc<dyn TurnHost>,
        key: &str,
        request_id: &str,
        method: &str,
        args: &[u8],
    ) -> impl Future<Output = Result<Answer, TurnFailure>>;

    /// Runs a step or a poll of the grain's tasks. It fails as [`Guest::call`] does.
    fn step(
        &mut self,
        host: Arc<dyn TurnHost>,
        key: &str,
        request_id: &str,
        step: Step,
    ) -> impl Future<Output = Result<Stepped, TurnFailure>>;

    /// Ends a turn whose changes are to stand, and captures them if it `may_commit`. A failure undoes the turn.
    fn keep_changes(&mut self, _may_commit: bool) -> Result<(), CallFailure> {
        Ok(())
    }

    /// Hands over what [`Guest::keep_changes`] has captured, for a transaction to keep. The driver gets it back through
    /// [`held_changes`](crate::activation::Activation::held_changes) and [`Output::Apply`](crate::activation::Output::Apply).
    /// `None` for a stateless type.
    fn take_changes(&mut self) -> Option<Delta> {
        None
    }

    /// Restores the memory that the last kept turn has left, after an error or a plain trap. If this returns false, the
    /// instance is dropped instead.
    fn undo_changes(&mut self) -> bool {
        false
    }

    /// The row that the type's current revision computes from a copy of the state, by [`of_copy`](crate::rows::ahead::of_copy).
    /// `None` if that revision has no row, or cannot load the state. The instance stays as it is.
    fn row_ahead(&mut self) -> impl Future<Output = Result<Option<Row>, CallFailure>> {
        std::future::ready(Ok(None))
    }

    /// The state as an upgrade would save it, if reads are to be checked for changes. After a failure the instance is unusable.
    fn saved_state(&mut self) -> impl Future<Output = Result<Option<Vec<u8>>, CallFailure>> {
        std::future::ready(Ok(None))
    }
}
