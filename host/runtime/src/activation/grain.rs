//! A grain that is in memory, apart from its state: its name, and what its type and its host give it.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

use granary_core::api::CallFailure;
use granary_core::guest::LogLevel;
use granary_core::id::{GrainId, GrainName, RequestId, Revision};
use granary_grain::environment::Claimant;
use granary_grain::events::stream::Notice;

use super::Parts;
use super::commit_path::CommitPath;
use crate::modules::{TypeRevisions, UpgradeFailure};

/// Log filters name this target.
const UPGRADING: &str = "granary_runtime::activation::driver::upgrading";

/// The parts that a grain's jobs work with, besides its instance.
pub(crate) struct Grain {
    /// Names the grain, or the one call of a type without state, among those that wait for each other.
    pub(crate) id: GrainId,
    pub(crate) name: GrainName,
    /// The revisions of the grain's type.
    pub(crate) revisions: Arc<TypeRevisions>,
    /// The way of the grain's commits to durability.
    pub(super) commits: CommitPath,
    pub(crate) parts: Arc<Parts>,
    /// Whether the running job has a new row that it is going to commit without looking at the type's indexes again.
    pub(super) has_admitted_row: AtomicBool,
    /// Set from an undo that lacked the earlier content of a page until the load that follows it.
    pub(super) wants_page_copies: AtomicBool,
    /// `None` for a call of a type without state.
    pub(super) claimant: Option<Weak<dyn Claimant>>,
}

impl Grain {
    pub(super) fn new(
        (name, id): (GrainName, GrainId),
        revisions: Arc<TypeRevisions>,
        parts: Arc<Parts>,
        claimant: Weak<dyn Claimant>,
    ) -> Grain {
        Grain {
            claimant: Some(claimant),
            has_admitted_row: AtomicBool::new(false),
            wants_page_copies: AtomicBool::new(false),
            id,
            revisions,
            commits: CommitPath::new(&parts, &name),
            name,
            parts,
        }
    }

    /// Tells those who look at the grain what happened to it, apart from any request.
    pub(crate) fn note(&self, level: LogLevel, message: String) {
        self.parts.records.note(&self.name, RequestId([0; 16]), level, message);
    }

    /// Records that the grain is stuck between these revisions.
    pub(super) fn note_failed_upgrade(&self, (from, to): (Revision, Revision), failure: &CallFailure) {
        self.parts.metrics.upgrade_failures.inc();
        self.note(
            LogLevel::Warn,
            format!("upgrade from revision {} failed: {failure}", from.0),
        );
        tracing::warn!(target: UPGRADING, grain = %self.name, from = from.0, to = to.0, %failure, "grain upgrade failed");
        (self.revisions.failed_upgrades()).note(to, self.id, self.left_behind(from, failure));
    }

    /// The grain's entry in a list of those that stay on their `revision`.
    pub(super) fn left_behind(&self, revision: Revision, failure: &CallFailure) -> UpgradeFailure {
        UpgradeFailure {
            key: self.name.key.clone(),
            revision,
            code: failure.code,
            reason: failure.detail.clone(),
        }
    }

    /// Tells the hosts that follow the grain.
    pub(super) fn notify(&self, notice: &Notice) {
        self.parts.hub.notify(self.id, notice);
    }

    /// What a call of a type without state has instead of a grain: `id` is that call's own.
    pub(super) fn stateless(id: GrainId, name: GrainName, revisions: Arc<TypeRevisions>, parts: Arc<Parts>) -> Grain {
        Grain {
            id,
            claimant: None,
            has_admitted_row: AtomicBool::new(false),
            wants_page_copies: AtomicBool::new(false),
            revisions,
            // It commits nothing.
            commits: CommitPath::Log,
            name,
            parts,
        }
    }
}
