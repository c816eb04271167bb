//! The guard and the sweep over many hours, while a cluster is copied and restored and its clocks step.
//!
//! No host runs here. A cluster is its tokens and its grains' lists, so that a copy of it is a clone.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, GrainType};
use granary_core::message::Envelope;
use granary_core::system::{Blob, BlobId, BlobKey, BlobPage, BlobRequest, BlobSet, Encoding, NamedBlob};
use granary_core::time::Time;
use granary_grain::blobs::fingerprint::{Fingerprint, Subject};
use granary_grain::blobs::guard::{self, CHECK, Control, ROTATION, Tokens};
use granary_grain::blobs::host::Host;
use granary_grain::blobs::store::{Directory, Piece, Reply, Store};
use granary_grain::blobs::sweep::{Retention, Sweep};
use granary_grain::deployed::Deployed;
use granary_grain::environment::{Clock, Pending};
use granary_grain::waiting::both;

use super::store::{LATE_MS, SlowStore, unreachable};
use crate::grains::Sim;
use crate::grains::releases::grain;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const RETENTION_MS: u64 = 3 * HOUR_MS;
/// How far back the archive reaches, in the runs that have one.
const ARCHIVE_MS: u64 = 5 * HOUR_MS;
/// The retention may be this much shorter: by the step of the store's age that a late token causes, or by the time until the
/// first sweep after a restore that nobody has noticed.
const SLACK_MS: u64 = 40 * MINUTE_MS;
const EPISODES: usize = 5;
const FAILURES_PERCENT: u64 = 3;
const GRAINS: u64 = 3;

#[derive(Clone, Default)]
struct State {
    tokens: Vec<u64>,
    lists: BTreeMap<GrainName, Vec<NamedBlob>>,
}

/// A host that guards and sweeps the store for its cluster.
struct Sweeper {
    sim: Sim,
    store: SlowStore,
    cluster: Arc<Mutex<State>>,
    uptime_nanos: u64,
    skew_ms: i64,
    has_archive: bool,
    fingerprint: Fingerprint,
}

struct Model {
    sim: Sim,
    /// Where the original lies.
    address: AtomicU64,
    /// The cluster whose blobs must not be lost.
    original: Arc<Mutex<State>>,
    /// Its earlier states.
    points: Mutex<Vec<(Time, State)>>,
    has_archive: bool,
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.try_lock().expect("nothing waits while it holds this")
}

impl Sim {
    pub(in crate::grains) async fn cluster_copies(&self) {
        let model = Model {
            sim: self.clone(),
            address: AtomicU64::new(0),
            original: Arc::default(),
            points: Mutex::default(),
            has_archive: self.percent(50),
        };
        let limit = self.in_ms(100 * HOUR_MS);
        self.with(|world| {
            world.whole.up().into_iter().for_each(|at| world.whole.kill(at));
            (world.limit, world.conditions.store_failures_percent) = (limit, FAILURES_PERCENT);
            world.oracle.blobs.protected_ms = if model.has_archive { ARCHIVE_MS } else { RETENTION_MS } - SLACK_MS;
        });
        // No rule helps a clock that is behind both when a piece is found unused and when it is deleted.
        let mut may_lag = true;
        for _ in 0..EPISODES {
            let host = model.host(&model.original, 0);
            model.adopt_if_stopped(&host).await;
            model.work(&host, 30 * MINUTE_MS + self.below(2 * HOUR_MS)).await;
            match self.below(9) {
                0 => model.restore().await,
                1 => model.restore_during_sweep(&host).await,
                2 => model.run_copy(&host).await,
                3 => model.sweep_copy_now(&host).await,
                4 => model.disagree(&host).await,
                5 => model.outlast_original(&host).await,
                6 => model.move_original().await,
                7 if std::mem::take(&mut may_lag) => model.step_clock(-4 * HOUR_MS as i64).await,
                _ => model.step_clock(100 * HOUR_MS as i64).await,
            }
        }
        model.end().await;
    }
}

impl Model {
    /// A host that has just started, after a reboot. With another cluster than the original, it is an image of the whole machine.
    fn host(&self, cluster: &Arc<Mutex<State>>, skew_ms: i64) -> Sweeper {
        Sweeper {
            sim: self.sim.clone(),
            store: SlowStore::new(&self.sim),
            cluster: cluster.clone(),
            uptime_nanos: self.sim.below(1 << 50),
            skew_ms,
            has_archive: self.has_archive,
            fingerprint: Fingerprint {
                address: self.address.load(Relaxed),
                instance: self.sim.lock().next_number(),
            },
        }
    }

