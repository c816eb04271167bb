//! The list of scenarios, and how each one begins and ends.

use granary_core::api::CallFailure;
use granary_core::message::Work;
use granary_core::system::SystemWork;
use granary_grain::environment::Pending;
use serde_json::json;

use super::releases::{Release, UNIQUE_NAMES, grain};
use super::{Sim, World};

/// How long after the faults everything has to be done. A batch that keeps failing is retried every ten seconds.
const DRAIN_MS: u64 = 150_000;

/// What happens in a run.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Its name on the command line.
    pub name: &'static str,
    play: fn(&Sim) -> Pending<'_, ()>,
}

macro_rules! scenarios {
    ($($name:literal => $method:ident,)*) => {
        &[$(Scenario { name: $name, play: |sim| Box::pin(sim.$method()) }),*]
    };
}

impl Scenario {
    /// Workloads under random faults.
    pub const STORMS: &[Scenario] = scenarios! {
        "messages" => messages,
        "retries" => retries,
        "tasks" => tasks,
        "sockets" => sockets,
        "claims" => claims,
        "indexes" => indexes,
        "transactions" => transactions,
        "contention" => contention,
        "sagas" => sagas,
        "live-reads" => live_reads,
        "generations" => generations,
        "blobs" => blobs,
        "cluster-copies" => cluster_copies,
        "pipelines" => pipelines,
        "creations" => creations,
    };

    /// Fixed sequences of faults.
    pub const SCRIPTS: &[Scenario] = scenarios! {
        "delayed-commit" => delayed_commit,
        "minority-commit" => minority_commit,
        "absent-member" => absent_member,
        "removed-host" => removed_host,
        "lagging-replicas" => lagging_replicas,
        "copied-duplicate" => copied_duplicate,
        "stale-result" => stale_result,
        "replaced-witnesses" => replaced_witnesses,
        "slow-claimant" => slow_claimant,
        "lacking-grain" => lacking_grain,
        "late-upgrade" => late_upgrade,
        "held-back-row" => held_back_row,
        "null-rows" => null_rows,
        "moving-rows" => moving_rows,
        "refusing-replica" => refusing_replica,
        "simultaneous-claims" => simultaneous_claims,
        "lost-delivery" => lost_delivery,
        "frozen-sender" => frozen_sender,
        "lost-removal" => lost_removal,
        "restarted-tasks" => restarted_tasks,
        "late-refusals" => late_refusals,
        "lost-intent" => lost_intent,
        "lost-application" => lost_application,
        "late-decision" => late_decision,
        "minority-decision" => minority_decision,
        "write-skew" => write_skew,
        "lost-holds" => lost_holds,
        "shared-grains" => shared_grains,
        "deadlocks" => deadlocks,
        "skewed-clocks" => skewed_clocks,
        "pipelined-calls" => pipelined_calls,
        "stored-intent" => stored_intent,
        "minority-blob" => minority_blob,
        "stale-list" => stale_list,
    };

    /// The one with this name.
    pub fn named(name: &str) -> Option<Scenario> {
        Scenario::STORMS
            .iter()
            .chain(Scenario::SCRIPTS)
            .find(|it| it.name == name)
            .copied()
    }

    /// The one that a seed runs unless another is named. Seeds take the storms in turn, and then one of the scripts.
    pub fn of(seed: u64) -> Scenario {
        let period = Scenario::STORMS.len() as u64 + 1;
        let script = Scenario::SCRIPTS[(seed / period) as usize % Scenario::SCRIPTS.len()];
        Scenario::STORMS
            .get((seed % period) as usize)
            .copied()
            .unwrap_or(script)
    }

    pub(super) async fn play(self, sim: &Sim) {
        (self.play)(sim).await;
        sim.drain().await;
        sim.check_transactions().await;
        sim.check_rows().await;
    }
}

impl Sim {
    /// Waits until all hosts run the first release.
    pub(super) async fn begin(&self, release: Release) {
        self.sleep_ms(500).await;
        let is_deployed = self.deploy(0, release).await.is_ok();
        let all_follow = |world: &mut World| world.hosts.iter().all(|host| host.process.following.version > 0);
        let all_follow = self.poll_until(self.in_ms(5000), 50, all_follow).await;
        self.expect(is_deployed && all_follow, "a cluster without faults takes a deploy");
    }

