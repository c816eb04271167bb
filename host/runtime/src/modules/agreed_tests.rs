//! A finished deploy stays, in whatever order hosts hear of it, and whichever of them starts again. A module that one
//! host or one type lacks keeps no other from theirs.

mod together;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainId, GrainKey, GrainType, HostId, ModuleHash, Revision};
use granary_core::message::Work;
use granary_core::rng::Rng;
use granary_protocol::format_level::FormatLevel;
use granary_storage::{MemoryStorage, SledStorage, Storage, StorageConfig};
use granary_wasm::{Engine, WasmConfig};

use super::{Agreed, Consensus, ConsensusFuture, Modules, Table, TableEdit, UpgradeFailure};
use crate::modules::adapting::adapt_to_host;

const HOSTS: usize = 3;
const MODULES: u64 = 3;
const STEPS: usize = 60;
const SEEDS: u64 = 4;

/// All versions of the table, the first of which is empty.
struct Agreement {
    versions: Mutex<Vec<Table>>,
    bytes: Mutex<BTreeMap<ModuleHash, Vec<u8>>>,
    /// Whether too few hosts answer to say what is agreed on.
    is_silent: AtomicBool,
    /// The revisions that the other hosts keep of every type, if all say so.
    kept: Mutex<Option<BTreeSet<Revision>>>,
    /// Held while no module gets from host to host.
    gate: tokio::sync::Mutex<()>,
    fetches: AtomicUsize,
    /// The host that supplies descriptions.
    peer: Mutex<Option<Modules>>,
}

impl Agreement {
    fn new() -> Arc<Agreement> {
        let modules = (0..MODULES).map(module);
        Arc::new(Agreement {
            versions: Mutex::new(vec![Table::default()]),
            bytes: Mutex::new(modules.map(|bytes| (hash(&bytes), bytes)).collect()),
            is_silent: AtomicBool::default(),
            kept: Mutex::default(),
            gate: tokio::sync::Mutex::default(),
            fetches: AtomicUsize::new(0),
            peer: Mutex::default(),
        })
    }

    fn version(&self, version: usize) -> Agreed {
        let table = self.versions.lock().unwrap()[version].clone();
        let version = version as u64;
        Agreed { version, table }
    }

    /// Takes the module from all hosts.
    fn lose(&self, n: u64) {
        self.bytes.lock().unwrap().remove(&hash(&module(n)));
    }

    fn find(&self, n: u64) {
        self.bytes.lock().unwrap().insert(hash(&module(n)), module(n));
    }

    fn last(&self) -> usize {
        self.versions.lock().unwrap().len() - 1
    }

    fn current(&self, version: usize) -> Revision {
        self.version(version).table.row(&kind()).1
    }
}

impl Consensus for Agreement {
    fn format_level(&self) -> FormatLevel {
        FormatLevel::NEWEST
    }

    fn edit(&self, change: TableEdit) -> ConsensusFuture<'_, Result<Agreed, CallFailure>> {
        Box::pin(async move {
            {
                let mut versions = self.versions.lock().unwrap();
                let next = change(versions.last().unwrap());
                versions.extend(next);
            }
            // Others get in between, as on a network.
            tokio::task::yield_now().await;
            Ok(self.version(self.last()))
        })
    }

    fn read(&self) -> ConsensusFuture<'_, Result<Agreed, CallFailure>> {
        if self.is_silent.load(Ordering::SeqCst) {
            return Box::pin(async { Err(CallFailure::before(Code::NoQuorum, "nobody answers")) });
        }
        self.edit(Arc::new(|_| None))
    }

    fn poll(&self, _: HostId, version: u64) -> ConsensusFuture<'_, Option<Agreed>> {
        let newest = Some(self.version(self.last())).filter(|newest| newest.version > version);
        Box::pin(std::future::ready(newest))
    }

    fn fetch(&self, module: ModuleHash) -> ConsensusFuture<'_, Option<Vec<u8>>> {
        Box::pin(async move {
            self.fetches.fetch_add(1, Ordering::SeqCst);
            let _open = self.gate.lock().await;
            self.bytes.lock().unwrap().get(&module).cloned()
        })
    }

    fn describe(&self, kind: &GrainType, revision: Revision) -> ConsensusFuture<'_, Option<Vec<u8>>> {
        let peer = self.peer.lock().unwrap().clone();
        Box::pin(std::future::ready(
            peer.and_then(|peer| peer.description(kind, revision)),
        ))
    }

    fn kept(&self, _: &GrainType) -> ConsensusFuture<'_, Option<BTreeSet<Revision>>> {
        Box::pin(async move { self.kept.lock().unwrap().clone() })
    }
}

