//! Watches this host's wall clock for steps, and compares it with those of its peers.
//!
//! In a cluster that can have a majority, the host's time is pinned to the monotonic clock. A step of the system's clock
//! takes effect only after the peers were asked, so no schedule fires early in between.
//!
//! **Not here:** which clock is right (`granary_protocol::clocks`).

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use granary_base::boxed;
use granary_base::clock;
use granary_cluster::{Handle, Handler, Router, RpcResult, rpc};
use granary_core::id::HostId;
use granary_protocol::clocks::{Verdict, judge};
use serde::{Deserialize, Serialize};

use crate::local_host::LocalHost;

const TICK: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Also bounds the error of a reading, which is half the round trip.
const TIMEOUT: Duration = Duration::from_secs(1);

/// How many peers are asked, so that the cost does not grow with the cluster.
const ASKED: usize = 8;

/// A larger change against the monotonic clock is a step.
const STEP_MS: u64 = 500;

/// A smaller change is noise of the measurement, and following it would make the time run backwards.
const NOISE_MS: u64 = 10;

/// The response is the system's wall clock in Unix milliseconds, without any correction.
#[derive(Serialize, Deserialize)]
pub(crate) struct GetClock;
rpc!(GetClock => i64, Services(29, 30));

/// What a host knows about its wall clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockStatus {
    /// Steps since the host started.
    pub steps: u64,
    /// The largest difference from a peer's clock.
    pub skew_ms: u64,
    /// What the host adds to its clock, because an agreeing majority has another time.
    pub correction_ms: i64,
    /// The clocks disagree, and no majority decides.
    pub is_disputed: bool,
}

#[derive(Debug)]
pub struct ClockService {
    host: Arc<LocalHost>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    status: ClockStatus,
    /// The last reading of [`clock::system_boot_ms`].
    boot_ms: i64,
    polled: Option<Instant>,
}

impl ClockService {
    pub(crate) fn new(host: &Arc<LocalHost>) -> Arc<ClockService> {
        let (status, boot_ms) = (ClockStatus::default(), clock::system_boot_ms());
        Arc::new(ClockService {
            host: host.clone(),
            state: Mutex::new(State {
                status,
                boot_ms,
                polled: None,
            }),
        })
    }

    pub(crate) fn register(self: &Arc<Self>, router: &mut Router) {
        router.add::<GetClock>(self);
    }

    pub fn status(&self) -> ClockStatus {
        self.lock().status
    }

    /// Checks the clock until the task is dropped.
    #[boxed]
    pub async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(TICK).await;
            self.check().await;
        }
    }

    /// Looks for a step, and asks the peers after one or when that is due.
    #[boxed]
    pub async fn check(&self) {
        let (boot_ms, known_ms) = (clock::system_boot_ms(), self.lock().boot_ms);
        let has_stepped = boot_ms.abs_diff(known_ms) > STEP_MS;
        if has_stepped {
            tracing::warn!(by_ms = boot_ms - known_ms, "the system's clock was stepped");
        }
        let is_due = has_stepped || self.lock().polled.is_none_or(|at| at.elapsed() >= POLL_INTERVAL);
        let readings = match self.host.cluster().filter(|_| is_due) {
            Some(cluster) => Some(self.poll(cluster, boot_ms).await),
            None => None,
        };
        let mut state = self.lock();
        if boot_ms.abs_diff(known_ms) > NOISE_MS {
            state.boot_ms = boot_ms;
        }
        state.status.steps += u64::from(has_stepped);
        if let Some((ahead_ms, hosts)) = readings {
            state.polled = Some(Instant::now());
            state.status.adopt(&ahead_ms, hosts, has_stepped);
        }
        let has_majority = self.host.cluster().is_some_and(|cluster| cluster.members().len() > 2);
        let correction_ms = state.status.correction_ms;
        clock::pin((has_majority || correction_ms != 0).then_some(state.boot_ms.saturating_add(correction_ms)));
    }

    /// Returns how far each peer that responds is ahead, and the number of hosts that count, with this one.
    async fn poll(&self, cluster: &Handle, boot_ms: i64) -> (Vec<i64>, usize) {
        // A host that has just started sees nobody alive yet.
        let (alive, others) = self.host.peers();
        let read = |peer| async move {
            let sent = clock::uptime_ms();
            let theirs = cluster.request(peer, &GetClock, TIMEOUT).await.ok()?;
            Some(theirs.saturating_sub(boot_ms + sent.midpoint(clock::uptime_ms())))
        };
        let readings = join_all(alive.into_iter().chain(others).take(ASKED).map(read)).await;
        (readings.iter().flatten().copied().collect(), readings.len() + 1)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }
}

impl ClockStatus {
    fn adopt(&mut self, ahead_ms: &[i64], hosts: usize, has_stepped: bool) {
        let (before, verdict) = (*self, judge(ahead_ms, hosts));
        let has_majority = ahead_ms.len() >= hosts / 2;
        self.skew_ms = ahead_ms.iter().map(|ahead| ahead.unsigned_abs()).max().unwrap_or(0);
        self.is_disputed = verdict == Verdict::Undecided;
        self.correction_ms = match verdict {
            Verdict::Wrong(ms) if ms.abs_diff(before.correction_ms) > STEP_MS => ms,
            Verdict::Wrong(_) => before.correction_ms,
            Verdict::Right if has_majority => 0,
            // The last majority's time holds until this host's own clock is set.
            Verdict::Right | Verdict::Undecided => {
                if has_stepped {
                    0
                } else {
                    before.correction_ms
                }
            }
        };
        match self.correction_ms {
            ms if ms == before.correction_ms => {}
            0 => tracing::info!("using this host's own clock again"),
            ms => tracing::warn!(
                behind_ms = ms,
                "this host's clock is wrong; using the time of the cluster's majority"
            ),
        }
        if self.is_disputed && !before.is_disputed {
            tracing::warn!(
                self.skew_ms,
                "the hosts' clocks disagree and no majority decides; schedules may run early or late"
            );
        }
    }
}

impl Handler<GetClock> for ClockService {
    async fn handle(self: &Arc<Self>, _: HostId, _: GetClock) -> RpcResult<GetClock> {
        Ok(clock::system_boot_ms() + clock::uptime_ms())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_correction_outlasts_its_majority_but_not_a_step() {
        let (mut status, hour) = (ClockStatus::default(), 3_600_000);
        status.adopt(&[hour, hour], 3, true);
        assert_eq!(status.correction_ms, hour);
        for ahead_ms in [&[hour][..], &[]] {
            status.adopt(ahead_ms, 3, false);
            assert_eq!((status.correction_ms, status.is_disputed), (hour, !ahead_ms.is_empty()));
        }
        status.adopt(&[], 3, true);
        assert_eq!(status.correction_ms, 0);
    }
}