    pub(super) async fn deploy(&self, at: usize, release: Release) -> Result<(), CallFailure> {
        let deployed = self.request(None, at, move |host| {
            Box::pin(async move { host.deploy(release).await })
        });
        deployed.await.unwrap_or_else(|_| Err(CallFailure::stopped()))
    }

    /// Looks up a name that nobody has, until the unique index is complete. Returns whether it is.
    pub(super) async fn await_complete(&self, at: usize, ms: u64) -> bool {
        let deadline = self.in_ms(ms);
        while self.look_up(at, UNIQUE_NAMES, Some("other"), 10).await != Ok(true) {
            if self.now() >= deadline {
                return false;
            }
            self.sleep_ms(200).await;
        }
        true
    }

    /// Ends the faults, and waits until all that was begun is done.
    async fn drain(&self) {
        let deadline = self.in_ms(DRAIN_MS);
        self.calm().await;
        self.poll_until(deadline, 200, |world| world.oracle.outstanding().is_none())
            .await;
        self.with(|world| world.oracle.outstanding().into_iter().for_each(|rule| world.fail(rule)));
    }

    /// Ends the faults and the workloads, and waits until the oracle knows all that they have committed.
    pub(super) async fn calm(&self) {
        self.with(|world| {
            world.note(|| "the faults end".to_owned());
            world.whole.end_faults();
            world.conditions = super::Conditions {
                is_calm: true,
                clients: world.conditions.clients,
                has_fragile_payments: world.conditions.has_fragile_payments,
                has_bug: world.conditions.has_bug,
                ..Default::default()
            };
            for host in &mut world.hosts {
                (host.process.following.deaf_until, host.process.following.busy_until) = Default::default();
            }
        });
        let deadline = self.in_ms(DRAIN_MS);
        let have_stopped = self
            .poll_until(deadline, 200, |world| world.conditions.clients == 0)
            .await;
        self.expect(have_stopped, "every client gets its replies once the faults have ended");
        // A commit that no host has heard the fate of may have begun more work.
        let grains = self.with(|world| Vec::from_iter(world.oracle.grains.keys().cloned()));
        for grain in grains {
            while self
                .system::<bool>(self.any_host(), grain.clone(), SystemWork::Seal)
                .await
                .is_err()
            {
                self.expect(
                    self.now() < deadline,
                    "every grain commits again once the faults have ended",
                );
                self.sleep_ms(200).await;
            }
        }
    }

    /// Checks the history of transactions, and that they have let go of every grain.
    async fn check_transactions(&self) {
        self.with(|world| world.check(world.oracle.transactions.check()));
        let are_free = |world: &mut World| {
            let mut all = (0..world.hosts.len()).flat_map(|at| world.actives_of(at));
            all.all(|number| world.actives[number].machine.holder().is_none())
        };
        let are_free = self.poll_until(self.in_ms(DRAIN_MS), 200, are_free).await;
        self.expect(are_free, "no grain stays held once the faults have ended");
    }

    /// Checks all lookups so far, and that the unique index becomes complete and has a name to give once all members are gone.
    async fn check_rows(&self) {
        let check = |world: &mut World| {
            let verdict = world.oracle.rows.check(&world.releases);
            world.check(verdict);
        };
        self.with(check);
        let has_unique_names = self.with(|World { releases, .. }| {
            let version = releases.agreed.len() as u64;
            version > 0 && releases.release(version).has_unique_names()
        });
        if !has_unique_names {
            return;
        }
        let (deadline, members) = (
            self.in_ms(DRAIN_MS),
            self.with(|world| Vec::from_iter(world.oracle.grains.keys().cloned())),
        );
        for member in members {
            while self
                .ask(self.any_host(), member.clone(), Work::Delete, None)
                .await
                .is_err()
                && self.now() < deadline
            {
                self.sleep_ms(200).await;
            }
        }
        while !(self.await_complete(self.any_host(), 1000).await
            && self
                .call(self.any_host(), grain("member", "last"), "rename", json!(["n0"]))
                .await
                .is_ok())
        {
            self.expect(
                self.now() < deadline,
                "a unique index without duplicates becomes complete, and takes values",
            );
            self.lock().whole.remove_lost();
        }
    }
}
