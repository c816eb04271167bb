//! The simulated application's code. `releases` has its description.
//!
//! | Type | Exercises |
//! |---|---|
//! | `mailbox` | Messages, schedules, dead letters and deletion |
//! | `till`, `bank`, `kiosk` | Deliveries that call other grains, and are retried |
//! | `worker`, `flow` | Tasks and workflows |
//! | `saga`, `shop`, `depot` | Tasks whose calls are repeated |
//! | `member` | Rows and unique values |
//! | `room` | Sockets and pipelined calls |
//! | `account` | Transactions, in which members take part too |
//! | `page` | Live reads |
//! | `folder` | Blobs |

mod accounts;
mod folders;
mod imports;
mod pages;
mod sagas;
mod tasks;

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::commit::Delta;
use granary_core::guest::wit::tasks::{Report, Step};
use granary_core::guest::{Answer, Fault, FaultKind, GuestEffect, TurnFailure, TurnHost};
use granary_core::id::GrainName;
use granary_core::system::Row;
use granary_core::system::Timing;
use granary_grain::deployed::Deployed;
use granary_grain::environment::{Environment, Guest, Stepped};
use granary_grain::rows::ahead;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::accounts::Account;
use self::folders::Files;
pub(super) use self::folders::{Change, MAX_BYTES, files_of};
use self::imports::Imports;
pub(super) use self::pages::{PAGE_ROWS, Shown};
use self::sagas::Suspended;
pub(super) use self::sagas::{Pace, Saga, SagaEnding};
use self::tasks::Function;
use super::Sim;
use super::oracle::Event;
use super::releases::{Release, UNIQUE_NAMES, grain};

/// One in so many messages and calls always traps.
const POISON: u64 = 29;

/// A grain's state. Each commit has all of it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Memory {
    name: Option<String>,
    /// Differs in all rows of a run.
    stamp: u64,
    tasks: BTreeMap<String, Function>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    sagas: BTreeMap<String, Suspended>,
    pub(super) account: Account,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) files: Files,
}

/// The code of one revision with one grain's memory.
pub(super) struct Instance {
    sim: Sim,
    grain: GrainName,
    release: Release,
    /// Those of a grain's own instance, with its revision.
    pub(super) surroundings: Option<(Arc<dyn Environment>, Arc<Deployed>)>,
    pub(super) memory: Memory,
    pub(super) events: Vec<Event>,
    /// The memory before the turn.
    before: Memory,
    /// Whether the turn has changes for its own commit.
    pub(super) has_changes: bool,
}

/// Why a method has no result.
enum Stop {
    Fault(Fault),
    Trap,
}

impl Memory {
    pub(super) fn of(delta: &Delta) -> Memory {
        let bytes = Vec::from_iter(delta.globals.iter().flat_map(|global| global.to_le_bytes()));
        serde_json::from_slice(&bytes).expect("a commit has the memory that its turn has left")
    }

    pub(super) fn to_delta(&self) -> Delta {
        let json = serde_json::to_vec(self).expect("a memory can be serialized");
        let global =
            |chunk: &[u8]| u128::from_le_bytes(std::array::from_fn(|at| chunk.get(at).copied().unwrap_or(b' ')));
        Delta {
            memory_len: 1 << 16,
            globals: json.chunks(16).map(global).collect(),
            ..Delta::default()
        }
    }

    /// A suspended function is no part of the state that an upgrade saves.
    pub(super) fn forget_tasks(&mut self) {
        self.tasks.clear();
        self.sagas.clear();
    }
}

