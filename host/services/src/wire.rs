//! Questions and answers of hosts about grains and types, in their form between hosts.

use granary_core::api::{Code, Durability};
use granary_core::id::{Ballot, GrainId, GrainKey, GrainType, HostId, Revision, Seq};
use granary_protocol::balance::{Amount, Offer, Resource};
use granary_protocol::placement::Health;
use granary_protocol::query::plan::Way;
use granary_runtime::activation::{RecordsPage, TurnRecord};
use serde::{Deserialize, Serialize};

use crate::query::{Batch, BatchResult, Page, PlannedResult};
use crate::upgrade::bulk_upgrade::Division;
use crate::upgrade::dry_run_report::{DryRun, DryRunRequest};
use crate::views::{HostActivity, Migration, ProgramStatus, WorkOrder};
use crate::{GrainStatus, UpgradeFailure, UpgradeStatus};

/// A question to another host.
#[derive(Serialize, Deserialize)]
pub(crate) enum ViewRequest {
    Status {
        kind: String,
        key: String,
    },
    Digest {
        kind: String,
        key: String,
    },
    Migrate {
        kind: String,
        key: String,
        to: HostId,
    },
    /// Take over this grain: the asker has let go of it.
    Take {
        kind: String,
        key: String,
    },
    List {
        kind: String,
        prefix: String,
        after: Option<String>,
        limit: usize,
    },
    /// Progress of types towards these revisions, current by this version of the agreed table, with the grains divided
    /// like this.
    Upgrades {
        types: Vec<(String, u32)>,
        version: u64,
        division: Division,
        wish: Wish,
    },
    /// How much of this amount of a resource would you take over, in grains?
    Room {
        resource: Resource,
        amount: Amount,
    },
    /// Log records of guests there. Hosts of earlier releases ask like this.
    Logs {
        kind: Option<String>,
        key: Option<String>,
        after: Option<u64>,
        most: usize,
    },
    /// Keys for a query, and which of these grains are in memory there. Only for hosts of earlier releases.
    ListForQuery {
        kind: String,
        prefix: String,
        after: Option<String>,
    },
    /// Read these grains. Hosts of earlier releases ask like this.
    Read(Batch),
    /// Have the program in this file take over, by default the one in the place of your own.
    Restart {
        program: Option<String>,
    },
    /// Which program do you run, and since when?
    Program,
    /// This host offers grains that have calls with yours.
    Exchange {
        by: HostId,
        offer: Offer,
    },
    /// Which grains have left you for balance lately, or would now?
    Migrations {
        planned: bool,
    },
    /// Log records of guests there, not less grave than this and not older.
    FilteredLogs {
        kind: Option<String>,
        key: Option<String>,
        severity: u8,
        since_ms: u64,
        after: Option<u64>,
        most: usize,
    },
    /// What do you do now, and which grains of yours have the most work?
    Activity {
        kind: Option<String>,
        order: WorkOrder,
        most: usize,
    },
    /// The state of this grain's last commit, as its code saves it.
    State {
        kind: String,
        key: String,
    },
    /// What did this grain's last turns do?
    LastTurns {
        kind: String,
        key: String,
    },
    /// Take note of what is wrong with this host.
    Health {
        host: HostId,
        health: Health,
    },
    /// Keys for a query, and what you have of each grain.
    ListHeads {
        kind: String,
        prefix: String,
        after: Option<String>,
    },
    /// Read these grains, each in its way.
    ReadPlanned(Batch, Vec<Way>),
    /// Where do you listen for HTTP?
    HttpAddress,
    /// Upgrade copies of your share of a type's grains to this module.
    DryRun(DryRunRequest),
    /// Which of your grains have dead letters, from this type and key on? Asked only at format level 2.
    DeadLetterGrains(Option<(String, String)>),
    /// Use up this ticket, which you have issued.
    RedeemTicket([u8; 16]),
    /// The size of this grain if it is parked there. Asked only at format level 2.
    ParkedBytes(GrainId),
}

/// The answer to a [`ViewRequest`].
#[derive(Serialize, Deserialize)]
pub(crate) enum ViewResponse {
    Status(Option<SentStatus>),
    Digest(Option<Option<String>>),
    Keys(Option<(Vec<String>, bool)>),
    /// This other host knows more.
    Elsewhere(HostId),
    /// Microseconds without a host, or why the grain hasn't migrated.
    Migrated(Result<u64, (String, String)>),
    /// The ballot of the grain there, if that host has taken it.
    Taken(Option<Ballot>),
    /// Progress in the order of the question; `None` when that host sees the cluster otherwise, or has another
    /// revision.
    Upgrades(Option<Vec<SentUpgrade>>),
    Logs(RecordsPage),
    /// The amount for which that host has set room aside.
    Room(Amount),
    /// Keys, each with whether the grain is in memory, and whether there are more.
    ListedForQuery(Vec<(String, bool)>, bool),
    Read(BatchResult),
    /// The program that takes over now, and whether it keeps grains' memories; or why none does.
    Restarts(Result<(String, bool), String>),
    Program(ProgramStatus),
    /// The offered grains that may come.
    Exchanged(Vec<GrainId>),
    Migrations(Vec<Migration>),
    Activity(HostActivity),
    State(Option<Vec<u8>>),
    LastTurns(Vec<TurnRecord>),
    /// The code and the text of why there's no answer.
    Refused(String, String),
    HealthNoted,
    Heads(Page),
    ReadPlanned(PlannedResult),
    /// A URL.
    HttpAddress(String),
    DryRun(DryRun),
    /// Types and keys.
    Grains(Vec<(String, String)>),
    /// The ticket's token, if it was valid.
    Ticket(Option<String>),
    ParkedBytes(Option<u64>),
}