    /// Puts and deletes blobs for a while, and sweeps.
    async fn work(&self, host: &Sweeper, ms: u64) {
        let (sim, ends) = (&self.sim, self.sim.in_ms(ms));
        let change = async {
            while sim.now() < ends {
                self.change(sim.percent(70));
                sim.sleep_up_to(8 * MINUTE_MS).await;
            }
        };
        both(host.run(ms), change).await;
    }

    /// Replaces or deletes a blob. A few pieces have the header of another grain.
    fn change(&self, puts: bool) {
        let (sim, key) = (&self.sim, self.sim.below(GRAINS));
        let (owner, name) = (grain("folder", key), Arc::from(sim.below(4).to_string()));
        let mut state = lock(&self.original).clone();
        let list = state.lists.entry(owner.clone()).or_default();
        list.retain(|it| it.name != name);
        if puts {
            let contents = sim.lock().next_number().to_le_bytes();
            let blob = Arc::new(Blob {
                id: BlobId {
                    batch: u128::from(sim.lock().whole.dice.roll()).to_le_bytes(),
                    number: 0,
                },
                key: BlobKey { bytes: [0; 32] },
                size: contents.len() as u64,
                hash: blake3::hash(&contents).into(),
                content_type: "".into(),
            });
            let header = grain("folder", key + u64::from(sim.percent(10))).key;
            let place = (
                Directory::of(&owner),
                Piece {
                    blob: blob.id,
                    index: 0,
                },
            );
            (sim.lock().bucket.memory.objects().pieces).insert(place, (header, blob.key, contents.into()));
            list.push(NamedBlob {
                name,
                blob,
                contents: None,
            });
        }
        self.set(state);
    }

    fn set(&self, state: State) {
        let now = self.sim.now();
        for owner in (0..GRAINS).map(|key| grain("folder", key)) {
            let blobs = state.lists.get(&owner).cloned().unwrap_or_default();
            self.sim.lock().chosen_blobs(
                BlobSet {
                    owner,
                    copy: None,
                    blobs,
                },
                now,
            );
        }
        lock(&self.points).push((now, state.clone()));
        *lock(&self.original) = state;
    }

    fn delete_all(&self) {
        let tokens = lock(&self.original).tokens.clone();
        self.set(State {
            tokens,
            ..State::default()
        });
    }

    /// The state of up to so long ago.
    fn point(&self, ms: u64) -> State {
        let (now, nanos) = (self.sim.now(), self.sim.below(ms * 1_000_000));
        let points = lock(&self.points);
        let point = points.iter().find(|(at, _)| now.nanos_since(*at) <= nanos);
        point.map_or_else(|| lock(&self.original).clone(), |(_, state)| state.clone())
    }

    async fn adopt_if_stopped(&self, host: &Sweeper) {
        while let Err(failure) = guard::check(host, host).await {
            if failure.code == Code::PreconditionFailed && guard::adopt(host, host).await.is_ok() {
                self.sim.count("copies", "adoption");
            }
        }
    }

    /// The cluster is lost and restored. It may delete the blobs that have returned before any sweep sees them.
    async fn restore(&self) {
        self.begin("restore");
        self.set(self.point(RETENTION_MS - SLACK_MS));
        self.adopt_if_stopped(&self.host(&self.original, 0)).await;
        if self.sim.percent(60) {
            self.delete_all();
        }
    }

    /// The point has the store's token, so no guard notices that blobs have returned which a sweep has found unused.
    async fn restore_during_sweep(&self, host: &Sweeper) {
        let Ok(sweep) = Sweep::begin(host, host, host.retention()).await else {
            return;
        };
        self.begin("unnoticed restore");
        let point = lock(&self.original).clone();
        self.delete_all();
        _ = host.finish(sweep).await;
        self.set(point);
        self.host(&self.original, 0).run(HOUR_MS).await;
    }

