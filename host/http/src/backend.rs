//! The host behind HTTP: calls, operations and modules in a real one, a script in this module's tests.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use granary_core::api::CallFailure;
use granary_core::id::{GrainKey, GrainName, GrainType, HostId, ModuleHash, Revision};
use granary_core::message::Reply;
use granary_core::system::Listing;
use granary_protocol::placement::Health;
use granary_runtime::calls::{Authorization, Calls, Deletion, Invocation, Queued};
use granary_runtime::modules::{Deployment, Modules, RevisionSummary};
use granary_runtime::restart::Checked;
use granary_runtime::type_config::TypeConfigs;
use granary_schema::description::Contract;
use granary_services::streams::Streams;
use granary_services::{
    Activity, ActivityFilter, ClusterView, DeadLetterFilter, DeadLetterPage, GrainStatus, KeyPage, LogCursor,
    LogFilter, LogPage, MemoryStatus, MigrationList, Operations, ProgramStatus, Query, QueryOrder, QueryResult,
    TurnRecord, UpgradeStatus,
};
use granary_services::{DryRun, DryRunOptions, Footprint, HttpAddress};

/// A type's current revision, as far as HTTP needs it: a [`Deployment`] without its code.
#[derive(Clone, Debug)]
pub(super) struct Deployed {
    pub(super) kind: GrainType,
    pub(super) revision: Revision,
    pub(super) module: ModuleHash,
    pub(super) at_ms: u64,
    pub(super) contract: Arc<Contract>,
}