impl Guest for Instance {
    async fn call(
        &mut self,
        host: Arc<dyn TurnHost>,
        _: &str,
        _: &str,
        method: &str,
        args: &[u8],
    ) -> Result<Answer, TurnFailure> {
        let (host, args) = (Imports(host), serde_json::from_slice(args).expect("arguments are JSON"));
        let result = match (method, self.grain.kind.as_str()) {
            ("", _) => Ok(Value::Null),
            ("quit", _) => host.effect(GuestEffect::DeleteSelf).await,
            (_, "account") | ("write" | "read", "member") => self.follow(&host, &args).await,
            (_, "folder") => self.folder(&host, method, &args).await,
            (_, "page") => pages::show(&host, &args).await,
            (_, "mailbox" | "worker") => self.mail(&host, method, &args).await,
            (_, "shop" | "depot") => self.apply(&args).await,
            (_, "member") => self.member(&host, method, &args).await,
            ("append", "room") => self.append(&args),
            ("pass_on", "room") => host
                .call(&grain("room", "hall"), "append", &args)
                .await
                .map(|()| Value::Null),
            (_, "room") => self.room(&host, method, &args).await,
            _ => self.payment(&host, method, &args).await,
        };
        match result {
            Ok(value) => Ok(Ok(value.to_string().into_bytes())),
            Err(Stop::Fault(fault)) => Ok(Err(fault)),
            Err(Stop::Trap) => Err(TurnFailure::Trap {
                message: "poison".to_owned(),
                code: "unreachable",
            }),
        }
    }

    async fn step(&mut self, _: Arc<dyn TurnHost>, _: &str, _: &str, step: Step) -> Result<Stepped, TurnFailure> {
        let mut report = Report {
            ready: Vec::new(),
            satisfied: Vec::new(),
            has_passed_condition: false,
            waits: Vec::new(),
            withdrawn: Vec::new(),
            outcome: None,
        };
        let verdict = match self.grain.kind.as_str() {
            "saga" => self.step_saga(&step, &mut report),
            _ => self.step_task(&step, &mut report),
        };
        let verdict = verdict.map_err(|broken| format!("{broken}: {} has got {step:?}", self.grain));
        self.sim.lock().check(verdict);
        Ok(Ok(report))
    }

    fn keep_changes(&mut self, may_commit: bool) -> Result<(), CallFailure> {
        self.has_changes = may_commit;
        Ok(())
    }

    async fn row_ahead(&mut self) -> Result<Option<Row>, CallFailure> {
        let Some((env, running)) = self.surroundings.clone() else {
            return Ok(None);
        };
        let current = env.current();
        let release = self.sim.lock().releases.release(current.revision.0.into());
        let mut copy = Instance::new(self.sim.clone(), self.grain.clone(), release, self.memory.clone());
        self.sim.count("row", "ahead");
        Box::pin(ahead::of_copy(&env, (&running, &current), &mut copy)).await
    }

    fn take_changes(&mut self) -> Option<Delta> {
        std::mem::take(&mut self.has_changes).then(|| self.memory.to_delta())
    }

    fn undo_changes(&mut self) -> bool {
        let is_restored = self.grain.kind.as_str() == "account" && self.sim.percent(60);
        if is_restored {
            self.memory = self.before.clone();
        }
        is_restored
    }
}

impl Instance {
    pub(super) fn new(sim: Sim, grain: GrainName, release: Release, memory: Memory) -> Instance {
        Instance {
            sim,
            grain,
            release,
            surroundings: None,
            before: memory.clone(),
            has_changes: false,
            memory,
            events: Vec::new(),
        }
    }

    fn new_id(&self) -> u64 {
        let mut world = self.sim.lock();
        world.next_number() * POISON + world.below(POISON)
    }

    async fn mail(&mut self, host: &Imports, method: &str, args: &Value) -> Result<Value, Stop> {
        let (given, id) = (args[0].as_u64().unwrap_or(0), self.new_id());
        match method {
            "send" => {
                let (target, delay_ms) = (grain("mailbox", given), if self.sim.percent(15) { 300 } else { 0 });
                self.events.push(if delay_ms > 0 {
                    Event::Delayed(id)
                } else {
                    Event::Sent(target.clone(), id)
                });
                host.send(&target, "receive", &json!([id]), delay_ms).await
            }
            "remind" => {
                self.events.push(Event::Scheduled(id));
                let (timing, args) = (Timing::After(self.sim.below(500)), json!([id]).to_string().into_bytes());
                host.effect(GuestEffect::Schedule {
                    name: format!("n{id}"),
                    timing,
                    method: "receive".to_owned(),
                    args,
                })
                .await
            }
            _ if given.is_multiple_of(POISON) => Err(Stop::Trap),
            "receive" => {
                self.events.push(Event::Ran(given));
                Ok(Value::Null)
            }
            _ => {
                self.sim.sleep_up_to(100).await;
                self.events.push(Event::Added(given));
                Ok(json!(given))
            }
        }
    }