    /// A copy with the same retention runs beside the original, which may be down at first.
    async fn run_copy(&self, host: &Sweeper) {
        self.begin("copy");
        let copy = self.host(&Arc::new(Mutex::new(self.point(20 * MINUTE_MS))), 0);
        self.change(true);
        let down_ms = if self.sim.percent(50) { HOUR_MS } else { 0 };
        let original = async {
            self.sim.sleep_up_to(down_ms).await;
            self.work(host, RETENTION_MS + HOUR_MS).await;
        };
        both(original, copy.run(RETENTION_MS + HOUR_MS)).await;
    }

    /// A copy sweeps without any retention: for its setting while the original runs, or by command while that is down.
    async fn sweep_copy_now(&self, host: &Sweeper) {
        self.begin("copy without retention");
        self.sim.lock().conditions.store_failures_percent = 0;
        self.sim.sleep_ms(2 * LATE_MS).await;
        let copy = self.host(&Arc::new(Mutex::new(self.point(20 * MINUTE_MS))), 0);
        self.change(true);
        let none = Retention {
            time: Duration::ZERO,
            oldest_point_ms: None,
        };
        let (is_down, started) = (self.sim.percent(50), self.sim.now());
        let sweep = async {
            self.sim.sleep_up_to(5000).await;
            if is_down {
                let uptime = Duration::from_nanos(self.sim.now().nanos_since(started));
                guard::check_unretained(&copy, &copy, uptime, copy.retention().time).await?;
            }
            let mut sweep = Sweep::begin(&copy, &copy, none).await?;
            while sweep.step().await? {}
            Ok::<_, CallFailure>(())
        };
        let guard = host.keep_guard(if is_down { HOUR_MS } else { CHECK.as_millis() as u64 });
        self.sim
            .until(self.sim.in_ms(MINUTE_MS), Box::pin(both(guard, sweep)))
            .await;
        self.sim.lock().conditions.store_failures_percent = FAILURES_PERCENT;
    }

    /// A copy has the newest token, and runs elsewhere for longer than anything is retained, while the original is down.
    async fn outlast_original(&self, host: &Sweeper) {
        self.begin("copy of a stopped original");
        self.sim.lock().conditions.store_failures_percent = 0;
        self.sim.sleep_ms(2 * LATE_MS).await;
        _ = guard::check(host, host).await;
        self.sim.lock().conditions.store_failures_percent = FAILURES_PERCENT;
        // As on a staging system, whose users delete everything.
        let state = State {
            tokens: lock(&self.original).tokens.clone(),
            ..State::default()
        };
        let mut copy = self.host(&Arc::new(Mutex::new(state)), 0);
        copy.fingerprint.address = u64::MAX;
        copy.run(ARCHIVE_MS + HOUR_MS).await;
    }

    /// The original goes on at another address, which takes an adoption.
    async fn move_original(&self) {
        self.begin("move");
        self.address.fetch_add(1, Relaxed);
        self.work(&self.host(&self.original, 0), HOUR_MS / 2).await;
    }

    /// Two hosts whose clocks differ both believe that they have to sweep.
    async fn disagree(&self, host: &Sweeper) {
        self.begin("two sweepers");
        let other = self.host(&self.original, HOUR_MS as i64 / 2);
        both(self.work(host, HOUR_MS / 2), other.run(HOUR_MS / 2)).await;
    }

    async fn step_clock(&self, skew_ms: i64) {
        self.begin(if skew_ms < 0 { "clock behind" } else { "clock ahead" });
        self.work(&self.host(&self.original, skew_ms), HOUR_MS / 2).await;
    }

    /// Deletes all blobs, repairs the headers, and waits until the store is empty.
    async fn end(&self) {
        let (sim, host) = (&self.sim, self.host(&self.original, 0));
        self.delete_all();
        for ((directory, _), (header, ..)) in &mut sim.lock().bucket.memory.objects().pieces {
            let mut owners = (0..GRAINS).map(|key| grain("folder", key));
            *header = (owners.find(|it| Directory::of(it) == *directory))
                .expect("a piece has an owner")
                .key;
        }
        let deadline = sim.in_ms(3 * ARCHIVE_MS);
        while !sim.lock().is_store_empty() {
            sim.expect(sim.now() < deadline, "no piece and no record outlasts its retention");
            self.adopt_if_stopped(&host).await;
            host.run(HOUR_MS).await;
        }
    }

    fn begin(&self, episode: &'static str) {
        self.sim.count("copies", episode);
        self.sim.lock().note(|| format!("next: {episode}"));
    }
}