/// The host as HTTP sees it: `Calls`, `Operations` and `Modules` in one, with their meanings.
pub(super) trait Backend: Send + Sync + 'static {
    fn invoke(&self, call: Invocation, queued: Option<&Queued>) -> impl Future<Output = Reply> + Send;
    fn streams(&self) -> Result<&Arc<Streams>, CallFailure>;
    fn authorize(&self, asked: Authorization<'_>) -> impl Future<Output = Result<(), CallFailure>> + Send;
    fn issue_ticket(&self, token: String) -> Result<String, CallFailure>;
    fn redeem_ticket(&self, ticket: &str) -> impl Future<Output = Option<String>> + Send;
    fn delete(&self, deletion: Deletion) -> impl Future<Output = Reply> + Send;
    fn post(&self, call: Invocation, delay: Duration) -> impl Future<Output = Reply> + Send;
    fn effects(&self, grain: &GrainName) -> impl Future<Output = Result<Listing, CallFailure>> + Send;
    fn dead_letters(
        &self,
        filter: DeadLetterFilter,
    ) -> impl Future<Output = Result<DeadLetterPage, CallFailure>> + Send;
    fn resolve(
        &self,
        grain: &GrainName,
        id: Option<u64>,
        retries: bool,
    ) -> impl Future<Output = Result<u64, CallFailure>> + Send;
    fn status(&self, grain: &GrainName) -> impl Future<Output = Result<GrainStatus, CallFailure>> + Send;
    fn replicas(&self, grain: &GrainName) -> Vec<HostId>;
    fn last_turns(&self, grain: &GrainName) -> impl Future<Output = Result<Vec<TurnRecord>, CallFailure>> + Send;
    fn state(&self, grain: &GrainName) -> impl Future<Output = Result<Option<Vec<u8>>, CallFailure>> + Send;
    fn digest(&self, grain: &GrainName) -> impl Future<Output = Result<Option<String>, CallFailure>> + Send;
    fn list(
        &self,
        kind: &GrainType,
        prefix: &str,
        after: Option<&GrainKey>,
        limit: usize,
    ) -> impl Future<Output = Result<KeyPage, CallFailure>> + Send;
    fn deploy(
        &self,
        kind: GrainType,
        bytes: Vec<u8>,
        allow_breaking: bool,
    ) -> impl Future<Output = Result<(Deployed, bool), CallFailure>> + Send;
    fn footprint(&self, kind: &GrainType) -> impl Future<Output = Result<Footprint, CallFailure>> + Send;
    fn dry_run(
        &self,
        kind: GrainType,
        bytes: Vec<u8>,
        options: DryRunOptions,
    ) -> impl Future<Output = Result<DryRun, CallFailure>> + Send;
    fn rollback(&self, kind: GrainType) -> impl Future<Output = Result<Deployed, CallFailure>> + Send;
    fn delete_type(&self, kind: &GrainType) -> impl Future<Output = Result<bool, CallFailure>> + Send;
    fn history(&self, kind: &GrainType) -> Vec<RevisionSummary>;
    fn configs(&self) -> &Arc<TypeConfigs>;
    /// For backups and the archive, whose reader is [`Operations::archive`]. Scripted backends have none.
    fn operations(&self) -> Option<&Arc<Operations>> {
        None
    }
    fn upgrade(&self, kind: &GrainType) -> impl Future<Output = Result<UpgradeStatus, CallFailure>> + Send;
    fn upgrade_status(&self, kind: &GrainType) -> impl Future<Output = Result<UpgradeStatus, CallFailure>> + Send;
    fn upgrade_statuses(
        &self,
        kinds: &[GrainType],
    ) -> impl Future<Output = Result<Vec<UpgradeStatus>, CallFailure>> + Send;
    fn find(&self, kind: &GrainType) -> impl Future<Output = Result<Deployed, CallFailure>> + Send;
    fn all(&self) -> Vec<Deployed>;
    fn memory(&self) -> MemoryStatus;
    fn query(&self, order: QueryOrder) -> impl Future<Output = Result<QueryResults, CallFailure>> + Send;
    fn logs(&self, filter: &LogFilter, cursor: Option<&LogCursor>, most: usize)
    -> impl Future<Output = LogPage> + Send;
    fn activity(&self, filter: &ActivityFilter) -> impl Future<Output = Activity> + Send;
    fn cluster(&self) -> impl Future<Output = Option<ClusterView>> + Send;
    fn health(&self, _host: HostId) -> Health {
        Health::default()
    }
    fn http_addresses(&self) -> impl Future<Output = BTreeMap<HostId, HttpAddress>> + Send {
        async { BTreeMap::new() }
    }
    fn ready(&self) -> impl Future<Output = Result<(), &'static str>> + Send;
    fn token(&self, holds: Duration) -> impl Future<Output = Result<String, CallFailure>> + Send;
    fn rotate(&self) -> impl Future<Output = Result<usize, CallFailure>> + Send;
    fn drain(&self) -> Result<(), CallFailure>;
    fn migrate(&self, grain: &GrainName, to: HostId) -> impl Future<Output = Result<u64, CallFailure>> + Send;
    fn migrations(&self, planned: bool) -> impl Future<Output = MigrationList> + Send;
    fn restart(
        &self,
        host: Option<HostId>,
        program: Option<PathBuf>,
    ) -> impl Future<Output = Result<Checked, CallFailure>> + Send;
    fn program(&self, host: HostId) -> impl Future<Output = Result<ProgramStatus, CallFailure>> + Send;
}

/// A query's result, which comes in parts.
pub(super) enum QueryResults {
    Live(Box<Query>),
    #[cfg(test)]
    Script(std::vec::IntoIter<QueryResult>),
}

impl QueryResults {
    /// Returns the next part; `None` after the end.
    pub(super) async fn next(&mut self) -> Result<Option<QueryResult>, CallFailure> {
        match self {
            QueryResults::Live(query) => query.next().await,
            #[cfg(test)]
            QueryResults::Script(parts) => Ok(parts.next()),
        }
    }
}

/// The backend of a real host.
pub(super) struct HostBackend {
    pub(super) calls: Arc<Calls>,
    pub(super) operations: Arc<Operations>,
    pub(super) modules: Modules,
}

