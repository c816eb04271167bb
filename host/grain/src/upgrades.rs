//! Decides how a grain gets from its revision to its type's current one.
//!
//! **Not here:** when that happens ([`activation`](crate::activation)), and converting the state, which takes instances.

use granary_core::api::{CallFailure, Code};
use granary_core::system::{Tasks, restart_obstacle};
use granary_schema::compat;

use crate::activation::{Activation, UpgradeEnd, Upgraded};
use crate::deployed::Deployed;
use crate::rows::ahead;

/// Why the calls of an upgrade's hooks fail.
pub const NO_CALLS: &str = "a grain cannot call other grains while it is being upgraded";

/// What the driver has to do for [`Output::Upgrade`](crate::activation::Output::Upgrade).
#[derive(Debug)]
pub enum UpgradePlan {
    /// Drop the instance, and answer with [`UpgradeEnd::TypeDeleted`].
    Delete,
    /// Leave the instance, and answer with [`UpgradeEnd::HeldBack`].
    HoldBack(CallFailure),
    /// The module is the same under another number. Leave the instance, and answer with [`UpgradeEnd::Unwritten`].
    Renumber,
    /// There is no state. Make a new instance, and answer likewise.
    Restart,
    /// Have the old code save the state and the new code load it, and answer with [`converted`].
    Convert,
}

/// `was_deleted` is whether the type has been deleted since `from`.
pub fn plan(activation: &Activation, from: &Deployed, to: &Deployed, was_deleted: bool) -> UpgradePlan {
    let pin = activation
        .tasks()
        .and_then(Tasks::oldest_pin)
        .filter(|_| activation.is_pinned());
    match pin {
        _ if activation.exists() && was_deleted => UpgradePlan::Delete,
        _ if from.module == to.module => UpgradePlan::Renumber,
        Some((id, task)) => {
            let mut detail = format!("task {id} (`{}`) has to finish on its code", task.call.method);
            let obstacle = activation.tasks().and_then(|tasks| restart_obstacle(tasks.awaited(id)));
            detail.extend(obstacle.map(|why| format!("; {why}")));
            UpgradePlan::HoldBack(CallFailure::before(Code::HeldBack, detail))
        }
        None if activation.exists() => UpgradePlan::Convert,
        None => UpgradePlan::Restart,
    }
}

impl UpgradePlan {
    /// Whether the driver first has to stage a row from [`ahead`], because the grain keeps its memory.
    pub fn needs_row(&self, activation: &Activation, from: &Deployed, to: &Deployed) -> bool {
        matches!(self, UpgradePlan::HoldBack(_) | UpgradePlan::Renumber)
            && activation.exists()
            && ahead::is_due(activation.row(), from, to)
    }
}

/// The end of an upgrade whose new instance holds the state.
pub fn converted(from: &Deployed, to: &Deployed) -> UpgradeEnd {
    match compat::keeps_sockets(&from.contract, &to.contract) {
        true => UpgradeEnd::Done(Upgraded::to(to)),
        false => UpgradeEnd::DoneWithoutSockets(Upgraded::to(to)),
    }
}

impl Upgraded {
    /// What an activation needs to know of a revision.
    pub fn to(target: &Deployed) -> Upgraded {
        Upgraded {
            revision: target.revision,
            durability: target.contract.durability,
            window: target.contract.window,
        }
    }
}