fn kind() -> GrainType {
    GrainType::new("digit").unwrap()
}

fn hash(module: &[u8]) -> ModuleHash {
    ModuleHash(*blake3::hash(module).as_bytes())
}

fn module(n: u64) -> Vec<u8> {
    let document = format!(
        r#"{{"name":"digit","durability":"committed","edition":3,"version":1,"doc":"{n}","methods":[{{"name":"get","kind":"read"}},{{"name":"only{n}","kind":"read"}}]}}"#
    );
    let (data, len) = (document.replace('"', "\\\""), document.len());
    let handler = "granary:grain/handler@0.1.0";
    let text = format!(
        r#"(module
  (memory (export "memory") 2)
  (global $__stack_pointer (mut i32) (i32.const 65536))
  (data (i32.const 66100) "{data}")
  (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 70000))
  (func (export "{handler}#describe") (result i32)
    (i32.store (i32.const 65536) (i32.const 66100))
    (i32.store (i32.const 65540) (i32.const {len}))
    (i32.const 65536))
  (func (export "{handler}#call") (param i32 i32 i32 i32 i32 i32 i32 i32) (result i32) unreachable)
  (func (export "{handler}#save") (result i32) unreachable)
  (func (export "{handler}#load") (param i32 i32 i32 i32 i32 i32 i32) (result i32) unreachable)
  (func (export "{handler}#check") (param i32 i32 i32 i32) (result i32) unreachable)
)"#
    );
    wat::parse_str(text).unwrap()
}

fn engine() -> Arc<Engine> {
    let config = WasmConfig {
        max_instances: 4,
        memory_limit: 1 << 20,
        turn_cpu: Duration::from_secs(1),
        ..WasmConfig::default()
    };
    Engine::new(&config).unwrap()
}

struct Host {
    storage: Arc<MemoryStorage>,
    modules: Modules,
    /// The newest version that the host has had.
    had: usize,
}

impl Host {
    async fn start(engine: &Arc<Engine>, agreement: &Arc<Agreement>, storage: Arc<MemoryStorage>, had: usize) -> Host {
        let modules = Modules::open(engine.clone(), storage.clone()).await.unwrap();
        modules.set_consensus(agreement.clone());
        Host { storage, modules, had }
    }

    /// A new host that hears of what is agreed on.
    async fn join(engine: &Arc<Engine>, agreement: &Arc<Agreement>) -> (Host, Result<(), CallFailure>) {
        let host = Host::start(engine, agreement, MemoryStorage::new(), 0).await;
        let adopted = host.adopt(agreement).await;
        (host, adopted)
    }

    async fn adopt(&self, agreement: &Agreement) -> Result<(), CallFailure> {
        self.modules.adopt(&agreement.version(agreement.last())).await
    }

    async fn deploy(&self, kind: &GrainType, n: u64) -> Revision {
        let made = self.modules.deploy(kind.clone(), module(n)).await.unwrap();
        made.revision
    }

    /// The revisions that the host keeps.
    fn stored(&self) -> Vec<u32> {
        let records = self.storage.revisions().unwrap();
        records.iter().map(|record| record.revision.0).collect()
    }

