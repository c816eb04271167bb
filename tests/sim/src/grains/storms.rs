//! Workloads under random faults. Besides those of [`whole`](crate::whole), hosts pause, lag behind deploys and lose only their
//! commits, grains are evicted and migrate, and old batches of messages arrive again.

use granary_core::id::GrainName;
use granary_core::system::{Batch, Receipt, SystemWork};
use granary_grain::activation::Input;
use granary_grain::environment::Pending;

use super::live_host::LiveHost;
use super::releases::Release;
use super::{Sim, World};
use crate::queue::MILLIS;

/// How long the faults last.
const STORM_MS: u64 = 12_000;

impl Sim {
    pub(super) async fn messages(&self) {
        self.begin(Release::Plain).await;
        self.lock().conditions.lost_receipts_percent = 15;
        self.repeat(3, 150, |sim| Box::pin(sim.mail()));
        self.repeat(1, 600, |sim| Box::pin(sim.order()));
        self.disturb_messages();
        self.storm(20).await;
    }

    /// No host crashes here. That would lose the record of an attempt, which is all that makes these payments safe.
    pub(super) async fn retries(&self) {
        self.begin(Release::Plain).await;
        self.lock().conditions.has_fragile_payments = true;
        self.repeat(1, 1200, |sim| Box::pin(sim.order()));
        self.repeat(1, 1000, |sim| {
            let at = sim.any_host();
            Box::pin(async move { sim.lock().evict(at) })
        });
        self.repeat(1, 4000, |sim| Box::pin(sim.retry_dead_letters()));
        self.sleep_ms(4 * STORM_MS).await;
    }

    pub(super) async fn tasks(&self) {
        self.begin(Release::Plain).await;
        self.lock().conditions.lost_receipts_percent = 5;
        self.repeat(2, 800, |sim| Box::pin(sim.start_task()));
        self.repeat(1, 4000, |sim| {
            let release = if sim.percent(25) {
                Release::AfterDeletion
            } else {
                Release::Plain
            };
            Box::pin(async move { _ = sim.deploy(sim.any_host(), release).await })
        });
        self.disturb_messages();
        self.storm(20).await;
    }

    /// Tasks call grains that trap, while an operator cancels, kills and deploys.
    pub(super) async fn sagas(&self) {
        self.begin(Release::Plain).await;
        self.with(|world| (world.conditions.lost_receipts_percent, world.conditions.has_bug) = (5, true));
        self.repeat(2, 1000, |sim| Box::pin(sim.start_saga()));
        self.repeat(2, 1500, |sim| Box::pin(sim.control_saga()));
        self.repeat(1, 8000, |sim| {
            Box::pin(async move { _ = sim.deploy(sim.any_host(), Release::Plain).await })
        });
        self.disturb_messages();
        self.storm(20).await;
        self.calm().await;
        self.repair_sagas().await;
    }

    pub(super) async fn sockets(&self) {
        self.begin(Release::Plain).await;
        self.repeat(3, 200, |sim| Box::pin(sim.chat()));
        self.storm(20).await;
    }

    pub(super) async fn pipelines(&self) {
        self.begin(Release::Plain).await;
        self.repeat(4, 300, |sim| Box::pin(sim.pipeline_calls()));
        self.repeat(1, 800, |sim| {
            let at = sim.any_host();
            Box::pin(async move { sim.lock().evict(at) })
        });
        self.storm(20).await;
    }

    pub(super) async fn creations(&self) {
        self.begin(Release::Plain).await;
        self.repeat(8, 120, |sim| Box::pin(sim.visit_recent_room()));
        self.repeat(1, 300, |sim| {
            let at = sim.any_host();
            Box::pin(async move { sim.lock().evict(at) })
        });
        self.storm(50).await;
    }

    /// Members compete for the names of an index that is always there.
    pub(super) async fn claims(&self) {
        self.begin(Release::Unique).await;
        self.await_complete(0, 5000).await;
        self.repeat(6, 60, |sim| Box::pin(sim.change_member(7, 3)));
        self.repeat(2, 100, |sim| Box::pin(sim.look_up_any(3)));
        self.storm(70).await;
    }

    /// Deploys and rollbacks change how names are computed, while tasks hold members on their revisions.
    pub(super) async fn generations(&self) {
        self.begin(Release::Unique).await;
        self.lock().conditions.tasks_sleep_ms = 3000;
        self.repeat(2, 200, |sim| Box::pin(sim.change_member(5, 12)));
        self.repeat(1, 300, |sim| Box::pin(sim.shout(5, 12)));
        self.repeat(1, 2500, |sim| {
            Box::pin(sim.hold_member(sim.any_host(), sim.below(5).to_string()))
        });
        self.repeat(2, 200, |sim| Box::pin(sim.look_up_any(12)));
        self.repeat(1, 200, |sim| Box::pin(sim.count_any(12)));
        self.repeat(1, 4000, |sim| {
            let release = [Release::Folded, Release::Unique, Release::Rollback][sim.below(3) as usize];
            Box::pin(async move { _ = sim.deploy(sim.any_host(), release).await })
        });
        self.storm(70).await;
    }