impl Backend for HostBackend {
    fn invoke(&self, call: Invocation, queued: Option<&Queued>) -> impl Future<Output = Reply> + Send {
        self.calls.invoke_in_order(call, queued)
    }

    fn streams(&self) -> Result<&Arc<Streams>, CallFailure> {
        Ok(self.operations.streams())
    }

    fn authorize(&self, asked: Authorization<'_>) -> impl Future<Output = Result<(), CallFailure>> + Send {
        self.calls.authorize(asked)
    }

    fn issue_ticket(&self, token: String) -> Result<String, CallFailure> {
        self.operations.issue_ticket(token)
    }

    fn redeem_ticket(&self, ticket: &str) -> impl Future<Output = Option<String>> + Send {
        self.operations.redeem_ticket(ticket)
    }

    fn delete(&self, deletion: Deletion) -> impl Future<Output = Reply> + Send {
        self.calls.delete(deletion)
    }

    fn post(&self, call: Invocation, delay: Duration) -> impl Future<Output = Reply> + Send {
        self.calls.post(call, delay)
    }

    fn effects(&self, grain: &GrainName) -> impl Future<Output = Result<Listing, CallFailure>> + Send {
        self.operations.effects(grain, 0)
    }

    fn dead_letters(
        &self,
        filter: DeadLetterFilter,
    ) -> impl Future<Output = Result<DeadLetterPage, CallFailure>> + Send {
        self.operations.dead_letters(filter)
    }

    fn resolve(
        &self,
        grain: &GrainName,
        id: Option<u64>,
        retries: bool,
    ) -> impl Future<Output = Result<u64, CallFailure>> + Send {
        self.operations.resolve(grain, id, retries)
    }

    fn status(&self, grain: &GrainName) -> impl Future<Output = Result<GrainStatus, CallFailure>> + Send {
        self.operations.status(grain)
    }

    fn replicas(&self, grain: &GrainName) -> Vec<HostId> {
        self.operations.replicas(grain)
    }

    fn last_turns(&self, grain: &GrainName) -> impl Future<Output = Result<Vec<TurnRecord>, CallFailure>> + Send {
        self.operations.last_turns(grain)
    }

    fn state(&self, grain: &GrainName) -> impl Future<Output = Result<Option<Vec<u8>>, CallFailure>> + Send {
        self.operations.state(grain)
    }

    fn digest(&self, grain: &GrainName) -> impl Future<Output = Result<Option<String>, CallFailure>> + Send {
        self.operations.digest(grain)
    }

    fn list(
        &self,
        kind: &GrainType,
        prefix: &str,
        after: Option<&GrainKey>,
        limit: usize,
    ) -> impl Future<Output = Result<KeyPage, CallFailure>> + Send {
        self.operations.list(kind, prefix, after, limit)
    }

    async fn deploy(
        &self,
        kind: GrainType,
        bytes: Vec<u8>,
        allow_breaking: bool,
    ) -> Result<(Deployed, bool), CallFailure> {
        self.operations.finish_deletion(&kind).await?;
        let (deployment, new) = self.modules.deploy(kind, bytes, allow_breaking).await?;
        Ok((shown(&deployment), new))
    }

    fn footprint(&self, kind: &GrainType) -> impl Future<Output = Result<Footprint, CallFailure>> + Send {
        self.operations.footprint(kind)
    }

    fn dry_run(
        &self,
        kind: GrainType,
        bytes: Vec<u8>,
        options: DryRunOptions,
    ) -> impl Future<Output = Result<DryRun, CallFailure>> + Send {
        self.operations.dry_run(kind, bytes, options)
    }

    async fn rollback(&self, kind: GrainType) -> Result<Deployed, CallFailure> {
        Ok(shown(&*self.modules.rollback(kind).await?))
    }

    fn delete_type(&self, kind: &GrainType) -> impl Future<Output = Result<bool, CallFailure>> + Send {
        self.operations.delete_type(kind)
    }

