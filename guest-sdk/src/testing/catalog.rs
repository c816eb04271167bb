//! What a test's host knows: types, grains between their turns, the time, and what is to fail.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::RawCall;
use crate::call::Failure;

use super::effects::Agenda;
use super::fail::Fail;
use super::journal::Journal;
use super::kind::GrainKind;
use super::name::GrainName;
use super::rows::Tables;
use super::schedule::Schedule;
use super::stuck::Pulse;
use super::tasks::Table;
use super::tokens::Issued;
use super::undo::Record;

/// When a test begins: 2026-01-01T00:00:00Z.
const BEGINNING: Duration = Duration::from_secs(1_767_225_600);

#[derive(Debug)]
pub(super) struct Catalog {
    pub(super) schedule: Schedule,
    pub(super) pulse: Arc<Pulse>,
    known: Mutex<Known>,
}

#[derive(Debug)]
pub(super) struct Known {
    pub(super) types: BTreeMap<String, GrainKind>,
    pub(super) grains: BTreeMap<GrainName, Kept>,
    pub(super) failures: BTreeMap<GrainName, Fail>,
    pub(super) journal: Journal,
    /// How many IDs were given to calls without a key. A count, so that a seed reproduces them.
    pub(super) unkeyed_ids: u64,
    pub(super) now: SystemTime,
    pub(super) agenda: Agenda,
    pub(super) tasks: Table,
    pub(super) rows: Tables,
    /// The calls that rolled-back turns made, by the key of the turn's request.
    pub(super) records: BTreeMap<String, Record>,
    pub(super) tokens: BTreeMap<String, Issued>,
    #[cfg(feature = "http")]
    pub(super) served: super::handlers::Served,
}

/// A grain between its turns.
#[derive(Debug, Clone)]
pub(super) struct Kept {
    /// The revision that it is on.
    pub(super) kind: GrainKind,
    pub(super) state: Vec<u8>,
    /// Replies to calls under an idempotency key, for their repeats.
    pub(super) replies: BTreeMap<String, Replied>,
}

#[derive(Debug, Clone)]
pub(super) struct Replied {
    pub(super) call: RawCall,
    pub(super) reply: Result<Vec<u8>, Failure>,
}

impl Catalog {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            schedule: Schedule::new(seed),
            pulse: Pulse::watched(),
            known: Mutex::new(Known {
                types: BTreeMap::new(),
                grains: BTreeMap::new(),
                failures: BTreeMap::new(),
                journal: Journal::default(),
                unkeyed_ids: 0,
                now: UNIX_EPOCH + BEGINNING,
                agenda: Agenda::default(),
                tasks: Table::default(),
                rows: Tables::default(),
                records: BTreeMap::new(),
                tokens: BTreeMap::new(),
                #[cfg(feature = "http")]
                served: super::handlers::Served::default(),
            }),
        }
    }

    pub(super) fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The revision that answers for a grain.
    pub(super) fn kind(&self, name: &GrainName) -> Option<GrainKind> {
        let known = self.known();
        let own = known.grains.get(name).map(|kept| kept.kind);
        own.or_else(|| known.types.get(&name.grain_type).copied())
    }

    /// The name that a method has in the revision that answers for a grain, given that or a former one.
    pub(super) fn current_name(&self, grain: &GrainName, method: &str) -> String {
        let names = self.kind(grain).map_or(&[][..], |kind| kind.former_names);
        let renamed = names.iter().find(|(former, _)| *former == method);
        renamed.map_or(method, |(_, current)| current).to_owned()
    }

    /// The grain as it is kept, or a new one of this revision.
    pub(super) fn grain(&self, name: &GrainName, kind: GrainKind) -> Kept {
        let kept = self.known().grains.get(name).cloned();
        kept.unwrap_or(Kept {
            kind,
            state: Vec::new(),
            replies: BTreeMap::new(),
        })
    }
}
