//! A host that answers by a script and remembers what it was asked.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::http::HeaderValue;
use granary_base::audit::Audit;
use granary_base::spans::Spans;
use granary_core::api::{CallFailure, Code, Committed, Durability};
use granary_core::id::{GrainKey, GrainName, GrainType, HostId, ModuleHash, Revision, Seq};
use granary_core::message::Reply;
use granary_core::system::Listing;
use granary_protocol::query::Completeness;
use granary_protocol::release::ReleaseNumber;
use granary_runtime::calls::{AdmissionControl, Authorization, CallTimes, Deletion, Invocation};
use granary_runtime::modules::RevisionSummary;
use granary_runtime::restart::Checked;
use granary_runtime::type_config::TypeConfigs;
use granary_schema::description::Contract;
use granary_services::{
    Activity, ActivityFilter, ClusterView, GrainFailure, GrainStatus, KeyPage, LogCursor, LogFilter, LogPage,
    LogRecord, MemoryStatus, Migration, MigrationList, ProgramStatus, QueryOrder, QueryResult, Row, TurnRecord,
    UpgradeFailure, UpgradeStatus,
};
use granary_services::{DeadLetterFilter, DeadLetterPage};
use granary_services::{DryRun, DryRunOptions};
use prometheus::Registry;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use super::super::access::Security;
use super::super::api::Api;
use super::super::backend::{Backend, Deployed, QueryResults};
use super::super::connection::Ending;
use super::super::server::{memory, serve_api};
use super::super::{HostFacts, HttpConfig};
use super::wire::{Dialer, Wire, port};
use crate::metrics::Metrics;
use crate::routes::logs::followers;
use crate::routes::queries;

/// The one type that is deployed.
pub(super) const TYPE: &str = "counter";

/// Answers as a host would, and keeps the calls for tests to look at.
#[derive(Debug, Default)]
pub(super) struct Script {
    calls: Mutex<Vec<Invocation>>,
    deployed: Mutex<Vec<Vec<u8>>>,
    /// Whether the type has gone back already.
    back: Mutex<bool>,
    sweeping: Mutex<bool>,
    configs: Arc<TypeConfigs>,
    /// Log records, numbered from 0.
    pub(super) written: Mutex<Vec<LogRecord>>,
}

/// A listener with a script behind it.
pub(super) struct Served {
    pub(super) api: Arc<Api<Script>>,
    pub(super) address: SocketAddr,
    pub(super) dialer: Dialer,
    stop: Option<oneshot::Sender<()>>,
    pub(super) ended: JoinHandle<()>,
    folder: TempDir,
}

impl Served {
    pub(super) async fn start() -> Served {
        Served::with(HttpConfig::default()).await
    }

    pub(super) async fn with(config: HttpConfig) -> Served {
        Served::behind(config, false).await
    }

    /// Starts a host for which every connection is the owner's.
    pub(super) async fn for_owner(config: HttpConfig) -> Served {
        Served::behind(config, true).await
    }