    /// Deploys and rollbacks add and drop the unique index. There are enough names for its check to pass now and then.
    pub(super) async fn indexes(&self) {
        self.begin(Release::Plain).await;
        self.lock().conditions.postponed_percent = 10;
        self.repeat(3, 150, |sim| Box::pin(sim.change_member(5, 8)));
        self.repeat(2, 150, |sim| Box::pin(sim.look_up_any(8)));
        self.repeat(1, 3000, |sim| {
            let release = [Release::Nameless, Release::Plain, Release::Rollback]
                .get(sim.below(7) as usize)
                .copied();
            Box::pin(async move { _ = sim.deploy(sim.any_host(), release.unwrap_or(Release::Unique)).await })
        });
        self.storm(70).await;
    }

    /// Transactions meet deploys, which add and drop the unique index of their members, and in some runs delete all types.
    pub(super) async fn transactions(&self) {
        self.begin(if self.percent(50) {
            Release::Unique
        } else {
            Release::Plain
        })
        .await;
        self.with(|world| {
            world.oracle.transactions.deletes_types = world.whole.dice.percent(20);
            (
                world.conditions.lost_receipts_percent,
                world.conditions.postponed_percent,
            ) = (2, 10);
            world.conditions.skew_ms = world.below(3) * 20;
        });
        self.repeat(6, 100, |sim| Box::pin(sim.transact()));
        self.repeat(1, 1500, |sim| Box::pin(sim.lose_any_verb()));
        self.repeat(1, 600, |sim| Box::pin(sim.change_member(4, 6)));
        self.repeat(1, 600, |sim| Box::pin(sim.look_up_any(6)));
        self.repeat(1, 800, |sim| {
            let at = sim.any_host();
            Box::pin(async move { sim.lock().evict(at) })
        });
        self.repeat(1, 5000, |sim| {
            let release = match sim.below(4) {
                0 | 1 if sim.lock().oracle.transactions.deletes_types => Release::AfterDeletion,
                0 => Release::Plain,
                _ => Release::Unique,
            };
            Box::pin(async move { _ = sim.deploy(sim.any_host(), release).await })
        });
        self.storm(20).await;
    }

    /// Pages are watched while their members and accounts change, and in half of the runs also how rows are computed. There are pauses, in which a stale one shows.
    pub(super) async fn live_reads(&self) {
        self.begin(Release::Plain).await;
        ["n0", "n1"].into_iter().for_each(|name| self.watch(name));
        self.repeat(3, 300, |sim| Box::pin(sim.transact()));
        self.repeat(3, 400, |sim| Box::pin(sim.change_member(4, 2)));
        if self.percent(50) {
            self.lock().conditions.tasks_sleep_ms = 3000;
            self.repeat(1, 4000, |sim| {
                Box::pin(sim.hold_member(sim.any_host(), sim.below(4).to_string()))
            });
            self.repeat(1, 5000, |sim| {
                let release = [Release::Swapped, Release::Plain, Release::Rollback][sim.below(3) as usize];
                Box::pin(async move { _ = sim.deploy(sim.any_host(), release).await })
            });
        }
        self.sleep_ms(STORM_MS / 4).await;
        self.storm(20).await;
        self.calm().await;
        self.end_watches().await;
    }

    /// Folders get blobs from turns, uploads, forks and restores, while several hosts sweep. A sweep waits before it deletes, so
    /// this takes two storms' time.
    pub(super) async fn blobs(&self) {
        self.begin(Release::Plain).await;
        let retention_ms = if self.percent(70) { 0 } else { STORM_MS };
        self.with(|world| {
            (
                world.conditions.store_failures_percent,
                world.conditions.lost_receipts_percent,
            ) = (4, 2);
            // The store's age counts whole milliseconds.
            (world.bucket.retention_ms, world.oracle.blobs.protected_ms) =
                (retention_ms, retention_ms.saturating_sub(2));
        });
        self.repeat(2, 800, |sim| Box::pin(sim.change_folder()));
        self.repeat(1, 400, |sim| Box::pin(sim.read_blob()));
        self.repeat(2, 800, |sim| Box::pin(sim.upload_blob()));
        self.repeat(2, 1500, |sim| Box::pin(sim.restore_folder()));
        self.repeat(4, 4000, |sim| {
            Box::pin(async { _ = sim.sweep_store(sim.any_host()).await })
        });
        self.repeat(1, 4000, |sim| Box::pin(sim.lose_any_verb()));
        self.repeat(1, 40_000, |sim| {
            let release = if sim.percent(50) {
                Release::AfterDeletion
            } else {
                Release::Plain
            };
            Box::pin(async move { _ = sim.deploy(sim.any_host(), release).await })
        });
        self.sleep_ms(STORM_MS / 2).await;
        if retention_ms == 0 && self.percent(30) {
            self.step_wall_clock();
        }
        self.sleep_ms(STORM_MS / 2).await;
        self.storm(20).await;
        self.calm().await;
        self.empty_store().await;
    }