    /// A payment charges two accounts itself, and two through a relay.
    async fn payment(&mut self, host: &Imports, method: &str, args: &Value) -> Result<Value, Stop> {
        let (id, is_fragile) = (
            args[0].as_u64().unwrap_or(0),
            self.sim.lock().conditions.has_fragile_payments,
        );
        // Arguments that differ in each attempt, an account that soon forgets its replies, and a compensation.
        let note = if is_fragile && id % 5 == 1 { self.sim.now().0 } else { 0 };
        let (bank, kiosk) = (grain("bank", 0), grain(if is_fragile { "kiosk" } else { "bank" }, 1));
        let compensates = is_fragile && id % 5 >= 3;
        match method {
            "order" => {
                let (id, till) = (self.new_id(), grain("till", "paying"));
                self.events.push(Event::Sent(till.clone(), id));
                host.send(&till, "pay", &json!([id]), 0).await?;
            }
            "pay" => {
                host.call(&kiosk, "charge", &json!([id, 0, note])).await?;
                let mut rest = host.call(&grain("till", "relay"), "relay", &json!([id])).await;
                if rest.is_ok() {
                    rest = host.call(&bank, "charge", &json!([id, 3, note])).await;
                }
                if rest.is_err() && compensates {
                    // The first failure is passed on, whatever becomes of the refund.
                    _ = host.call(&kiosk, "refund", &json!([id])).await;
                }
                rest?;
                self.events.push(Event::Paid(id));
            }
            "relay" => {
                host.call(&bank, "charge", &json!([id, 1, 0])).await?;
                host.call(&kiosk, "charge", &json!([id, 2, 0])).await?;
            }
            "charge" => self.events.push(Event::Charged(id, args[1].as_u64().unwrap_or(0))),
            _ => self.events.push(Event::Refunded(id)),
        }
        Ok(Value::Null)
    }

    async fn member(&mut self, host: &Imports, method: &str, args: &Value) -> Result<Value, Stop> {
        if method == "row" {
            let name = self
                .memory
                .name
                .as_ref()
                .and_then(|name| self.release.listed_name(name));
            return Ok(match (name, self.memory.stamp) {
                (None, _) => Value::Null,
                (Some(_), stamp) if self.release == Release::Nameless => json!({ "stamp": stamp }),
                (Some(name), stamp) => json!({ "name": name, "stamp": stamp }),
            });
        }
        if method == "reserve" {
            if self.release == Release::Unique {
                host.claim(&self.grain.kind, UNIQUE_NAMES, &args[0]).await?;
            }
            self.sim.sleep_ms(args[1].as_u64().unwrap_or(0)).await;
        }
        (self.memory.name, self.memory.stamp) = (args[0].as_str().map(str::to_owned), self.new_id());
        Ok(Value::Null)
    }

    fn append(&mut self, args: &Value) -> Result<Value, Stop> {
        if args[2] == true {
            return Err(Stop::Trap);
        }
        let number = |at: usize| args[at].as_u64().expect("a number");
        self.events.push(Event::Appended(number(0), number(1)));
        Ok(Value::Null)
    }

    /// Echoes each message, which is its own number.
    async fn room(&mut self, host: &Imports, method: &str, args: &Value) -> Result<Value, Stop> {
        let (socket, text) = (
            args[0].as_str().unwrap_or_default().to_owned(),
            args[1]["text"].as_str(),
        );
        let event = match (method, text) {
            ("open", _) => Event::Accepted(host.accept_socket(&socket).await?),
            (_, Some(text)) => {
                host.send_to_socket(&socket, text).await?;
                Event::Heard(socket, text.parse().expect("a number"))
            }
            _ => Event::Closed(socket),
        };
        self.events.push(event);
        Ok(Value::Null)
    }
}

impl Stop {
    /// A method's own error.
    fn declined() -> Stop {
        Stop::Fault(Fault {
            kind: FaultKind::GuestError,
            message: "as planned".to_owned(),
            error: None,
            status: None,
            code: None,
        })
    }

    /// Passes on the failure of a call or an effect.
    fn failed(code: &str, message: String) -> Stop {
        Stop::Fault(Fault {
            kind: FaultKind::CallFailed,
            message,
            error: None,
            status: None,
            code: Some(code.to_owned()),
        })
    }
}