/// Purpose of a question about a bulk upgrade.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Wish {
    /// The upgrade has to begin, unless it's at work.
    Begin,
    /// The asker wants the progress, and waits for the end.
    Watch,
    /// The asker wants the progress.
    Look,
}

/// The wire form of a [`GrainStatus`].
#[derive(Serialize, Deserialize)]
pub(crate) struct SentStatus {
    host: HostId,
    exists: bool,
    resident: bool,
    revision: u32,
    ballot: u64,
    seq: u64,
    memory_bytes: u64,
    idle_ms: Option<u64>,
    durability: String,
    last_error: Option<String>,
    queued: usize,
    upgrade_failure: Option<SentFailure>,
}

/// The wire form of an [`UpgradeStatus`].
#[derive(Serialize, Deserialize)]
pub(crate) struct SentUpgrade {
    total: u64,
    moved: u64,
    failed: u64,
    left: u64,
    running: bool,
    stuck: u64,
    failures: Vec<SentFailure>,
}

/// Why a grain could not be upgraded to its type's current revision.
#[derive(Serialize, Deserialize)]
struct SentFailure {
    key: String,
    revision: u32,
    code: String,
    reason: String,
}

impl SentStatus {
    pub(crate) fn new(status: GrainStatus) -> SentStatus {
        SentStatus {
            host: status.host,
            exists: status.exists,
            resident: status.resident,
            revision: status.revision.0,
            ballot: status.ballot,
            seq: status.seq.0,
            memory_bytes: status.memory_bytes,
            idle_ms: status.idle_ms,
            durability: status.durability.as_str().to_owned(),
            last_error: status.last_error,
            queued: status.queued,
            upgrade_failure: status.upgrade_failure.map(SentFailure::new),
        }
    }

    pub(crate) fn open(self) -> GrainStatus {
        GrainStatus {
            host: self.host,
            exists: self.exists,
            resident: self.resident,
            revision: Revision(self.revision),
            ballot: self.ballot,
            seq: Seq(self.seq),
            memory_bytes: self.memory_bytes,
            parked_bytes: None,
            idle_ms: self.idle_ms,
            durability: Durability::from_word(&self.durability).unwrap_or_default(),
            last_error: self.last_error,
            queued: self.queued,
            upgrade_failure: self.upgrade_failure.and_then(SentFailure::open),
        }
    }
}

impl SentUpgrade {
    pub(crate) fn new(status: UpgradeStatus) -> SentUpgrade {
        SentUpgrade {
            total: status.total,
            moved: status.moved,
            failed: status.failed,
            left: status.left,
            running: status.running,
            stuck: status.stuck,
            failures: status.failures.into_iter().map(SentFailure::new).collect(),
        }
    }

    /// Returns the status, for the type and the revision that were asked for.
    pub(crate) fn open(self, kind: GrainType, revision: Revision) -> UpgradeStatus {
        UpgradeStatus {
            kind,
            revision,
            total: self.total,
            moved: self.moved,
            failed: self.failed,
            left: self.left,
            running: self.running,
            stuck: self.stuck,
            failures: self.failures.into_iter().filter_map(SentFailure::open).collect(),
        }
    }
}

impl SentFailure {
    fn new(failure: UpgradeFailure) -> SentFailure {
        SentFailure {
            key: failure.key.as_str().to_owned(),
            revision: failure.revision.0,
            code: failure.code.as_str().to_owned(),
            reason: failure.reason,
        }
    }

    /// Returns `None` when no grain can have this key.
    fn open(self) -> Option<UpgradeFailure> {
        Some(UpgradeFailure {
            key: GrainKey::new(&self.key).ok()?,
            revision: Revision(self.revision),
            code: Code::from_word(&self.code).unwrap_or(Code::Internal),
            reason: self.reason,
        })
    }
}

#[cfg(test)]
mod tests {
    use granary_wire_schema::WireSchema;

    use super::*;
    use crate::query::with_form;

    #[test]
    fn forms_of_questions_about_grains_are_those_that_other_hosts_know() {
        with_form(WireSchema::default())
            .with::<Way>()
            .with::<ViewRequest>()
            .with::<Wish>()
            .with::<Resource>()
            .with::<ViewResponse>()
            .with::<Result<u64, (String, String)>>()
            .with::<WorkOrder>()
            .check("views");
    }
}
