//! A host without HTTP, with storage in memory, and a guest with a switch for each step of an upgrade.

use std::sync::Arc;
use std::time::Duration;

use granary_base::clock::Clock;
use granary_base::threads::Background;
use granary_core::api::Code;
use granary_core::commit::Delta;
use granary_core::id::{GrainKey, GrainName, GrainType, ModuleHash, RequestId, Revision};
use granary_core::message::Reply;
use granary_runtime::activation::Catalog;
use granary_runtime::calls::{Calls, Deletion, Freshness, IdempotencyKey, Invocation};
use granary_runtime::modules::{Modules, UpgradeProgress};
use granary_runtime::restart::restarter;
use granary_services::Services;
use granary_storage::{MemoryStorage, Storage};

/// A type with one digit as state. `add` takes a digit, `get` only reads.
#[derive(Clone)]
pub(super) struct Guest {
    pub(super) version: u32,
    pub(super) durability: &'static str,
    pub(super) methods: &'static str,
    pub(super) save: &'static str,
    pub(super) load: &'static str,
    pub(super) check: &'static str,
}

pub(super) const METHODS: &str =
    r#"{"name":"add","kind":"write","params":[{"name":"n"}]},{"name":"get","kind":"read"}"#;
/// State of version 1 is the digit, of version 2 the digit and a mark.
pub(super) const SAVE_1: &str = "(call $ok (i32.const 66000) (i32.const 1))";
pub(super) const SAVE_2: &str =
    "(i32.store8 (i32.const 66001) (i32.const 33)) (call $ok (i32.const 66000) (i32.const 2))";
/// Takes a state of either version; the length tells whether the version that comes with it is the right one.
pub(super) const LOAD: &str = "
    (if (i32.ne (local.get $len) (local.get $version)) (then unreachable))
    (i32.store8 (i32.const 66000) (i32.load8_u (local.get $ptr)))
    (call $ok (i32.const 0) (i32.const 0))";
pub(super) const PASS: &str = "(call $ok (i32.const 0) (i32.const 0))";
pub(super) const TRAP: &str = "unreachable";
/// A `fault` of kind guest-error with the message `no`.
pub(super) const REFUSE: &str = "
    (memory.fill (i32.const 65536) (i32.const 0) (i32.const 64))
    (i32.store8 (i32.const 65536) (i32.const 1))
    (i32.store8 (i32.const 65540) (i32.const 2))
    (i32.store (i32.const 65544) (i32.const 66050))
    (i32.store (i32.const 65548) (i32.const 2))
    (i32.const 65536)";

impl Guest {
    pub(super) fn first() -> Guest {
        Guest {
            version: 1,
            durability: "committed",
            methods: METHODS,
            save: SAVE_1,
            load: LOAD,
            check: PASS,
        }
    }

    pub(super) fn second() -> Guest {
        Guest {
            version: 2,
            save: SAVE_2,
            ..Guest::first()
        }
    }

    pub(super) fn wasm(&self) -> Vec<u8> {
        let Guest {
            version,
            durability,
            methods,
            save,
            load,
            check,
        } = self;
        let document = format!(
            r#"{{"name":"digit","durability":"{durability}","edition":3,"version":{version},"methods":[{methods}]}}"#
        );
        let (data, len) = (document.replace('"', "\\\"").replace('\n', " "), document.len());
        let handler = "granary:grain/handler@0.1.0";
        let text = format!(
            r#"(module
  (memory (export "memory") 2)
  (global $__stack_pointer (mut i32) (i32.const 65536))
  (global $heap (mut i32) (i32.const 80000))
  (data (i32.const 66050) "no")
  (data (i32.const 66100) "{data}")
  (func $ok (param $ptr i32) (param $len i32) (result i32)
    (i32.store8 (i32.const 65536) (i32.const 0))
    (i32.store (i32.const 65540) (local.get $ptr))
    (i32.store (i32.const 65544) (local.get $len))
    (i32.const 65536))
  (func (export "cabi_realloc") (param i32 i32 i32) (param $new i32) (result i32)
    (global.set $heap (i32.add (global.get $heap) (i32.add (local.get $new) (i32.const 8))))
    (i32.sub (global.get $heap) (i32.add (local.get $new) (i32.const 8))))
  (func (export "{handler}#describe") (result i32)
    (i32.store (i32.const 65536) (i32.const 66100))
    (i32.store (i32.const 65540) (i32.const {len}))
    (i32.const 65536))
  (func (export "{handler}#call") (param i32 i32 i32 i32) (param $mp i32) (param $ml i32) (param $ap i32) (param $al i32) (result i32)
    (if (i32.eq (i32.load8_u (local.get $mp)) (i32.const 97))
      (then (i32.store8 (i32.const 66000)
        (i32.add (i32.load8_u (i32.const 66000)) (i32.sub (i32.load8_u offset=1 (local.get $ap)) (i32.const 48))))))
    (i32.store8 (i32.const 66016) (i32.add (i32.load8_u (i32.const 66000)) (i32.const 48)))
    (call $ok (i32.const 66016) (i32.const 1)))
  (func (export "cabi_post_{handler}#call") (param i32) (global.set $heap (i32.const 80000)))
  (func (export "{handler}#save") (result i32) {save})
  (func (export "{handler}#load") (param i32 i32 i32 i32) (param $version i32) (param $ptr i32) (param $len i32) (result i32) {load})
  (func (export "{handler}#check") (param i32 i32 i32 i32) (result i32) {check})
)"#
        );
        wat::parse_str(text).unwrap()
    }
}

