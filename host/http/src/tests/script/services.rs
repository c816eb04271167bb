//! The services as the routes see them in this crate's tests. A method here takes the place of the real one.

use std::ops::Deref;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use granary_api::cluster::Memory;
use granary_api::grains::GrainStatus;
use granary_api::queries::QueryFailure;
use granary_core::api::{CallFailure, Code, Committed, Durability};
use granary_core::id::{GrainKey, GrainName, GrainType, HostId, ModuleHash, Revision, Seq};
use granary_core::message::Reply;
use granary_protocol::query::Completeness;
use granary_protocol::release::ReleaseNumber;
use granary_runtime::activation::{LogFilter, LogRecord, TurnRecord};
use granary_runtime::calls::Calls;
use granary_runtime::calls::{Authorization, Deletion, Invocation};
use granary_runtime::modules::RevisionSummary;
use granary_runtime::modules::{UpgradeFailure, UpgradeProgress, UpgradeStatus};
use granary_runtime::restart::Checked;
use granary_schema::description::Contract;
use granary_services::balance::BalanceService;
use granary_services::balance::{Migration, MigrationList};
use granary_services::cluster::ClusterService;
use granary_services::deploy::{ChangeOptions, DeployService, Deployed};
use granary_services::inspect::InspectService;
use granary_services::inspect::{KeyPage, LogCursor, LogPage};
use granary_services::query::QueryService;
use granary_services::query::{QueryOrder, QueryResult, Row};
use granary_services::restart::BinaryStatus;
use granary_services::restart::RestartService;
use granary_services::tickets::Tickets;
use granary_services::upgrade::{UpgradeService, upgrade_failure};
use serde_json::json;

/// The one type that is deployed.
const TYPE: &str = "counter";

pub(crate) struct Services {
    real: Arc<granary_services::Services>,
    pub(crate) calls: Scripted<Calls>,
    pub(crate) tickets: Scripted<Tickets>,
    pub(crate) inspect: Scripted<InspectService>,
    pub(crate) deploy: Scripted<DeployService>,
    pub(crate) upgrade: Scripted<UpgradeService>,
    pub(crate) query: Scripted<QueryService>,
    pub(crate) cluster: Scripted<ClusterService>,
    pub(crate) balance: Scripted<BalanceService>,
    pub(crate) restart: Scripted<RestartService>,
}

/// A service, and what its script remembers.
pub(crate) struct Scripted<S> {
    real: Arc<S>,
    pub(crate) calls: Mutex<Vec<Invocation>>,
    deployed: Mutex<Vec<Vec<u8>>>,
    sweeping: Mutex<bool>,
    /// Log records, numbered from 0.
    pub(crate) written: Mutex<Vec<LogRecord>>,
}

/// The parts of a query's result.
pub(crate) struct Query(std::vec::IntoIter<QueryResult>);

impl Services {
    pub(crate) fn over(real: Arc<granary_services::Services>) -> Arc<Services> {
        Arc::new(Services {
            calls: Scripted::over(&real.calls),
            tickets: Scripted::over(&real.tickets),
            inspect: Scripted::over(&real.inspect),
            deploy: Scripted::over(&real.deploy),
            upgrade: Scripted::over(&real.upgrade),
            query: Scripted::over(&real.query),
            cluster: Scripted::over(&real.cluster),
            balance: Scripted::over(&real.balance),
            restart: Scripted::over(&real.restart),
            real,
        })
    }
}

impl Deref for Services {
    type Target = granary_services::Services;

    fn deref(&self) -> &Self::Target {
        &self.real
    }
}

impl<S> Scripted<S> {
    fn over(real: &Arc<S>) -> Scripted<S> {
        Scripted {
            real: real.clone(),
            calls: Mutex::default(),
            deployed: Mutex::default(),
            sweeping: Mutex::default(),
            written: Mutex::default(),
        }
    }
}

impl<S> Deref for Scripted<S> {
    type Target = Arc<S>;

    fn deref(&self) -> &Arc<S> {
        &self.real
    }
}