    async fn behind(config: HttpConfig, is_owners: bool) -> Served {
        let folder = tempfile::tempdir().unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], 7777));
        let (listener, dialer) = port(address, is_owners);
        let facts = HostFacts {
            host: HostId([0xcd; 16]),
            address,
            dirty_tracking: "compare",
            dirty_tracking_reason: Some("the kernel is too old".into()),
            started: Instant::now(),
            processors: 2.0,
        };
        let metrics = Metrics::new(Registry::new()).unwrap();
        let api = Arc::new(Api {
            backend: Script::default(),
            host: HeaderValue::from_str(&facts.host.to_string()).unwrap(),
            facts: Arc::new(facts),
            security: Security::open(&config, address).unwrap(),
            audit: Arc::new(Audit::open(folder.path()).unwrap()),
            owner: Some(HeaderValue::from_static("%2Fdata%2Fadmin%2Esock")),
            body_memory: memory(&config, &metrics),
            calls: 0.into(),
            admission_control: Arc::new(AdmissionControl::new(config.admission(1))),
            call_times: Arc::new(CallTimes::new()),
            spans: Spans::none(),
            followers: followers(),
            queries: queries::places(),
            streams: crate::streams::places::Places::new(&config, metrics.streams.clone()),
            metrics,
            config,
            stopping: false.into(),
            draining: watch::Sender::new(false),
        });
        let (stop, stopped) = oneshot::channel();
        let end = async {
            let _ = stopped.await;
            Ending::Stop
        };
        let served = serve_api(listener, api.clone(), end, || async {});
        let ended = tokio::spawn(async { assert!(served.await.is_none()) });
        Served {
            api,
            address,
            dialer,
            stop: Some(stop),
            ended,
            folder,
        }
    }

    pub(super) async fn connect(&self) -> Wire {
        self.dialer.connect().await.expect("the host listens")
    }

    pub(super) fn stop(&mut self) {
        let _ = self.stop.take().unwrap().send(());
    }

    /// Reads the files again, as when the host is told to.
    pub(super) async fn reload(&self) {
        super::super::reload::reload(&self.api).await;
    }

    /// The audit log's lines: who, what, and what became of it.
    pub(super) fn audited(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(self.folder.path().join("audit.log")).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// The calls that came since this function was last called.
    pub(super) fn calls(&self) -> Vec<Invocation> {
        std::mem::take(&mut self.api.backend.calls.lock().unwrap())
    }
}

fn contract() -> Arc<Contract> {
    let integer = json!({"type": "integer"});
    let text = json!({"type": "string"});
    let document = json!({
        "name": "counter",
        "doc": "Counts.",
        "durability": "relaxed",
        "methods": [
            {"name": "add", "doc": "Adds.", "kind": "write", "params": [{"name": "n", "schema": integer}], "result": integer},
            {"name": "get", "kind": "read"},
            {"name": "find", "kind": "read", "params": [
                {"name": "name", "schema": text},
                {"name": "ids", "schema": {"type": "array", "items": integer}, "required": false},
            ]},
            {"name": "unit", "kind": "write", "users": {"key": "sub"}},
            {"name": "fail", "kind": "write"},
            {"name": "full", "kind": "write"},
            {"name": "big", "kind": "write", "params": [{"name": "bytes", "schema": integer}]},
            {"name": "wait", "kind": "write", "params": [{"name": "ms", "schema": integer}]},
        ],
        "topics": [{"name": "news", "users": {"key": "sub"}}],
    });
    Arc::new(Contract::read(document.to_string().as_bytes()).unwrap())
}

fn deployed() -> Deployed {
    Deployed {
        kind: GrainType::new(TYPE).unwrap(),
        revision: Revision(3),
        module: ModuleHash([0xee; 32]),
        at_ms: 1,
        contract: contract(),
    }
}

fn stuck() -> UpgradeFailure {
    UpgradeFailure {
        key: GrainKey::new("a/1").unwrap(),
        revision: Revision(2),
        code: Code::Trap,
        reason: "it trapped".into(),
    }
}

fn reply(result: Result<Vec<u8>, CallFailure>) -> Reply {
    Reply {
        result,
        seq: Seq(7),
        revision: Revision(3),
        durability: Durability::Relaxed,
        rests_on: Default::default(),
        by: None,
    }
}

impl Script {
    fn upgrade_of(&self, kind: &GrainType) -> UpgradeStatus {
        UpgradeStatus {
            kind: kind.clone(),
            revision: Revision(3),
            total: 10,
            moved: 5,
            failed: 1,
            left: 4,
            running: *self.sweeping.lock().unwrap(),
            stuck: 2,
            failures: vec![stuck()],
        }
    }
}

