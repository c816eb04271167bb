//! Shows operators the work that is stuck anywhere in the cluster, and lets them pause a grain's deliveries and drop its
//! pending messages.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use granary_base::boxed;
use granary_base::clock::wall_millis;
use granary_cluster::{Handler, RpcResult, rpc};
use granary_core::api::CallFailure;
use granary_core::id::{GrainName, GrainType, HostId};
use granary_core::system::{Holdup, SystemWork};
use serde::{Deserialize, Serialize};

use super::Scheduler;
use super::dead_letters::PAGE;
use crate::local_host::RPC_TIMEOUT;

/// Work that has waited this long is reported. Shorter waits are normal in a fail-over or a burst.
const OLD_MS: u64 = 60_000;
/// Backlogs in one report.
const BACKLOGS: usize = 20;

/// Work that has been waiting for long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backlog {
    pub age_ms: u64,
    pub waiting: Waiting,
}

/// What is waiting.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Waiting {
    Messages {
        sender: GrainName,
        target: GrainName,
    },
    /// Due grains that wait for their type's share of the wake-ups.
    Wakeups(GrainType),
    /// A schedule or callback that is being retried.
    Retry(GrainName),
    /// All deliveries of a grain that an operator has paused.
    Paused(GrainName),
}

/// What needs an operator's attention.
#[derive(Clone, Debug, Default)]
pub struct StuckWork {
    /// The number of grains with dead letters, counted up to one page.
    pub dead_letter_grains: usize,
    /// Whether there may be more of them.
    pub has_more: bool,
    /// The oldest first.
    pub backlogs: Vec<Backlog>,
    /// The hosts that have not reported their backlogs.
    pub silent: Vec<HostId>,
}

/// Asks for a host's oldest backlogs.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListBacklogs;
rpc!(ListBacklogs => Vec<Backlog>, Services(26, 27));

impl Scheduler {
    #[boxed]
    pub async fn stuck_work(self: &Arc<Self>) -> Result<StuckWork, CallFailure> {
        let backlogs = self.host.gather(self, |_| ListBacklogs, RPC_TIMEOUT);
        let (grains, (responses, silent)) = tokio::join!(self.dead_letter_grains(None), backlogs);
        let mut backlogs: Vec<Backlog> = responses.into_iter().flat_map(|(_, backlogs)| backlogs).collect();
        backlogs.sort_by_key(|backlog| Reverse(backlog.age_ms));
        // Two hosts report a grain that has just moved.
        let mut seen = BTreeSet::new();
        backlogs.retain(|backlog| seen.insert(backlog.waiting.clone()));
        backlogs.truncate(BACKLOGS);
        let grains = grains?.len();
        Ok(StuckWork {
            dead_letter_grains: grains.min(PAGE),
            has_more: grains >= PAGE,
            backlogs,
            silent,
        })
    }

    /// Pauses or resumes a grain's deliveries. Returns whether they were paused.
    #[boxed]
    pub async fn set_paused(&self, grain: &GrainName, is_paused: bool) -> Result<bool, CallFailure> {
        self.host.calls.system(grain, SystemWork::Pause(is_paused)).await
    }

    /// Drops the messages in a grain's outbox that are for this method, or all of them. Returns their count.
    #[boxed]
    pub async fn drop_messages(&self, grain: &GrainName, method: Option<&str>) -> Result<u64, CallFailure> {
        let work = SystemWork::DropMessages(method.map(Arc::from));
        let count = self.host.calls.system(grain, work).await?;
        tracing::warn!(%grain, count, "dropped pending messages on an operator's request");
        Ok(count)
    }
}

impl Handler<ListBacklogs> for Scheduler {
    async fn handle(self: &Arc<Self>, _: HostId, _: ListBacklogs) -> RpcResult<ListBacklogs> {
        let now_ms = wall_millis();
        let messages = self.stalls.oldest(BACKLOGS, self.host.now()).into_iter();
        let messages = messages.map(|(age_ms, sender, target)| (age_ms, Waiting::Messages { sender, target }));
        let wakeups = self.store.local().due().lock().held_ms(now_ms).into_iter();
        let wakeups = wakeups.map(|(kind, age_ms)| (age_ms, Waiting::Wakeups(kind)));
        let holdups = self.holdups.oldest(BACKLOGS, now_ms).into_iter();
        let holdups = holdups.map(|(age_ms, grain, holdup)| match holdup {
            Holdup::Retrying => (age_ms, Waiting::Retry(grain)),
            Holdup::Paused => (age_ms, Waiting::Paused(grain)),
        });
        let all = messages.chain(wakeups).chain(holdups);
        let old = all.filter(|(age_ms, waiting)| *age_ms >= OLD_MS || matches!(waiting, Waiting::Paused(_)));
        Ok(old.map(|(age_ms, waiting)| Backlog { age_ms, waiting }).collect())
    }
}