    fn history(&self, kind: &GrainType) -> Vec<RevisionSummary> {
        self.modules.history(kind)
    }

    fn operations(&self) -> Option<&Arc<Operations>> {
        Some(&self.operations)
    }

    fn configs(&self) -> &Arc<TypeConfigs> {
        &self.operations.parts().configs
    }

    fn upgrade(&self, kind: &GrainType) -> impl Future<Output = Result<UpgradeStatus, CallFailure>> + Send {
        self.operations.upgrade(kind)
    }

    fn upgrade_status(&self, kind: &GrainType) -> impl Future<Output = Result<UpgradeStatus, CallFailure>> + Send {
        self.operations.upgrade_status(kind)
    }

    fn upgrade_statuses(
        &self,
        kinds: &[GrainType],
    ) -> impl Future<Output = Result<Vec<UpgradeStatus>, CallFailure>> + Send {
        self.operations.upgrade_statuses(kinds)
    }

    async fn find(&self, kind: &GrainType) -> Result<Deployed, CallFailure> {
        let revisions = self.modules.find(kind).await?;
        Ok(shown(&*revisions.deployed()?))
    }

    fn all(&self) -> Vec<Deployed> {
        let deployed = self.modules.all().into_iter().filter(|current| !current.is_tombstone());
        deployed.map(|deployment| shown(&deployment)).collect()
    }

    fn memory(&self) -> MemoryStatus {
        self.operations.memory()
    }

    async fn query(&self, order: QueryOrder) -> Result<QueryResults, CallFailure> {
        Ok(QueryResults::Live(Box::new(self.operations.query(order).await?)))
    }

    fn logs(
        &self,
        filter: &LogFilter,
        cursor: Option<&LogCursor>,
        most: usize,
    ) -> impl Future<Output = LogPage> + Send {
        self.operations.logs(filter, cursor, most)
    }

    fn activity(&self, filter: &ActivityFilter) -> impl Future<Output = Activity> + Send {
        self.operations.activity(filter)
    }

    fn cluster(&self) -> impl Future<Output = Option<ClusterView>> + Send {
        self.operations.cluster_view()
    }

    fn health(&self, host: HostId) -> Health {
        self.operations.health(host)
    }

    fn http_addresses(&self) -> impl Future<Output = BTreeMap<HostId, HttpAddress>> + Send {
        self.operations.http_addresses()
    }

    fn ready(&self) -> impl Future<Output = Result<(), &'static str>> + Send {
        self.operations.ready()
    }

    fn token(&self, holds: Duration) -> impl Future<Output = Result<String, CallFailure>> + Send {
        self.operations.token(holds)
    }

    fn rotate(&self) -> impl Future<Output = Result<usize, CallFailure>> + Send {
        self.operations.rotate()
    }

    fn drain(&self) -> Result<(), CallFailure> {
        self.operations.drain()
    }

    fn migrate(&self, grain: &GrainName, to: HostId) -> impl Future<Output = Result<u64, CallFailure>> + Send {
        self.operations.migrate(grain, to)
    }

    fn migrations(&self, planned: bool) -> impl Future<Output = MigrationList> + Send {
        self.operations.migrations(planned)
    }

    fn restart(
        &self,
        host: Option<HostId>,
        program: Option<PathBuf>,
    ) -> impl Future<Output = Result<Checked, CallFailure>> + Send {
        self.operations.restart(host, program)
    }

    fn program(&self, host: HostId) -> impl Future<Output = Result<ProgramStatus, CallFailure>> + Send {
        self.operations.program(host)
    }
}

pub(super) fn shown(deployment: &Deployment) -> Deployed {
    Deployed {
        kind: deployment.kind.clone(),
        revision: deployment.revision,
        module: deployment.module,
        at_ms: deployment.at_ms,
        contract: deployment.contract.clone(),
    }
}