    /// Checks that the host is at an agreed version, none older than before.
    fn check(&mut self, agreement: &Agreement) {
        let adopted = self.modules.adopted() as usize;
        let current = self
            .modules
            .current(&kind())
            .map_or(Revision(0), |current| current.revision);
        let stored = self
            .storage
            .currents()
            .unwrap()
            .first()
            .map_or(Revision(0), |(_, revision)| *revision);
        assert_eq!(current, stored, "what runs is what a start would find");
        if adopted == 0 {
            assert_eq!(
                current,
                agreement.current(self.had),
                "as it was before it started again"
            );
        } else {
            assert!(
                adopted >= self.had,
                "it went back from version {} to {adopted}",
                self.had
            );
            assert_eq!(current, agreement.current(adopted), "version {adopted}");
            self.had = adopted;
        }
    }
}

/// One of the things that happen to a host, several at a time.
async fn act(modules: Modules, agreement: Arc<Agreement>, draw: u64) {
    match draw % 4 {
        0 | 1 => {
            let n = draw / 4 % MODULES;
            let made = modules.deploy(kind(), module(n)).await.unwrap();
            assert_eq!(made.module, hash(&module(n)));
        }
        // There may be no earlier revision, or others were faster.
        2 => drop(modules.rollback(kind()).await),
        // A late message about a version.
        _ => {
            let version = (draw / 4) as usize % (agreement.last() + 1);
            modules.adopt(&agreement.version(version)).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_revision_that_a_host_has_had_is_followed_by_later_ones_only() {
    let engine = engine();
    for seed in 0..SEEDS {
        let agreement = Agreement::new();
        let mut rng = Rng::new(seed);
        let mut hosts = Vec::new();
        for _ in 0..HOSTS {
            hosts.push(Host::start(&engine, &agreement, MemoryStorage::new(), 0).await);
        }
        for _ in 0..STEPS {
            let at = rng.below(HOSTS as u64) as usize;
            if rng.below(6) == 0 {
                let Host { storage, had, .. } = hosts.swap_remove(at);
                hosts.push(Host::start(&engine, &agreement, storage, had).await);
            } else {
                let mut acts = tokio::task::JoinSet::new();
                for _ in 0..1 + rng.below(3) {
                    let host = &hosts[rng.below(HOSTS as u64) as usize];
                    acts.spawn(act(host.modules.clone(), agreement.clone(), rng.below(1 << 20)));
                }
                acts.join_all().await;
            }
            hosts.iter_mut().for_each(|host| host.check(&agreement));
        }
        assert!(agreement.last() > STEPS / 4, "revisions were made");
    }
}

#[tokio::test]
async fn a_call_of_an_unknown_type_waits_for_nobodys_module() {
    let (engine, agreement) = (engine(), Agreement::new());
    let maker = Host::start(&engine, &agreement, MemoryStorage::new(), 0).await;
    maker.modules.deploy(kind(), module(0)).await.unwrap();
    let other = Host::start(&engine, &agreement, MemoryStorage::new(), 0).await;
    let shut = agreement.gate.lock().await;
    let (modules, agreed) = (other.modules.clone(), agreement.version(1));
    let adopting = tokio::spawn(async move { modules.adopt(&agreed).await });
    while agreement.fetches.load(Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
    // Nor does the call wait for a deploy on this host.
    let _deploying = other.modules.without_deploys().await;
    let strange = other.modules.find(&GrainType::new("strange").unwrap()).await;
    assert_eq!(strange.err().map(|failure| failure.code), Some(Code::UnknownType));
    let modules = other.modules.clone();
    let known = tokio::spawn(async move { modules.find(&kind()).await.map(|revisions| revisions.revision()) });
    tokio::task::yield_now().await;
    assert!(!known.is_finished(), "this one is on its way");
    drop(shut);
    assert_eq!(known.await.unwrap().ok(), Some(Revision(1)));
    adopting.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_module_that_no_host_has_any_more_stops_no_deploy() {
    let (engine, agreement) = (engine(), Agreement::new());
    let (maker, _) = Host::join(&engine, &agreement).await;
    for n in 0..2 {
        maker.deploy(&kind(), n).await;
    }
    agreement.lose(0);
    let (other, adopted) = Host::join(&engine, &agreement).await;
    assert_eq!(adopted, Ok(()));
    assert_eq!(other.deploy(&kind(), 2).await, Revision(3));
}

#[tokio::test]
async fn a_type_that_can_not_be_made_ready_keeps_no_other_from_it() {
    let (engine, agreement) = (engine(), Agreement::new());
    let (maker, _) = Host::join(&engine, &agreement).await;
    let lost = GrainType::new("a").unwrap();
    maker.deploy(&lost, 0).await;
    maker.deploy(&kind(), 1).await;
    agreement.lose(0);
    let (other, adopted) = Host::join(&engine, &agreement).await;
    assert_eq!(adopted.unwrap_err().code, Code::NoQuorum);
    assert_eq!(other.modules.current(&kind()).unwrap().revision, Revision(1));
    assert_eq!(other.deploy(&kind(), 2).await, Revision(2));
    // The type exists, and a deploy of its module makes it good.
    assert_eq!(other.modules.find(&lost).await.unwrap_err().code, Code::NoQuorum);
    assert_eq!(other.deploy(&lost, 0).await, Revision(1));
    assert_eq!(other.adopt(&agreement).await, Ok(()));
}

#[tokio::test]
async fn older_revisions_come_later_and_the_current_one_stays_current() {
    let (engine, agreement) = (engine(), Agreement::new());
    let (maker, _) = Host::join(&engine, &agreement).await;
    for n in 0..3 {
        maker.deploy(&kind(), n).await;
    }
    maker.modules.rollback(kind()).await.unwrap();
    let (other, _) = Host::join(&engine, &agreement).await;
    assert_eq!(other.stored(), [2]);
    agreement.lose(0);
    other.modules.fetch_missing().await;
    agreement.find(0);
    other.modules.fetch_missing().await;
    assert_eq!(other.stored(), [1, 2, 3]);
    assert_eq!(other.storage.currents().unwrap(), [(kind(), Revision(2))]);
}

#[tokio::test]
async fn the_table_forgets_what_no_host_keeps() {
    let (engine, agreement) = (engine(), Agreement::new());
    let (maker, _) = Host::join(&engine, &agreement).await;
    for n in 0..3 {
        maker.deploy(&kind(), n).await;
    }
    let (other, _) = Host::join(&engine, &agreement).await;
    let agreed = || {
        let (records, _) = agreement.version(agreement.last()).table.row(&kind());
        records.iter().map(|record| record.revision.0).collect::<Vec<_>>()
    };
    other.deploy(&kind(), 0).await;
    assert_eq!(agreed(), [1, 2, 3, 4], "not all hosts have said what they keep");
    *agreement.kept.lock().unwrap() = Some(BTreeSet::from([Revision(2)]));
    other.deploy(&kind(), 1).await;
    assert_eq!(agreed(), [2, 3, 4, 5]);
}

#[tokio::test]
async fn a_host_that_missed_a_deploy_serves_grains_that_were_upgraded() {
    let (engine, agreement) = (engine(), Agreement::new());
    let (maker, _) = Host::join(&engine, &agreement).await;
    maker.deploy(&kind(), 0).await;
    let (other, _) = Host::join(&engine, &agreement).await;
    let revisions = other.modules.find(&kind()).await.unwrap();
    for n in 1..3 {
        let made = maker.deploy(&kind(), n).await;
        assert_eq!(revisions.revision(), Revision(n as u32), "nobody has told it");
        let found = other
            .modules
            .revision(&revisions, made, hash(&module(n)))
            .await
            .unwrap();
        assert_eq!((found.revision, revisions.revision()), (made, made));
    }
}

#[tokio::test]
async fn a_grain_whose_module_is_away_may_be_served_elsewhere_and_is_not_upgraded_here() {
    let (engine, agreement) = (engine(), Agreement::new());
    let (maker, _) = Host::join(&engine, &agreement).await;
    maker.deploy(&kind(), 0).await;
    let (other, _) = Host::join(&engine, &agreement).await;
    let revisions = other.modules.find(&kind()).await.unwrap();
    let made = maker.deploy(&kind(), 1).await;
    agreement.lose(1);
    let failed = other.modules.revision(&revisions, made, hash(&module(1))).await;
    assert_eq!(failed.unwrap_err().code, Code::NoQuorum);
    assert_eq!(
        revisions.revision(),
        Revision(0),
        "the first one isn't what grains are upgraded to"
    );
}

/// One host with the module is enough to serve a grain; upgrading it takes more.
#[tokio::test]
async fn a_grain_that_was_upgraded_stays_so_while_too_few_say_what_is_current() {
    let (engine, agreement) = (engine(), Agreement::new());
    let (maker, _) = Host::join(&engine, &agreement).await;
    maker.deploy(&kind(), 0).await;
    let (other, _) = Host::join(&engine, &agreement).await;
    let revisions = other.modules.find(&kind()).await.unwrap();
    let made = maker.deploy(&kind(), 1).await;
    agreement.is_silent.store(true, Ordering::SeqCst);
    let found = other
        .modules
        .revision(&revisions, made, hash(&module(1)))
        .await
        .unwrap();
    // A known version tells the host nothing new.
    let known = agreement.version(agreement.last() - 1);
    assert_eq!(other.modules.adopt(&known).await, Ok(()));
    assert_eq!((found.revision, revisions.revision()), (made, Revision(0)));
    assert_eq!(other.adopt(&agreement).await, Ok(()));
    assert_eq!(revisions.revision(), made);
}

/// The other hosts may have gone on meanwhile, or back.
#[tokio::test]
async fn a_host_that_starts_again_upgrades_no_grain_before_it_knows_what_is_current() {
    let (engine, agreement) = (engine(), Agreement::new());
    let (maker, _) = Host::join(&engine, &agreement).await;
    maker.deploy(&kind(), 0).await;
    maker.deploy(&kind(), 1).await;
    let (other, _) = Host::join(&engine, &agreement).await;
    maker.modules.rollback(kind()).await.unwrap();
    let other = Host::start(&engine, &agreement, other.storage, 0).await;
    let revisions = other.modules.revisions(&kind()).unwrap();
    assert_eq!(
        (revisions.revision(), revisions.current().revision),
        (Revision(0), Revision(2))
    );
    let found = other.modules.find(&kind()).await.unwrap();
    assert_eq!((found.revision(), revisions.revision()), (Revision(1), Revision(1)));
}

#[tokio::test]
async fn whoever_knows_of_a_newer_version_is_not_answered_by_an_older_one() {
    let (engine, agreement) = (engine(), Agreement::new());
    let (maker, _) = Host::join(&engine, &agreement).await;
    maker.deploy(&kind(), 0).await;
    let (other, _) = Host::join(&engine, &agreement).await;
    // The host asks the others, and not again for a while.
    let strange = other.modules.find(&GrainType::new("strange").unwrap()).await;
    assert!(strange.is_err());
    maker.deploy(&kind(), 1).await;
    let revisions = other
        .modules
        .find_as_of(&kind(), maker.modules.adopted())
        .await
        .unwrap();
    assert_eq!(revisions.revision(), Revision(2));
}

#[tokio::test]
async fn grains_stay_stuck_when_a_deploy_is_undone_before_a_host_hears_of_it() {
    let (engine, agreement) = (engine(), Agreement::new());
    let (maker, _) = Host::join(&engine, &agreement).await;
    maker.deploy(&kind(), 0).await;
    maker.deploy(&kind(), 1).await;
    let (other, _) = Host::join(&engine, &agreement).await;
    let revisions = other.modules.find(&kind()).await.unwrap();
    let failure = UpgradeFailure {
        key: GrainKey::new("a").unwrap(),
        revision: Revision(1),
        code: Code::Trap,
        reason: "it trapped".to_owned(),
    };
    revisions.failed_upgrades().note(Revision(2), GrainId([1; 16]), failure);
    maker.deploy(&kind(), 2).await;
    maker.modules.rollback(kind()).await.unwrap();
    assert_eq!(other.adopt(&agreement).await, Ok(()));
    assert_eq!((revisions.history().len(), revisions.revision()), (3, Revision(2)));
    assert_eq!(revisions.failed_upgrades().count(), 1);
}

#[tokio::test]
async fn a_host_serves_on_its_revision_while_the_next_one_is_not_ready() {
    let (engine, agreement) = (engine(), Agreement::new());
    let (maker, _) = Host::join(&engine, &agreement).await;
    maker.deploy(&kind(), 0).await;
    let (other, _) = Host::join(&engine, &agreement).await;
    let revision = maker.deploy(&kind(), 1).await;
    *agreement.peer.lock().unwrap() = Some(maker.modules.clone());
    let call = |method: &str, revision| Work::Call {
        method: method.into(),
        args: b"[]".to_vec(),
        read: true,
        revision,
    };
    let adapt = |mut work: Work| {
        let modules = other.modules.clone();
        tokio::spawn(async move {
            let revisions = modules.find(&kind()).await.unwrap();
            adapt_to_host(&modules, &revisions, &mut work, &Default::default())
                .await
                .map(|()| work)
        })
    };
    let shut = agreement.gate.lock().await;
    let new_method = adapt(call("only1", revision));
    while other.modules.compiling_for().is_none() {
        tokio::task::yield_now().await;
    }
    assert_eq!(
        adapt(call("get", revision)).await.unwrap(),
        Ok(call("get", Revision(1)))
    );
    assert!(!new_method.is_finished());
    drop(shut);
    assert_eq!(new_method.await.unwrap(), Ok(call("only1", revision)));
    assert_eq!(other.modules.compiling_for(), None);
}

#[tokio::test]
async fn a_read_from_just_before_a_deploy_does_not_confirm_the_old_revision() {
    let (engine, agreement) = (engine(), Agreement::new());
    let (maker, _) = Host::join(&engine, &agreement).await;
    maker.deploy(&kind(), 0).await;
    let (other, _) = Host::join(&engine, &agreement).await;
    let used = other.modules.current(&kind()).unwrap().revision;
    for (kind, used) in [(kind(), Some(used)), (GrainType::new("unheard").unwrap(), None)] {
        for _ in 0..2 {
            other.modules.confirm_current(&kind, used).await.unwrap();
        }
        maker.deploy(&kind, 1).await;
        let refused = other.modules.confirm_current(&kind, used).await.unwrap_err();
        assert_eq!(refused.code, Code::Overloaded);
    }
}

#[tokio::test]
async fn a_module_that_is_being_deployed_outlasts_the_last_revision_that_had_it() {
    let (engine, agreement, data) = (engine(), Agreement::new(), tempfile::tempdir().unwrap());
    let storage = SledStorage::open(data.path(), StorageConfig::default()).unwrap();
    let modules = Modules::open(engine.clone(), storage.clone()).await.unwrap();
    modules.set_consensus(agreement.clone());
    let (maker, _) = Host::join(&engine, &agreement).await;
    let adopt = async || modules.adopt(&agreement.version(agreement.last())).await.unwrap();
    let (first, last) = (GrainType::new("a").unwrap(), GrainType::new("z").unwrap());
    for (kind, n) in [(&kind(), 0), (&kind(), 1), (&first, 1), (&last, 1)] {
        maker.deploy(kind, n).await;
        adopt().await;
    }
    maker.deploy(&first, 0).await;
    maker.deploy(&last, 2).await;
    // Both types switch together, so the first one's module has no new record while the last one's is being fetched.
    let (shut, fetches) = (agreement.gate.lock().await, agreement.fetches.load(Ordering::SeqCst));
    let forget = async {
        while agreement.fetches.load(Ordering::SeqCst) == fetches {
            tokio::task::yield_now().await;
        }
        storage.forget_revisions(&kind(), Revision(2)).unwrap();
        let records = storage.revisions().unwrap();
        assert!(records.iter().all(|it| it.module != hash(&module(0))));
        drop(shut);
    };
    tokio::join!(adopt(), forget);
    assert_eq!(modules.current(&first).unwrap().module, hash(&module(0)));
    storage.close();
}
