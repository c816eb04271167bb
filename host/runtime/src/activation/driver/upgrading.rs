//! Carries out the plan for a grain's upgrade, and records how it has ended.

use std::sync::Arc;

use granary_core::guest::LogLevel;
use granary_core::id::Revision;
use granary_core::system::Row;
use granary_grain::activation::{Input, UpgradeEnd, Upgraded};
use granary_grain::environment::Environment;
use granary_grain::rows::ahead;
use granary_grain::upgrades::{self, UpgradePlan};

use super::Driver;
use crate::activation::jobs::admission::admit;
use crate::activation::jobs::upgrade::ahead::row_ahead;
use crate::activation::jobs::upgrade::{UpgradeOutcome, restart, upgrade};
use crate::activation::resident_instance::ResidentInstance;
use crate::modules::Deployment;

impl Driver {
    /// Brings the state to the current revision.
    pub(super) async fn upgrade(self: &Arc<Self>) {
        let revisions = self.revisions();
        let (mut resident, target, plan, unsaved, needs_row) = {
            let (mut state, target) = (self.lock(), revisions.current());
            let resident = state.resident.take();
            let resident = resident.expect("a grain is upgraded from an instance that was loaded");
            let from = &resident.deployment;
            let plan = upgrades::plan(&state.machine, from, &target, revisions.was_deleted(from.revision));
            let needs_row = plan.needs_row(&state.machine, from, &target);
            (resident, target, plan, state.unsaved_changes.is_some(), needs_row)
        };
        if needs_row {
            self.stage_row_ahead(&mut resident, &target).await;
        }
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
            UpgradePlan::HoldBack(failure) => {
                let mut state = self.lock();
                (revisions.held_back()).note(target.revision, self.id(), self.grain.left_behind(from, &failure));
                state.put_back(resident);
                self.step(state, Input::Upgraded(UpgradeEnd::HeldBack(failure)));
                return;
            }
            UpgradePlan::Delete => {
                drop(resident);
                self.step(self.lock(), Input::Upgraded(UpgradeEnd::TypeDeleted));
                return;
            }
        };
        let (outcome, row) = self.with_row(outcome).await;
        self.end_upgrade(outcome, row, from, target, converted);
    }

    /// Gives a grain that keeps its memory a row from `target`. After a failure, the next pass over the rows tries again.
    async fn stage_row_ahead(&self, resident: &mut ResidentInstance, target: &Arc<Deployment>) {
        let (from, env): (_, Arc<dyn Environment>) = (resident.deployment.revision, self.grain.clone());
        let row = async {
            admit(&self.grain, true)?;
            ahead::admit(&env, target, row_ahead(&self.grain, resident, target).await?).await
        };
        match row.await {
            Ok(Some(row)) => {
                self.revisions().failed_upgrades().forget(self.id());
                self.lock().machine.stage_lone_row(row);
            }
            Ok(None) => {}
            Err(failure) if failure.code.is_retryable() => {
                tracing::debug!(grain = %self.grain.name, %failure, "cannot rewrite a held-back grain's row yet");
            }
            Err(failure) => self.grain.note_failed_upgrade((from, target.revision), &failure),
        }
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
                self.grain.note_failed_upgrade((from, target.revision), &failure);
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
}
