//! Carries out the plan for a grain's upgrade, and records how it has ended.

use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::guest::LogLevel;
use granary_core::id::Revision;
use granary_core::system::Row;
use granary_grain::activation::{Input, UpgradeEnd, Upgraded};
use granary_grain::upgrades::{self, UpgradePlan};

use super::Driver;
use crate::activation::jobs::upgrade::{UpgradeOutcome, restart, upgrade};
use crate::modules::{Deployment, UpgradeFailure};

impl Driver {
    /// Brings the state to the current revision.
    pub(super) async fn upgrade(self: &Arc<Self>) {
        let revisions = self.revisions();
        let (resident, target, plan, unsaved) = {
            let (mut state, target) = (self.lock(), revisions.current());
            let resident = state.resident.take();
            let resident = resident.expect("a grain is upgraded from an instance that was loaded");
            let from = &resident.deployment;
            match upgrades::plan(&state.machine, from, &target, revisions.was_deleted(from.revision)) {
                UpgradePlan::HoldBack(failure) => {
                    revisions
                        .held_back()
                        .note(target.revision, self.id(), self.stuck(from.revision, &failure));
                    state.put_back(resident);
                    self.step(state, Input::Upgraded(UpgradeEnd::HeldBack(failure)));
                    return;
                }
                plan => (resident, target, plan, state.unsaved_changes.is_some()),
            }
        };
        let (from, converted) = (
            resident.deployment.revision,
            upgrades::converted(&resident.deployment, &target),
        );
        let outcome = match plan {
            UpgradePlan::Convert => upgrade(&self.grain, &target, resident, unsaved).await,
            UpgradePlan::Renumber => UpgradeOutcome::Unwritten(resident),
            UpgradePlan::Restart => {
                drop(resident);
                restart(&self.grain, &target)
            }
            UpgradePlan::Delete | UpgradePlan::HoldBack(_) => {
                drop(resident);
                self.step(self.lock(), Input::Upgraded(UpgradeEnd::TypeDeleted));
                return;
            }
        };
        let (outcome, row) = self.with_row(outcome).await;
        self.end_upgrade(outcome, row, from, target, converted);
    }

    /// `converted` is the end of an upgrade whose new instance holds the state.
    fn end_upgrade(
        self: &Arc<Self>,
        outcome: UpgradeOutcome,
        row: Option<Row>,
        from: Revision,
        target: Arc<Deployment>,
        converted: UpgradeEnd,
    ) {
        let upgraded = Upgraded::to(&target);
        let mut state = self.lock();
        let end = match outcome {
            UpgradeOutcome::Done(resident, delta) => {
                state.adopt(&self.grain, resident, target);
                // The unsaved changes are of the old module's memory; the commit takes the new one's whole state.
                state.unsaved_changes = None;
                state.changes = Some(delta);
                state.machine.stage_row(row);
                self.grain.parts.metrics.upgrades.inc();
                let message = format!("upgraded from revision {} to {}", from.0, upgraded.revision.0);
                self.grain.note(LogLevel::Info, message);
                converted
            }
            UpgradeOutcome::Unwritten(mut resident) => {
                resident.deployment = target.clone();
                state.adopt(&self.grain, resident, target);
                UpgradeEnd::Unwritten(upgraded)
            }
            UpgradeOutcome::Failed(failure) => {
                self.note_failed_upgrade((from, target.revision), &failure);
                UpgradeEnd::Failed(failure)
            }
            UpgradeOutcome::Postponed(failure, resident) => {
                let has_instance = resident.is_some();
                state.resident = resident;
                UpgradeEnd::Postponed { failure, has_instance }
            }
        };
        self.step(state, Input::Upgraded(end));
    }

    fn note_failed_upgrade(&self, (from, to): (Revision, Revision), failure: &CallFailure) {
        self.grain.parts.metrics.upgrade_failures.inc();
        let message = format!("upgrade from revision {} failed: {failure}", from.0);
        self.grain.note(LogLevel::Warn, message);
        tracing::warn!(grain = %self.grain.name, from = from.0, to = to.0, %failure, "grain upgrade failed");
        self.revisions()
            .failed_upgrades()
            .note(to, self.id(), self.stuck(from, failure));
    }

    fn stuck(&self, from: Revision, failure: &CallFailure) -> UpgradeFailure {
        UpgradeFailure {
            key: self.grain.name.key.clone(),
            revision: from,
            code: failure.code,
            reason: failure.detail.clone(),
        }
    }
}
