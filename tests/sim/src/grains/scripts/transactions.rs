//! Scripts about transactions. Each of the first three accounts is on the host with its number, and host 2 is the one that fails.

use granary_core::system::TransactionVerb::{self, Commit, Outcome};
use granary_grain::activation::Input;
use granary_grain::waiting::Unordered;
use serde_json::json;

use crate::grains::Sim;
use crate::grains::plans::Method::{Audit, Read, Relay, Write, WriteSerializably};
use crate::grains::plans::{Ending, Place, Plan};
use crate::grains::releases::Release;

/// Long enough for other hosts to take over the grains of one that is down.
const FAILOVER_MS: u64 = 6000;

impl Sim {
    /// A participant's host crashes before a quorum has its intent.
    pub(in crate::grains) async fn lost_intent(&self) {
        self.open_accounts(Release::Plain).await;
        self.lock().whole.muted.insert(2);
        _ = self.submit(0, transfer(0, 2), 500).await;
        self.fail_over().await;
    }

    /// The same for the commit that applies it, which the root's message or else the participant's question has caused.
    pub(in crate::grains) async fn lost_application(&self) {
        self.open_accounts(Release::Plain).await;
        self.lose(&[Commit, Outcome]);
        self.finish(0, transfer(0, 2)).await;
        self.lock().whole.muted.insert(2);
        self.lose(if self.percent(50) { &[Outcome] } else { &[] });
        self.sleep_ms(1500).await;
        self.finish(0, Write.on(0)).await;
        self.lose(&[]);
        self.fail_over().await;
    }

    /// Participants hear nothing of a decision and are loaded again, while others want their state and their unique value.
    pub(in crate::grains) async fn late_decision(&self) {
        self.open_accounts(Release::Unique).await;
        self.await_complete(0, 5000).await;
        self.lose(&[Commit, Outcome]);
        self.finish(0, transfer(0, 1).then([Plan::rename(0, "x")])).await;
        self.evict_all();
        self.finish(0, Write.on(0)).await;
        _ = self.submit(1, Read.on(1), 500).await;
        _ = self.call(1, Place::Member(1).grain(), "rename", json!(["x"])).await;
    }

    /// Only one replica has a decision when the participant asks, and it takes part in the root's next activation.
    pub(in crate::grains) async fn minority_decision(&self) {
        self.strand_decision(transfer(2, 1)).await;
        self.revive_decision().await;
    }

    /// The same while two serializable methods each read the grain that the other writes.
    pub(in crate::grains) async fn write_skew(&self) {
        self.strand_decision(WriteSerializably.on(2).then([Read.on(1)])).await;
        _ = self.submit(1, WriteSerializably.on(1).then([Read.on(2)]), 3000).await;
        self.revive_decision().await;
    }

    /// Grains lose their holders between two calls, and change between a read and what follows from it.
    pub(in crate::grains) async fn lost_holds(&self) {
        self.open_accounts(Release::Plain).await;
        let twice = transfer(0, 1).then([Write.on(1)]);
        let audit = Audit.on(0).then([Read.on(1)]).then([Read.on(2), Read.on(3)]);
        let update = Write.on(0).then([Read.on(1)]).then([Write.on(1)]);
        for plan in [twice, audit, update] {
            self.finish_later(0, plan.pausing(200));
            self.sleep_ms(280).await;
            self.evict_all();
            self.finish(1, transfer(1, 2)).await;
            self.sleep_ms(2000).await;
        }
    }

    /// Branches of one transaction meet in a grain: after a caught error, as concurrent writes, and below concurrent reads.
    pub(in crate::grains) async fn shared_grains(&self) {
        self.open_accounts(Release::Plain).await;
        for ending in [Ending::Error, Ending::Trap] {
            let plan = Plan {
                catches: true,
                ..transfer(0, 2).then([Plan {
                    ending,
                    ..transfer(1, 2)
                }])
            };
            self.finish(0, plan.clone()).await;
            self.finish(0, plan.then([Read.on(2)]).then([Write.on(2)])).await;
        }
        self.finish(0, Write.on(0).then([transfer(1, 3), transfer(2, 3)])).await;
        self.finish(0, Read.on(0).then([Audit.on(1).then([Read.on(2)]), Read.on(3)]))
            .await;
        let reads = [
            Read.on(3).then([Read.on(1)]).pausing(50),
            Audit.on(1).then([Read.on(2)]),
        ];
        self.finish(0, transfer(0, 1).then(reads)).await;
    }