impl Backend for Script {
    async fn authorize(&self, asked: Authorization<'_>) -> Result<(), CallFailure> {
        contract().admit(asked.user, asked.grain, asked.action).map(drop)
    }

    fn issue_ticket(&self, token: String) -> Result<String, CallFailure> {
        Ok(format!("ticket-{token}"))
    }

    async fn redeem_ticket(&self, ticket: &str) -> Option<String> {
        ticket.strip_prefix("ticket-").map(str::to_owned)
    }

    fn streams(&self) -> Result<&Arc<granary_services::streams::Streams>, CallFailure> {
        Err(CallFailure::before(Code::NotImplemented, "the script has no streams"))
    }

    async fn invoke(&self, call: Invocation, _: Option<&granary_runtime::calls::Queued>) -> Reply {
        let (method, args) = (call.method.clone(), call.args.clone());
        self.calls.lock().unwrap().push(call);
        match method.as_str() {
            "unit" => reply(Ok(Vec::new())),
            "fail" => reply(Err(CallFailure {
                code: Code::GuestError,
                detail: "no".into(),
                committed: Committed::Yes,
                error: Some(br#"{"Short": 5}"#.to_vec()),
                status: Some(409),
            })),
            "full" => reply(Err(CallFailure::before(Code::MailboxFull, "the mailbox is full"))),
            "big" => {
                let bytes: [usize; 1] = serde_json::from_slice(&args).unwrap();
                reply(Ok(format!("\"{}\"", "x".repeat(bytes[0])).into_bytes()))
            }
            "wait" => {
                let ms: [u64; 1] = serde_json::from_slice(&args).unwrap();
                tokio::time::sleep(Duration::from_millis(ms[0])).await;
                reply(Ok(b"\"waited\"".to_vec()))
            }
            _ => reply(Ok(args)),
        }
    }

    async fn post(&self, call: Invocation, _: Duration) -> Reply {
        self.invoke(call, None).await
    }

    async fn effects(&self, _: &GrainName) -> Result<Listing, CallFailure> {
        Ok(Listing::default())
    }

    async fn dead_letters(&self, _: DeadLetterFilter) -> Result<DeadLetterPage, CallFailure> {
        Ok(DeadLetterPage::default())
    }

    async fn resolve(&self, _: &GrainName, _: Option<u64>, _: bool) -> Result<u64, CallFailure> {
        Ok(0)
    }

    async fn delete(&self, _: Deletion) -> Reply {
        reply(Ok(Vec::new()))
    }

    fn replicas(&self, _: &GrainName) -> Vec<HostId> {
        Vec::new()
    }

    async fn last_turns(&self, _: &GrainName) -> Result<Vec<TurnRecord>, CallFailure> {
        Ok(vec![TurnRecord {
            ago_ms: 5,
            method: "add".to_owned(),
            took_us: 30,
            commit: Some((7, 100)),
            failure: None,
        }])
    }

    async fn state(&self, grain: &GrainName) -> Result<Option<Vec<u8>>, CallFailure> {
        Ok(Some(match grain.key.as_str() {
            "bytes" => vec![0xff; 5],
            _ => br#"{"n": 340282366920938463463374607431768211455}"#.to_vec(),
        }))
    }

    async fn activity(&self, _: &ActivityFilter) -> Activity {
        Activity::default()
    }

    async fn digest(&self, _: &GrainName) -> Result<Option<String>, CallFailure> {
        Ok(Some("d1".to_owned()))
    }

    async fn status(&self, _: &GrainName) -> Result<GrainStatus, CallFailure> {
        Ok(GrainStatus {
            host: HostId([0xcd; 16]),
            exists: true,
            resident: true,
            revision: Revision(3),
            ballot: 1,
            seq: Seq(7),
            memory_bytes: 131_072,
            parked_bytes: Some(512),
            idle_ms: Some(5),
            durability: Durability::Relaxed,
            last_error: None,
            queued: 0,
            upgrade_failure: Some(stuck()),
        })
    }

    async fn list(
        &self,
        _: &GrainType,
        prefix: &str,
        after: Option<&GrainKey>,
        limit: usize,
    ) -> Result<KeyPage, CallFailure> {
        let all = ["a/1", "a/2", "a/3", "b"]
            .into_iter()
            .map(|key| GrainKey::new(key).unwrap());
        let behind = all.filter(|key| key.as_str().starts_with(prefix) && after.is_none_or(|after| key > after));
        let mut keys: Vec<GrainKey> = behind.take(limit + 1).collect();
        let more = keys.len() > limit;
        keys.truncate(limit);
        let next = keys.last().filter(|_| more).cloned();
        Ok(KeyPage { keys, next })
    }

    async fn footprint(&self, _: &GrainType) -> Result<granary_services::Footprint, CallFailure> {
        Err(CallFailure::before(Code::Trap, "the script runs no guest"))
    }

    async fn deploy(
        &self,
        kind: GrainType,
        bytes: Vec<u8>,
        allow_breaking: bool,
    ) -> Result<(Deployed, bool), CallFailure> {
        if bytes == b"breaking" && !allow_breaking {
            return Err(CallFailure {
                error: Some(br#"["`get` is gone", "`put` is gone"]"#.to_vec()),
                ..CallFailure::before(Code::BreakingChange, "`get` is gone; `put` is gone")
            });
        }
        if bytes == b"bad" {
            return Err(CallFailure::before(Code::BadModule, "the module has two memories"));
        }
        let mut all = self.deployed.lock().unwrap();
        let new = all.last() != Some(&bytes);
        all.push(bytes);
        Ok((Deployed { kind, ..deployed() }, new))
    }

    async fn dry_run(&self, _: GrainType, _: Vec<u8>, _: DryRunOptions) -> Result<DryRun, CallFailure> {
        Ok(DryRun::default())
    }

    async fn delete_type(&self, _: &GrainType) -> Result<bool, CallFailure> {
        Ok(false)
    }

    async fn rollback(&self, _: GrainType) -> Result<Deployed, CallFailure> {
        let mut back = self.back.lock().unwrap();
        if std::mem::replace(&mut *back, true) {
            return Err(CallFailure::before(
                Code::NoRevision,
                "revision 2 is the first that is kept",
            ));
        }
        Ok(Deployed {
            revision: Revision(2),
            ..deployed()
        })
    }

    fn configs(&self) -> &Arc<TypeConfigs> {
        &self.configs
    }

    fn history(&self, _: &GrainType) -> Vec<RevisionSummary> {
        let revision = |number: u32, follows: u32| RevisionSummary {
            revision: Revision(number),
            module: ModuleHash([number as u8; 32]),
            at_ms: number.into(),
            is_current: number == 3,
            follows: Revision(follows),
        };
        vec![revision(1, 0), revision(2, 1), revision(3, 1)]
    }

    async fn upgrade(&self, kind: &GrainType) -> Result<UpgradeStatus, CallFailure> {
        *self.sweeping.lock().unwrap() = true;
        Ok(self.upgrade_of(kind))
    }

    async fn upgrade_status(&self, kind: &GrainType) -> Result<UpgradeStatus, CallFailure> {
        Ok(self.upgrade_of(kind))
    }

    async fn upgrade_statuses(&self, kinds: &[GrainType]) -> Result<Vec<UpgradeStatus>, CallFailure> {
        Ok(kinds.iter().map(|kind| self.upgrade_of(kind)).collect())
    }

    async fn find(&self, kind: &GrainType) -> Result<Deployed, CallFailure> {
        if kind.as_str() == TYPE {
            return Ok(deployed());
        }
        Err(CallFailure::before(Code::UnknownType, format!("no `{kind}`")))
    }

    fn all(&self) -> Vec<Deployed> {
        vec![deployed()]
    }

    /// All records that were written, by a host that a second one never answers.
    async fn logs(&self, filter: &LogFilter, cursor: Option<&LogCursor>, most: usize) -> LogPage {
        let me = HostId([0xcd; 16]);
        let written = self.written.lock().unwrap();
        let after = cursor.map(|cursor| {
            cursor
                .to_string()
                .rsplit(':')
                .next()
                .unwrap()
                .parse::<u64>()
                .unwrap_or(0)
        });
        let wanted = |record: &&LogRecord| {
            let is_kind = filter.kind.as_ref().is_none_or(|kind| kind.as_str() == record.kind);
            is_kind && after.is_none_or(|after| record.number >= after)
        };
        let mut records = written.iter().filter(wanted).map(|record| (me, record.clone()));
        let page = records.by_ref().take(most).collect();
        let unread = records.next().filter(|_| after.is_some());
        let next = unread.map_or(written.len() as u64, |(_, record)| record.number);
        LogPage {
            records: page,
            next: format!("{me}:{next}").parse().unwrap(),
            lost: 0,
            silent: vec![HostId([0xab; 16])],
        }
    }

    /// One grain, and a host that doesn't answer.
    async fn query(&self, order: QueryOrder) -> Result<QueryResults, CallFailure> {
        let key = GrainKey::new("a/\"1\"").unwrap();
        let rows = vec![Row::Grain(key, String::from_utf8(order.args).unwrap())];
        let completeness = Completeness {
            expected: Some(3),
            answered: 1,
            failed: 1,
            hosts: 2,
            silent: [HostId([0xab; 16])].into(),
            cut: None,
            oldest_nanos: 1,
        };
        let failure = GrainFailure {
            key: "b".into(),
            code: "trap".into(),
            detail: "it trapped".into(),
        };
        let parts = vec![
            QueryResult::Rows(rows),
            QueryResult::End(completeness, vec![failure], Vec::new()),
        ];
        Ok(QueryResults::Script(parts.into_iter()))
    }

    async fn cluster(&self) -> Option<ClusterView> {
        None
    }

    async fn ready(&self) -> Result<(), &'static str> {
        Ok(())
    }

    async fn token(&self, holds: Duration) -> Result<String, CallFailure> {
        Ok(format!("granary-join-for-{}", holds.as_secs()))
    }

    async fn rotate(&self) -> Result<usize, CallFailure> {
        Ok(3)
    }

    fn drain(&self) -> Result<(), CallFailure> {
        Err(CallFailure::before(Code::BadArguments, "this host is alone"))
    }

    async fn migrate(&self, _: &GrainName, _: HostId) -> Result<u64, CallFailure> {
        Ok(1234)
    }

    async fn migrations(&self, planned: bool) -> MigrationList {
        let migration = Migration {
            kind: "counter".to_owned(),
            key: "alice".to_owned(),
            to: HostId([2; 16]),
            why: "cpu".to_owned(),
            ago: Duration::from_millis(if planned { 0 } else { 1500 }),
        };
        MigrationList {
            grains: vec![(HostId([1; 16]), migration)],
            silent: vec![HostId([3; 16])],
        }
    }

    async fn program(&self, _: HostId) -> Result<ProgramStatus, CallFailure> {
        Ok(ProgramStatus {
            release: ReleaseNumber(1, 2, 3),
            uptime: Duration::from_millis(4),
            is_back: false,
            not_ready: Some("it's a script".to_owned()),
        })
    }

    async fn restart(&self, _: Option<HostId>, program: Option<PathBuf>) -> Result<Checked, CallFailure> {
        Ok(Checked {
            program: program.unwrap_or("granary".into()),
            keeps_memories: true,
        })
    }

    fn memory(&self) -> MemoryStatus {
        MemoryStatus {
            budget_bytes: 1000,
            taken_bytes: 600,
            ..MemoryStatus::default()
        }
    }
}