impl Sweeper {
    /// Guards and sweeps the store for so long. It checks less often than a real host, like one that is slow.
    async fn run(&self, ms: u64) {
        let sweeps = async {
            loop {
                if let Ok(sweep) = Sweep::begin(self, self, self.retention()).await {
                    _ = self.finish(sweep).await;
                }
                self.sim.sleep_up_to(10 * MINUTE_MS).await;
            }
        };
        let work = Box::pin(both(self.keep_guard(MINUTE_MS), sweeps));
        let _: Option<((), ())> = self.sim.until(self.sim.in_ms(ms), work).await;
    }

    /// Never returns.
    async fn keep_guard(&self, every_ms: u64) {
        let is_fresh = |it: Control| u128::from(self.wall_ms().abs_diff(it.at.wall_ms)) < ROTATION.as_millis();
        loop {
            self.sim.sleep_ms(every_ms).await;
            if guard::check(self, self).await.is_ok_and(|it| !it.is_some_and(is_fresh)) {
                _ = guard::rotate(self, self).await;
            }
        }
    }

    async fn finish(&self, mut sweep: Sweep<'_>) -> Result<(), CallFailure> {
        while sweep.step().await? {
            self.sim.sleep_up_to(MINUTE_MS).await;
        }
        sweep.finish().await.map(drop)
    }

    fn retention(&self) -> Retention {
        Retention {
            time: Duration::from_millis(RETENTION_MS),
            oldest_point_ms: self.has_archive.then(|| self.sim.lock().wall_ms() - ARCHIVE_MS),
        }
    }

    /// A round trip within the cluster, which fails as often as one to the store.
    async fn travel(&self) -> Result<(), CallFailure> {
        self.sim.sleep_up_to(50).await;
        let percent = self.sim.lock().conditions.store_failures_percent;
        if self.sim.percent(percent) {
            Err(unreachable())
        } else {
            Ok(())
        }
    }
}

impl Host for Sweeper {
    fn store(&self) -> &dyn Store {
        &self.store
    }

    fn request<'a>(&'a self, grain: &'a GrainName, request: BlobRequest) -> Reply<'a, Vec<u8>> {
        assert!(matches!(request, BlobRequest::List(..)), "a sweep changes no grain");
        Box::pin(async {
            self.travel().await?;
            let page = BlobPage {
                blobs: lock(&self.cluster).lists.get(grain).cloned().unwrap_or_default(),
                ..BlobPage::default()
            };
            Ok(page.to_bytes())
        })
    }

    fn call(&self, _: Envelope) -> Reply<'_, Vec<u8>> {
        unreachable!("a sweep calls no method")
    }

    fn current<'a>(&'a self, _: &'a GrainType) -> Reply<'a, Arc<Deployed>> {
        unreachable!("a sweep needs no revision")
    }

    fn fingerprint(&self) -> Reply<'_, Option<(Subject, Fingerprint)>> {
        Box::pin(async { Ok(Some((Subject::Database, self.fingerprint))) })
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        bytes.fill_with(|| self.sim.below(256) as u8);
    }
}

impl Tokens for Sweeper {
    fn known(&self) -> Vec<u64> {
        let mut tokens = lock(&self.cluster).tokens.clone();
        tokens.pop_if(|_| self.sim.percent(20));
        tokens
    }

    fn agreed(&self) -> Reply<'_, Vec<u64>> {
        Box::pin(async { self.travel().await.map(|()| lock(&self.cluster).tokens.clone()) })
    }

    fn record_token(&self, token: u64, found: Option<u64>) -> Reply<'_, ()> {
        Box::pin(async move {
            self.travel().await?;
            let tokens = &mut lock(&self.cluster).tokens;
            *tokens = guard::with_token(tokens, token, found);
            Ok(())
        })
    }
}

impl Clock for Sweeper {
    fn time(&self) -> Time {
        self.sim.now().plus_nanos(self.uptime_nanos)
    }

    fn wall_ms(&self) -> u64 {
        self.sim.lock().wall_ms().saturating_add_signed(self.skew_ms)
    }

    fn sleep(&self, duration: Duration) -> Pending<'static, ()> {
        self.sim.sleep_until(granary_rows::after(self.sim.now(), duration))
    }
}