    /// Pairs of methods wait for each other: writes, reads, one that is non-atomic, and claims on two values.
    pub(in crate::grains) async fn deadlocks(&self) {
        self.open_accounts(Release::Unique).await;
        self.await_complete(0, 5000).await;
        let renames = |root, [one, other]: [&str; 2]| {
            Write
                .on(root)
                .then([Plan::rename(2 * root, one)])
                .then([Plan::rename(2 * root + 1, other)])
        };
        for pair in [
            [transfer(0, 1), transfer(1, 0)],
            [Read.on(0).then([Read.on(1)]), Read.on(1).then([Read.on(0)])],
            [transfer(0, 1), Relay.on(1).then([self.numbered(Write.on(0))])],
            [renames(0, ["x", "y"]), renames(1, ["y", "x"])],
        ] {
            let mut both = Unordered::from_iter(pair.map(|plan| Box::pin(self.finish(0, plan.pausing(200)))));
            while both.next().await.is_some() {}
        }
    }

    /// The oldest transaction's call reaches a grain that needs its root, after a call from a host whose clock is ahead and a client's read.
    pub(in crate::grains) async fn skewed_clocks(&self) {
        self.open_accounts(Release::Plain).await;
        self.lock().conditions.skew_ms = 1000;
        let slow = Read.at(Place::Temporary).pausing(700);
        self.finish_later(1, Write.on(1).then([slow]).then([Write.on(0)]));
        self.sleep_ms(60).await;
        self.finish_later(1, Write.on(3).then([transfer(0, 1)]));
        self.sleep_ms(240).await;
        self.finish_later(2, transfer(2, 0));
        self.sleep_ms(100).await;
        self.finish(0, Read.on(0)).await;
    }

    /// A client's request pauses for a long turn and gives up its age, while the next one waits behind it.
    pub(in crate::grains) async fn pipelined_calls(&self) {
        self.open_accounts(Release::Plain).await;
        self.finish_later(1, Relay.on(1).pausing(1000));
        self.sleep_ms(50).await;
        let floor = || self.lock().oracle.transactions.floor(Place::Account(2));
        let before = floor();
        self.finish_later(0, transfer(0, 1).then([Write.on(2)]));
        self.sleep_ms(50).await;
        self.finish(0, Write.on(0)).await;
        self.expect(
            floor() > before,
            "the calls of clients commit in the order of their arrival",
        );
    }

    /// A decided intent has a duplicate from before the unique index, and its grain is in no host's memory during the check.
    pub(in crate::grains) async fn stored_intent(&self) {
        self.open_accounts(Release::Plain).await;
        self.lock().conditions.is_scheduler_late = true;
        self.finish(0, Write.on(0).then([Plan::rename(0, "x")])).await;
        self.lose(&[Commit, Outcome]);
        self.finish(0, Write.on(0).then([Plan::rename(1, "x")])).await;
        self.evict_all();
        _ = self.deploy(0, Release::Unique).await;
        self.await_complete(0, 3000).await;
        self.lose(&[]);
        self.await_complete(0, 3000).await;
    }

    /// The fourth account is on host 1 too.
    async fn open_accounts(&self, release: Release) {
        self.lock().conditions.is_upkeep_late = true;
        self.lock().whole.stop_anti_entropy();
        self.begin(release).await;
        for (at, account) in [(0, 0), (1, 1), (2, 2), (1, 3)] {
            self.finish(at, Write.on(account)).await;
        }
    }

    /// Leaves a decision on the replica of host 2 alone, which is down. Host 0 takes its root over.
    async fn strand_decision(&self, plan: Plan) {
        self.open_accounts(Release::Plain).await;
        self.lock().whole.muted.insert(2);
        self.lose(&[Outcome]);
        _ = self.submit(2, plan, 500).await;
        self.lock().whole.kill(2);
        self.lock().whole.muted.clear();
        self.sleep_ms(FAILOVER_MS).await;
        _ = self.submit(0, Read.on(2), 3000).await;
        self.lose(&[]);
        self.sleep_ms(1500).await;
    }

    async fn revive_decision(&self) {
        self.lock().whole.kill(0);
        self.lock().whole.start(2);
        self.sleep_ms(FAILOVER_MS).await;
        self.activate(2, Place::Account(2).grain()).await;
    }

    /// Crashes host 2, and has its account commit on another one.
    async fn fail_over(&self) {
        self.lock().whole.kill(2);
        self.sleep_ms(FAILOVER_MS).await;
        self.activate(0, Place::Account(2).grain()).await;
    }

    fn finish_later(&self, at: usize, plan: Plan) {
        let sim = self.clone();
        self.lock().conditions.clients += 1;
        self.lock().spawn(None, async move {
            sim.finish(at, plan).await;
            sim.lock().conditions.clients -= 1;
        });
    }

    fn lose(&self, verbs: &[TransactionVerb]) {
        self.lock().conditions.lost_verbs = verbs.to_vec();
    }

    /// Evicts the grains that have no work.
    fn evict_all(&self) {
        let mut world = self.lock();
        for at in world.whole.up() {
            for number in world.actives_of(at) {
                world.step(number, Input::Evict);
            }
        }
    }
}

fn transfer(from: u64, to: u64) -> Plan {
    Write.on(from).then([Write.on(to)])
}