/// How long the host has been up: longer than it keeps replies for repeated calls.
pub(super) const UPTIME: Duration = Duration::from_secs(3600);

pub(super) struct World {
    pub(super) storage: Arc<MemoryStorage>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) modules: Modules,
    pub(super) calls: Arc<Calls>,
    pub(super) services: Arc<Services>,
}

impl World {
    pub(super) async fn new() -> World {
        let (calls, storage) = granary_runtime::testing::in_memory(Clock::started_before(UPTIME)).await;
        let background = Background::start().unwrap();
        World {
            storage,
            services: Services::new(calls.clone(), None, (restarter().0, false), (None, None), background),
            catalog: calls.catalog.clone(),
            modules: calls.catalog.parts.modules.clone(),
            calls,
        }
    }

    pub(super) async fn deploy(&self, guest: &Guest) -> Revision {
        let deployment = self.modules.deploy(kind(), guest.wasm()).await.unwrap();
        deployment.revision
    }

    pub(super) async fn ask(&self, key: &str, method: &str, args: &str) -> Reply {
        let call = Invocation {
            identity: Default::default(),
            span: None,
            freshness: Freshness::default(),
            id: RequestId([7; 16]),
            grain: grain(key),
            method: method.to_owned(),
            is_mounted: false,
            args: args.as_bytes().to_vec(),
            timeout: Duration::from_secs(30),
            idempotency: None,
        };
        self.calls.invoke(call).await
    }

    /// Deletes a grain, under a key if there is one.
    pub(super) async fn delete(&self, key: &str, idempotency: Option<&str>) {
        let deletion = Deletion {
            precondition: None,
            id: RequestId([1; 16]),
            grain: grain(key),
            timeout: Duration::from_secs(10),
            idempotency: idempotency.map(|key| IdempotencyKey {
                scope: String::new(),
                key: key.to_owned(),
            }),
        };
        let reply = self.calls.delete(deletion).await;
        assert_eq!(reply.result, Ok(b"null".to_vec()));
    }

    /// Calls a grain. Returns the value, and the revision that gave it.
    pub(super) async fn call(&self, key: &str, method: &str, args: &str) -> (String, u32) {
        let reply = self.ask(key, method, args).await;
        (String::from_utf8(reply.result.unwrap()).unwrap(), reply.revision.0)
    }

    pub(super) async fn add(&self, key: &str, n: u8) -> (String, u32) {
        self.call(key, "add", &format!("[{n}]")).await
    }

    pub(super) async fn get(&self, key: &str) -> (String, u32) {
        self.call(key, "get", "[]").await
    }

    /// Returns a grain's stored state in one delta, with its module.
    pub(super) fn stored(&self, key: &str) -> (ModuleHash, Delta) {
        let stored = self.storage.load(&grain(key)).unwrap().unwrap();
        (stored.head.module, Delta::merge(&stored.parts).unwrap())
    }

    pub(super) async fn failure(&self, key: &str) -> Option<(Code, String)> {
        let failure = self
            .services
            .inspect
            .status(&grain(key))
            .await
            .unwrap()
            .upgrade_failure?;
        Some((Code::from_word(&failure.code)?, failure.reason))
    }

    pub(super) async fn upgrade_status(&self) -> UpgradeProgress {
        self.services.upgrade.upgrade_status(&kind()).await.unwrap().progress
    }

    /// Upgrades all grains. Returns (total, moved, failed).
    pub(super) async fn bulk_upgrade(&self) -> (u64, u64, u64) {
        self.services.upgrade.upgrade(&kind()).await.unwrap();
        loop {
            let status = self.upgrade_status().await;
            if !status.running {
                assert_eq!(status.left, 0);
                return (status.total, status.moved, status.failed);
            }
            tokio::task::yield_now().await;
        }
    }
}

pub(super) fn kind() -> GrainType {
    GrainType::new("digit").unwrap()
}

pub(super) fn grain(key: &str) -> GrainName {
    GrainName::new(kind(), GrainKey::new(key).unwrap())
}

pub(super) fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.unwrap().block_on(test);
}

pub(super) fn of(value: &str, revision: u32) -> (String, u32) {
    (value.to_owned(), revision)
}
