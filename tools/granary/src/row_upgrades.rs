//! Follows the background upgrades that rewrite a type's rows after a deploy.

use std::time::{Duration, Instant};

use granary_api::modules::UpgradeStatus;
use granary_api::rows::Indexes;

use crate::address::segment;
use crate::client::Client;
use crate::output::counted;
use crate::units;

/// How long the work may stand still before its report of stuck grains is believed, which may be stale.
pub(crate) const BLOCKED_TIMEOUT: Duration = Duration::from_secs(3);
/// The same without a known cause, so that a script never waits for ever.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// How far the upgrades have come.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Running,
    Done,
    /// Tasks hold the remaining grains back, which may last for days and is no fault.
    HeldBack(String),
    Failed(String),
}

/// Whether hosts are still counting, the number of rows that they have counted or else of outdated ones, and since when
/// both are the same.
#[derive(Default)]
pub(crate) struct RowUpgrades(Option<((bool, u64), Instant)>);

impl RowUpgrades {
    pub(crate) fn stage(&mut self, client: &Client, status: &Indexes) -> Stage {
        let Indexes { kind, outdated, .. } = status;
        let position = (status.counting, if status.counting { status.rows } else { *outdated });
        self.0.take_if(|(last, _)| *last != position);
        let waited = self.0.get_or_insert((position, Instant::now())).1.elapsed();
        let stalled = |why: &str| match waited >= STALL_TIMEOUT {
            true => Stage::Failed(format!("no progress for {}: {why}", units::span(STALL_TIMEOUT))),
            false => Stage::Running,
        };
        if status.counting {
            return stalled("the hosts have not read all stored grains");
        }
        if *outdated == 0 {
            return Stage::Done;
        }
        let left_behind = (waited >= BLOCKED_TIMEOUT).then(|| stuck_and_held_back(client, kind));
        let (stuck, held_back) = left_behind.flatten().unwrap_or_default();
        let left = format!("the rows of {} are outdated or missing", counted(*outdated, "grain"));
        if stuck > 0 {
            let stuck = counted(stuck, "grain");
            Stage::Failed(format!(
                "{left}, because {stuck} failed to upgrade: see `granary status`"
            ))
        } else if held_back >= *outdated {
            Stage::HeldBack(format!("{left} until their tasks let them upgrade"))
        } else {
            stalled(&left)
        }
    }
}

/// How many grains have failed to upgrade, and how many tasks hold back. `None` during a bulk upgrade, which may still
/// move them, or if the host does not say.
pub(crate) fn stuck_and_held_back(client: &Client, kind: &str) -> Option<(u64, u64)> {
    let UpgradeStatus { counts, .. } = client.get(&format!("/v1/modules/{}/upgrade", segment(kind))).ok()?;
    (!counts.running).then_some((counts.stuck.max(counts.failed), counts.held_back))
}
