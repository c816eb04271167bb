//! Connects a grain's jobs with its activation, for its row and its claims on unique values.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use granary_core::api::CallFailure;
use granary_core::id::Lsn;
use granary_core::system::{Row, Transaction, UniqueValue};
use granary_grain::activation::Input;
use granary_grain::environment::{Claimant, Environment};
use granary_grain::rows::claims::Claims;
use granary_grain::rows::evaluation::of_new_memory;
use granary_grain::transactions::messages::TransactionEvent;
use granary_grain::transactions::preemption::Preemption;

use super::Driver;
use crate::activation::jobs::untracked::Untracked;
use crate::activation::jobs::upgrade::UpgradeOutcome;
use crate::activation::resident_instance::ResidentInstance;

/// How often a drain looks at an activation.
const DRAIN_POLL: Duration = Duration::from_millis(1);

impl Driver {
    /// The position of the commit that has all rows which were admitted so far, unless it is durable.
    pub(in crate::activation) async fn row_in_flight(&self) -> Option<Lsn> {
        while self.grain.has_admitted_row.load(Ordering::SeqCst) || self.runs_earlier_revision() {
            tokio::time::sleep(DRAIN_POLL).await;
        }
        // A participant's row is admitted long before its commit.
        let holder = || self.lock().machine.holder().map(|holder| holder.id);
        let first = holder();
        while first.is_some() && holder() == first {
            tokio::time::sleep(DRAIN_POLL).await;
        }
        Some(self.horizon()).filter(|place| self.is_in_flight(*place))
    }

    /// Waits until a commit is durable, or the activation has ended.
    pub(in crate::activation) async fn drain(&self, place: Lsn) {
        while self.is_in_flight(place) {
            tokio::time::sleep(DRAIN_POLL).await;
        }
    }

    /// Such a turn may give the grain its first row, which lacks the fields of a new index until the upgrade after it.
    fn runs_earlier_revision(&self) -> bool {
        let state = self.lock();
        let has_row = state.machine.row().is_some_and(|row| row.json.is_some());
        let context = state.commit_context.as_ref().filter(|_| state.is_running && !has_row);
        context.is_some_and(|it| self.revisions().is_leaving(self.id(), it.deployment.revision))
    }

    fn is_in_flight(&self, place: Lsn) -> bool {
        let has_ended = self
            .replicas()
            .map(|it| it.status())
            .is_some_and(|it| it.is_over || it.is_gone);
        !has_ended && place > self.grain.commits.durable(&self.grain.parts)
    }

    /// Adds the row of an upgrade's new memory. The upgrade fails if there can be none.
    pub(super) async fn with_row(&self, outcome: UpgradeOutcome) -> (UpgradeOutcome, Option<Row>) {
        let UpgradeOutcome::Done(mut resident, delta) = outcome else {
            return (outcome, None);
        };
        match self.new_row(&mut resident, true).await {
            Ok(row) => (UpgradeOutcome::Done(resident, delta), row),
            Err(failure) if failure.code.is_retryable() => (UpgradeOutcome::Postponed(failure, None), None),
            Err(failure) => (UpgradeOutcome::Failed(failure), None),
        }
    }

    /// The row of an instance that is about to take the grain's place, with its values claimed.
    pub(super) async fn new_row(
        &self,
        resident: &mut ResidentInstance,
        is_upgrade: bool,
    ) -> Result<Option<Row>, CallFailure> {
        let (env, mut guest): (Arc<dyn Environment>, _) = (self.grain.clone(), Untracked(&mut resident.instance));
        of_new_memory(&env, &resident.deployment.contract, &mut guest, is_upgrade).await
    }
}

impl Claimant for Driver {
    fn join(self: Arc<Self>, transaction: Arc<Transaction>, preemption: Preemption) {
        self.step(
            self.lock(),
            Input::Transaction(TransactionEvent::Joined(transaction, preemption)),
        );
    }

    fn want(self: Arc<Self>, values: Vec<UniqueValue>) -> Option<Lsn> {
        self.step(self.lock(), Input::Want(values));
        self.lock().machine.claims().map(|(_, announced)| announced)
    }

    fn with_claims(&self, look: &mut dyn FnMut(&mut Claims)) {
        if let Some((claims, _)) = self.lock().machine.claims() {
            look(claims);
        }
    }

    fn row(&self) -> Option<Row> {
        self.lock().machine.row().cloned()
    }

    fn horizon(&self) -> Lsn {
        self.lock().machine.horizon()
    }
}