impl Query {
    pub(crate) async fn next(&mut self) -> Result<Option<QueryResult>, CallFailure> {
        Ok(self.0.next())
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

impl Scripted<Calls> {
    pub(crate) async fn authorize(&self, asked: Authorization<'_>) -> Result<(), CallFailure> {
        contract().admit(asked.user, asked.grain, asked.action).map(drop)
    }

    pub(crate) async fn invoke_in_order(
        &self,
        call: Invocation,
        _: Option<&granary_runtime::calls::PipelinedCall>,
    ) -> Reply {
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
                aftermath: None,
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

    pub(crate) async fn post(&self, call: Invocation, _: Duration) -> Reply {
        self.invoke_in_order(call, None).await
    }

    pub(crate) async fn delete(&self, _: Deletion) -> Reply {
        reply(Ok(Vec::new()))
    }
}

impl Scripted<Tickets> {
    pub(crate) fn issue(&self, token: String) -> Result<String, CallFailure> {
        Ok(format!("ticket-{token}"))
    }

    pub(crate) async fn redeem(&self, ticket: &str) -> Option<String> {
        ticket.strip_prefix("ticket-").map(str::to_owned)
    }
}

impl Scripted<InspectService> {
    pub(crate) async fn last_turns(&self, _: &GrainName) -> Result<Vec<TurnRecord>, CallFailure> {
        Ok(vec![TurnRecord {
            ago_ms: 5,
            method: "add".to_owned(),
            took_us: 30,
            commit: Some((7, 100)),
            failure: None,
        }])
    }

    pub(crate) async fn state(&self, grain: &GrainName) -> Result<Option<Vec<u8>>, CallFailure> {
        Ok(Some(match grain.key.as_str() {
            "bytes" => vec![0xff; 5],
            _ => br#"{"n": 340282366920938463463374607431768211455}"#.to_vec(),
        }))
    }

    pub(crate) async fn digest(&self, _: &GrainName) -> Result<Option<String>, CallFailure> {
        Ok(Some("d1".to_owned()))
    }

    pub(crate) async fn status(&self, grain: &GrainName) -> Result<GrainStatus, CallFailure> {
        Ok(GrainStatus {
            r#type: grain.kind.to_string(),
            key: grain.key.to_string(),
            host: "cd".repeat(16),
            exists: true,
            resident: true,
            revision: 3,
            current_revision: 3,
            ballot: 1,
            seq: 7,
            memory_bytes: 131_072,
            parked_bytes: Some(512),
            idle_ms: Some(5),
            durability: "relaxed".to_owned(),
            upgrade_failure: Some(upgrade_failure(&stuck())),
            ..GrainStatus::default()
        })
    }

    pub(crate) async fn list(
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

    /// All records that were written, by a host that a second one never answers.
    pub(crate) async fn logs(&self, filter: &LogFilter, cursor: Option<&LogCursor>, most: usize) -> LogPage {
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

    pub(crate) fn memory(&self) -> Memory {
        Memory {
            budget_bytes: 1000,
            taken_bytes: 600,
            ..Memory::default()
        }
    }
}

impl Scripted<DeployService> {
    pub(crate) async fn deploy(
        &self,
        kind: GrainType,
        bytes: Vec<u8>,
        options: ChangeOptions,
    ) -> Result<(Deployed, bool), CallFailure> {
        if bytes == b"breaking" && !options.allows_breaking {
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

    pub(crate) async fn delete_type(&self, _: &GrainType) -> Result<bool, CallFailure> {
        Ok(false)
    }

    pub(crate) fn history(&self, _: &GrainType) -> Vec<RevisionSummary> {
        let revision = |number: u32, follows: u32| RevisionSummary {
            revision: Revision(number),
            module: ModuleHash([number as u8; 32]),
            at_ms: number.into(),
            is_current: number == 3,
            follows: Revision(follows),
        };
        vec![revision(1, 0), revision(2, 1), revision(3, 1)]
    }

    pub(crate) async fn find(&self, kind: &GrainType) -> Result<Deployed, CallFailure> {
        if kind.as_str() == TYPE {
            return Ok(deployed());
        }
        Err(CallFailure::before(Code::UnknownType, format!("no `{kind}`")))
    }

    pub(crate) fn all(&self) -> Vec<Deployed> {
        vec![deployed()]
    }
}

impl Scripted<UpgradeService> {
    fn upgrade_of(&self, kind: &GrainType) -> UpgradeStatus {
        UpgradeStatus {
            kind: kind.clone(),
            revision: Revision(3),
            progress: UpgradeProgress {
                held: Default::default(),
                total: 10,
                moved: 5,
                failed: 1,
                left: 4,
                running: *self.sweeping.lock().unwrap(),
                stuck: 2,
                failures: vec![stuck()],
            },
        }
    }

    pub(crate) async fn upgrade(&self, kind: &GrainType) -> Result<UpgradeStatus, CallFailure> {
        *self.sweeping.lock().unwrap() = true;
        Ok(self.upgrade_of(kind))
    }

    pub(crate) async fn upgrade_status(&self, kind: &GrainType) -> Result<UpgradeStatus, CallFailure> {
        Ok(self.upgrade_of(kind))
    }

    pub(crate) async fn upgrade_statuses(&self, kinds: &[GrainType]) -> Result<Vec<UpgradeStatus>, CallFailure> {
        Ok(kinds.iter().map(|kind| self.upgrade_of(kind)).collect())
    }
}

impl Scripted<QueryService> {
    /// One grain, and a host that doesn't answer.
    pub(crate) async fn query(&self, order: QueryOrder) -> Result<Query, CallFailure> {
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
        let failure = QueryFailure {
            key: "b".into(),
            code: "trap".into(),
            detail: "it trapped".into(),
        };
        let parts = vec![
            QueryResult::Rows(rows),
            QueryResult::End(completeness, vec![failure], Vec::new()),
        ];
        Ok(Query(parts.into_iter()))
    }
}

impl Scripted<ClusterService> {
    pub(crate) async fn token(&self, holds: Duration) -> Result<String, CallFailure> {
        Ok(format!("granary-join-for-{}", holds.as_secs()))
    }

    pub(crate) async fn rotate(&self) -> Result<usize, CallFailure> {
        Ok(3)
    }
}

impl Scripted<BalanceService> {
    pub(crate) async fn migrate(&self, _: &GrainName, _: HostId) -> Result<u64, CallFailure> {
        Ok(1234)
    }

    pub(crate) async fn migrations(&self, planned: bool) -> MigrationList {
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
}

impl Scripted<RestartService> {
    pub(crate) async fn binary(&self, _: HostId) -> Result<BinaryStatus, CallFailure> {
        Ok(BinaryStatus {
            release: ReleaseNumber(1, 2, 3),
            uptime: Duration::from_millis(4),
            is_back: false,
            not_ready: Some("it's a script".to_owned()),
        })
    }

    pub(crate) async fn restart(&self, _: Option<HostId>, program: Option<PathBuf>) -> Result<Checked, CallFailure> {
        Ok(Checked {
            program: program.unwrap_or("granary".into()),
            keeps_memories: true,
        })
    }
}
