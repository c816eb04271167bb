//! Scripts about messages and tasks. Host 2 is the one that fails.

use granary_core::id::GrainName;
use granary_core::system::SystemWork;
use granary_grain::activation::Input;
use serde_json::json;

use crate::grains::guests::Saga;
use crate::grains::oracle::Call;
use crate::grains::releases::{Release, grain};
use crate::grains::{Sim, World};

impl Sim {
    /// A receiver runs messages and another grain is sealed, but their host crashes before a quorum has those commits.
    pub(in crate::grains) async fn lost_delivery(&self) {
        self.begin(Release::Plain).await;
        self.activate(2, grain("mailbox", 2)).await;
        self.activate(2, grain("mailbox", 3)).await;
        self.send_some(0).await;
        self.lock().whole.muted.insert(2);
        self.send_some(0).await;
        let sealed = self.system::<bool>(2, grain("mailbox", 3), SystemWork::Seal).await;
        self.expect(
            sealed.is_err(),
            "a reply about a grain's effects waits for their commit",
        );
        self.lock().whole.kill(2);
        self.sleep_ms(5000).await;
        self.send_some(0).await;
    }

    /// A sender is cut off until another activation has finished its messages and the receiver has dropped its mark. It then
    /// reaches the receiver again, but not its replicas.
    pub(in crate::grains) async fn frozen_sender(&self) {
        let (sender, receiver) = (grain("mailbox", 0), grain("mailbox", 2));
        self.begin(Release::Plain).await;
        self.lock().whole.stop_anti_entropy();
        self.activate(0, receiver.clone()).await;
        self.send_some(2).await;
        self.lock().conditions.lost_receipts_percent = 100;
        self.send_some(2).await;
        self.lock().whole.isolate(2);
        self.lock().conditions.lost_receipts_percent = 0;
        self.sleep_ms(9000).await;
        self.activate(0, sender.clone()).await;
        self.sweep_marks(0, receiver, 0).await;
        self.with(|world| {
            // Its renewals would tell the old activation of the new one.
            for number in [world.actives_of(0), world.actives_of(1)].concat() {
                if world.actives[number].name == sender {
                    world.step(number, Input::Evict);
                }
            }
        });
        self.sleep_ms(100).await;
        self.lock().whole.muted.insert(2);
        self.lock().whole.reconnect();
        self.sleep_ms(10_000).await;
    }

    /// A workflow's host crashes before a quorum knows that one of its calls is done.
    pub(in crate::grains) async fn lost_removal(&self) {
        self.begin(Release::Plain).await;
        for worker in 0..3 {
            self.activate(0, grain("worker", worker)).await;
        }
        _ = self.call(2, grain("flow", 0), "start", json!([1, 6])).await;
        let is_calling = |world: &mut World| world.batches.front().is_some_and(|batch| batch.ticket.is_some());
        self.poll_until(self.in_ms(10_000), 1, is_calling).await;
        self.lock().whole.muted.insert(2);
        self.sleep_ms(500).await;
        self.lock().whole.kill(2);
        self.sleep_ms(6000).await;
    }

    /// Deploys restart sleeping tasks, and the replies to their earlier calls keep arriving.
    pub(in crate::grains) async fn restarted_tasks(&self) {
        self.begin(Release::Plain).await;
        for round in 0..8 {
            _ = self
                .call(self.any_host(), grain("flow", round), "start", json!([round + 1, 8]))
                .await;
            self.repeat_replies().await;
            _ = self.deploy(self.any_host(), Release::Plain).await;
        }
    }

    /// The refusal of a call's first attempt keeps arriving while its callee works on the second. That takes longer than the
    /// pause before a third, and than the `retry-for` of one of the calls.
    pub(in crate::grains) async fn late_refusals(&self) {
        self.begin(Release::Plain).await;
        for (id, retry_for_ms) in [(1, Some(600)), (2, None)] {
            let call = Call {
                id,
                retry_for_ms,
                traps_for_ms: 200,
                takes_ms: 1000,
                ..Call::default()
            };
            let saga = Saga {
                rounds: [vec![call]].into(),
                ..Saga::default()
            };
            _ = self
                .call(self.any_host(), grain("saga", id), "run", json!([saga]))
                .await;
            self.repeat_replies().await;
            self.sleep_ms(1000).await;
        }
    }

    /// Delivers all recent replies again and again, for most of a second.
    async fn repeat_replies(&self) {
        for _ in 0..10 {
            let replies =
                self.with(|world| Vec::from_iter(world.batches.iter().filter(|it| it.has_only_replies()).cloned()));
            for batch in replies {
                let sim = self.clone();
                self.lock().spawn(None, async move { sim.deliver_again(batch).await });
            }
            self.sleep_ms(80).await;
        }
    }

    /// Has the first mailbox send to the third, through this host.
    async fn send_some(&self, at: usize) {
        for _ in 0..3 {
            _ = self.call(at, grain("mailbox", 0), "send", json!([2])).await;
        }
        self.sleep_ms(100).await;
    }

    /// Has a grain commit, on this host unless it is active on another.
    pub(super) async fn activate(&self, at: usize, grain: GrainName) {
        _ = self.system::<bool>(at, grain, SystemWork::Seal).await;
    }
}