    /// Nothing fails here, so every request has to finish. Two non-atomic methods might wait for each other, so there is one.
    pub(super) async fn contention(&self) {
        self.begin(Release::Unique).await;
        self.await_complete(0, 5000).await;
        self.with(|world| world.conditions.skew_ms = world.below(3) * 20);
        self.repeat(6, 20, |sim| Box::pin(sim.finish(sim.any_host(), sim.any_request())));
        self.repeat(1, 600, |sim| Box::pin(sim.finish(sim.any_host(), sim.any_relay())));
        self.sleep_ms(STORM_MS / 6).await;
    }

    /// Has each of so many clients repeat a step, with pauses of up to `pause_ms`, until the storm is over.
    fn repeat(&self, clients: usize, pause_ms: u64, step: fn(&Sim) -> Pending<'_, ()>) {
        for _ in 0..clients {
            let sim = self.clone();
            self.lock().conditions.clients += 1;
            self.lock().spawn(None, async move {
                loop {
                    sim.sleep_up_to(pause_ms).await;
                    if sim.lock().conditions.is_calm {
                        return sim.lock().conditions.clients -= 1;
                    }
                    step(&sim).await;
                }
            });
        }
    }

    /// Hosts join in so many of the runs, and only then are there enough of them to leave or lose their disks.
    async fn storm(&self, joins_percent: u64) {
        let has_joins = self.percent(joins_percent);
        self.lock().whole.begin_faults(has_joins);
        self.repeat(1, 1500, |sim| Box::pin(sim.fault()));
        self.sleep_ms(STORM_MS).await;
    }

    async fn fault(&self) {
        let (at, lasts_ms) = (self.any_host(), 200 + self.below(5000));
        let name = self.with(|world| {
            let until = world.whole.now.plus_nanos(lasts_ms * MILLIS);
            match world.below(8) {
                0 => {
                    // Often long enough for another host to take its grains over.
                    world.whole.pause(at, 2 * lasts_ms * MILLIS);
                    "pause"
                }
                1 => {
                    world.process(at).following.busy_until = until;
                    "busy with a deploy"
                }
                2 => {
                    world.process(at).following.deaf_until = until;
                    "deaf to deploys"
                }
                3 | 4 => {
                    world.evict(at);
                    "eviction"
                }
                _ => {
                    world.whole.muted.insert(at);
                    "lost commits"
                }
            }
        });
        self.count("fault", name);
        self.lock().note(|| format!("host {at}: {name}"));
        if self.lock().whole.muted.contains(&at) {
            self.sleep_up_to(if self.percent(70) { 400 } else { lasts_ms }).await;
            self.with(|world| {
                if world.whole.muted.remove(&at) && world.whole.dice.percent(60) {
                    world.whole.restart(at, lasts_ms * MILLIS / 8);
                }
            });
        }
    }

    /// Delivers old batches again, and sweeps marks far sooner than a host would.
    fn disturb_messages(&self) {
        self.repeat(2, 60, |sim| {
            let at = sim.with(|world| world.below(world.batches.len() as u64));
            let batch = sim.lock().batches.get(at as usize).cloned();
            Box::pin(async move {
                if let Some(batch) = batch {
                    sim.deliver_again(batch).await;
                }
            })
        });
        self.repeat(2, 300, |sim| {
            let receivers = sim.with(|world| {
                let all = world.oracle.grains.iter();
                let receivers = all.filter(|(_, effects)| effects.as_ref().is_some_and(|it| !it.marks.is_empty()));
                Vec::from_iter(receivers.map(|(grain, _)| grain.clone()))
            });
            Box::pin(async move {
                if let Some(grain) = receivers.get(sim.below(receivers.len() as u64) as usize) {
                    sim.sweep_marks(sim.any_host(), grain.clone(), 300).await;
                }
            })
        });
    }

    pub(super) async fn deliver_again(&self, batch: Batch) {
        self.count("messages", "late copy");
        let target = batch.messages[0].1.target.clone();
        _ = self
            .system::<Receipt>(self.any_host(), target, SystemWork::Deliver(batch))
            .await;
    }

    /// Has a host sweep all of a grain's marks, and take up to `delay_ms` between the probes and their result.
    pub(super) async fn sweep_marks(&self, at: usize, grain: GrainName, delay_ms: u64) {
        let effects = self
            .lock()
            .oracle
            .grains
            .get(&grain)
            .cloned()
            .flatten()
            .unwrap_or_default();
        let marks = Vec::from_iter(effects.marks.iter().map(|(sender, mark)| (sender.clone(), mark.number)));
        let sweep = move |host: LiveHost| Box::pin(async move { host.sweep(&grain, marks, delay_ms).await }) as _;
        _ = self.request::<()>(None, at, sweep).await;
    }
}

impl World {
    /// Some of a host's grains leave its memory, or migrate to another host.
    fn evict(&mut self, at: usize) {
        for number in self.actives_of(at) {
            match self.below(4) {
                0 => self.step(number, Input::Evict),
                1 => {
                    let up = self.whole.up();
                    let to = self.whole.dice.pick(&up).filter(|to| *to != at);
                    self.actives[number].migration_target = to.map(|to| self.whole.id(to));
                    self.step(number, Input::Depart);
                }
                _ => {}
            }
        }
    }
}
