//! Collects one recovery point from all hosts. The rules are in `granary_protocol::archive`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use granary_archive::{Batch, Catalog, RevisionRecord};
use granary_base::clock::wall_millis;
use granary_cluster::{Handler, Rpc, RpcError, RpcResult};
use granary_core::id::{GrainName, GrainType, HostId, ModuleHash};
use granary_core::system::{Listing, SystemWork};
use granary_protocol::archive::{Floors, Freeze, Mark, Progress, Start};
use granary_protocol::configuration::config::Config;
use granary_protocol::replication::body::Body;
use granary_storage::TapeRecord;
use tokio::time::{Instant, timeout_at};

use super::BackupService;
use super::gathered::Gathered;
use super::tapes::{
    FREEZE_LIMIT, FreezeTape, ListStoredKeys, OpenTape, PAGE, ReadTape, ReleaseTape, Restate, Restated, grain_name,
};

/// For requests that read no disk. A host that takes longer is left out of the point.
const QUICK: Duration = Duration::from_secs(2);
const SLOW: Duration = Duration::from_secs(30);
/// How long stopped hosts wait for those that the point can do without.
const STRAGGLERS: Duration = Duration::from_millis(50);
/// Lets the commits that were in flight at the marks reach their second replica.
const IN_FLIGHT: Duration = Duration::from_millis(50);
/// A point takes pages of a base until it has this many bytes or has spent this long.
const BASE_BYTES: usize = 16 << 20;
const BASE_TIME: Duration = Duration::from_secs(1);
/// With more grains in doubt, as when slots move, a new base is cheaper than asking about each.
const DOUBT_LIMIT: usize = 20_000;
/// Grains in doubt that are activated at a time.
const ACTIVATIONS: usize = 64;

/// What a series of points keeps between two of them.
#[derive(Clone, Debug, Default)]
pub(super) struct Series {
    pub(super) reader: u64,
    pub(super) progress: Progress,
    pub(super) floors: Floors,
}

/// One point in the making.
struct Round<'a> {
    service: &'a Arc<BackupService>,
    reader: u64,
    config: Option<Arc<Config>>,
    progress: Progress,
    /// The hosts that have responded to everything so far.
    tapes: BTreeMap<HostId, Reading>,
    marks: BTreeMap<HostId, Mark>,
    /// Why the last host was left out.
    problem: String,
}

/// How far a host's tape has been read.
struct Reading {
    /// The position after `partial`.
    next: Mark,
    /// The start of a record that the last response cut off.
    partial: Vec<u8>,
    /// Where the responses about grains in doubt begin.
    responses_from: Option<u64>,
    /// On a standalone host, the offsets of the states that this round has asked for, in ascending order.
    requested: Option<Vec<u64>>,
}

impl BackupService {
    /// Collects the changes since the last point of `series`, which it advances. `known` are the modules to leave out.
    /// The caller keeps the advanced series only if it has stored the batch.
    pub(super) async fn collect_point(
        self: &Arc<Self>,
        series: &mut Series,
        wants_base: bool,
        known: &BTreeSet<ModuleHash>,
    ) -> Result<Batch, String> {
        let mut round = Round::open(self, series).await?;
        let start = round.begin(wants_base)?;
        let (imaged, ends_base) = round.scan().await?;
        let time_ms = wall_millis();
        round.mark().await?;
        let mut gathered = Gathered::new(round.config.clone(), series.floors.clone());
        round.read(&mut gathered).await?;
        if !round.settle(&mut gathered).await? {
            series.progress = Progress::default();
            return Err("too many grains are moving between hosts; starting again from images".to_owned());
        }
        let mut catalog = self.catalog_with(&gathered.modules, ends_base).await?;
        let none = BTreeSet::new();
        let known = if start == Start::Continued { known } else { &none };
        let modules = self.modules_of(&mut catalog, known, &gathered.modules).await?;
        let (entries, floors) = gathered.finish(&imaged)?;
        let batch = Batch {
            time_ms,
            follows_gap: start == Start::Gap,
            starts_base: start != Start::Continued,
            ends_base,
            entries,
            modules,
            catalog,
        };

        round.progress.end(&round.marks, ends_base);
        if let Some(config) = &round.config {
            round.progress.welcome(&round.marks, &config.holders());
        }
        (series.progress, series.floors) = (round.progress, floors);
        Ok(batch)
    }

    /// The bytes of a catalog's modules, except the `known` ones. Hosts remove the modules of old revisions that no grain
    /// has, so such a revision is taken out of the catalog, unless its module is `used`.
    pub(super) async fn modules_of(
        &self,
        catalog: &mut Catalog,
        known: &BTreeSet<ModuleHash>,
        used: &BTreeSet<ModuleHash>,
    ) -> Result<Vec<Body>, String> {
        let modules: BTreeSet<_> = catalog.revisions.iter().map(|record| record.module).collect();
        let mut all = Vec::new();
        for module in modules.difference(known) {
            let is_current = |record: &RevisionRecord| catalog.currents.get(&record.kind) == Some(&record.revision);
            let is_deleted = |record: &RevisionRecord| {
                let revisions = GrainType::new(&record.kind)
                    .ok()
                    .and_then(|kind| self.modules.revisions(&kind).ok());
                revisions.is_some_and(|revisions| revisions.was_deleted(record.revision))
            };
            let may_have_grains = used.contains(module) || self.store.local().damage().modules().contains(module);
            let mut records = catalog.revisions.iter().filter(|record| record.module == *module);
            let is_needed = self.store.shared_store().is_some()
                || records.any(|it| is_current(it) || (may_have_grains && !is_deleted(it)));
            match self.modules.any_bytes(*module).await {
                Ok(bytes) => all.push(bytes.into()),
                Err(failure) if is_needed => return Err(format!("cannot read module {module}: {}", failure.detail)),
                Err(_) => catalog.revisions.retain(|record| record.module != *module),
            }
        }
        Ok(all)
    }

    /// The hosts that may have replicas and seem to be alive.
    pub(super) fn live_holders(&self) -> BTreeSet<HostId> {
        let config = self
            .host
            .cluster()
            .and_then(|cluster| Some((cluster.config()?, cluster.others())));
        let mut hosts = config.map_or_else(BTreeSet::new, |(config, others)| &config.holders() & &*others);
        hosts.insert(self.host.id);
        hosts
    }

    /// Also those that are about to join, so that their tapes run before they accept a commit.
    pub(super) fn live_hosts(&self) -> BTreeSet<HostId> {
        let others = self.host.cluster().map(|cluster| BTreeSet::clone(&cluster.others()));
        others.into_iter().flatten().chain([self.host.id]).collect()
    }

    /// Sends requests to hosts, which may include this one. The responses come as they are ready.
    pub(super) fn request_each<R: Rpc>(
        self: &Arc<Self>,
        requests: impl IntoIterator<Item = (HostId, R)>,
        timeout: Duration,
    ) -> FuturesUnordered<impl Future<Output = (HostId, RpcResult<R>)>>
    where
        Self: Handler<R>,
    {
        let send = |(host, request)| async move {
            match self.host.cluster().filter(|_| host != self.host.id) {
                // Not retried: a second freeze would wait for the first one.
                Some(cluster) => (host, cluster.request_once(host, &request, timeout).await),
                None => (host, self.handle(host, request).await),
            }
        };
        requests.into_iter().map(send).collect()
    }

    /// The revisions and configuration. Asks a quorum if `is_fresh`, or if one of `modules` is unknown here.
    pub(super) async fn catalog_with(&self, modules: &BTreeSet<ModuleHash>, is_fresh: bool) -> Result<Catalog, String> {
        let failed = |failure: granary_core::api::CallFailure| format!("cannot read the revisions: {}", failure.detail);
        let mut agreed = self.modules.agreed_revisions(is_fresh).await.map_err(failed)?;
        if !modules.is_subset(&agreed.0.iter().map(|record| record.module).collect()) {
            agreed = self.modules.agreed_revisions(true).await.map_err(failed)?;
        }
        if is_fresh {
            self.configs.refresh().await;
        }
        let (records, currents) = agreed;
        Ok(Catalog {
            revisions: records.into_iter().map(Into::into).collect(),
            currents: currents
                .into_iter()
                .map(|(kind, current)| (kind.to_string(), current))
                .collect(),
            type_config: self.configs.encoded().into(),
        })
    }
}

impl<'a> Round<'a> {
    async fn open(service: &'a Arc<BackupService>, series: &Series) -> Result<Round<'a>, String> {
        let config = service.host.cluster().map(|cluster| cluster.config());
        let config = config.map(|config| config.ok_or("this host has not joined its cluster yet"));
        let mut round = Round {
            service,
            reader: series.reader,
            config: config.transpose()?,
            progress: series.progress.clone(),
            tapes: BTreeMap::new(),
            marks: BTreeMap::new(),
            problem: String::new(),
        };
        let open = |host| {
            let (reader, mark) = (series.reader, series.progress.mark(host));
            (host, OpenTape { reader, mark })
        };
        let mut responses = service.request_each(service.live_hosts().into_iter().map(open), QUICK);
        while let Some((host, response)) = responses.next().await {
            match response {
                Ok(next) => {
                    let reading = Reading {
                        next,
                        partial: Vec::new(),
                        responses_from: None,
                        requested: round.config.is_none().then(Vec::new),
                    };
                    round.tapes.insert(host, reading);
                }
                other => round.leave_out(host, other.err()),
            }
        }
        Ok(round)
    }

    fn begin(&mut self, wants_base: bool) -> Result<Start, String> {
        let config = self.config.clone();
        if let Some(config) = &config {
            self.progress
                .retain(&config.holders().into_iter().chain(self.tapes.keys().copied()).collect());
        }
        let opened = self.tapes.iter().map(|(host, tape)| (*host, tape.next)).collect();
        let start = (self.progress).begin(&opened, config.is_some(), wants_base, covers(config.as_deref()));
        start.ok_or_else(|| self.too_few())
    }

    /// Has the next pages of the base restated. Returns their grains in order, and whether they were the last ones.
    async fn scan(&mut self) -> Result<(Vec<GrainName>, bool), String> {
        let Some(mut after) = self.progress.base.as_ref().map(|base| base.after.clone()) else {
            return Ok((Vec::new(), false));
        };
        let catalog = self.service.catalog_with(&BTreeSet::new(), true).await?;
        let (mut imaged, mut bytes, began) = (Vec::new(), 0, Instant::now());
        let mut is_complete = true;
        'types: for kind in catalog.currents.keys() {
            let mut more = after.as_ref().is_none_or(|(last, _)| last <= kind);
            while more {
                if bytes >= BASE_BYTES || (began.elapsed() >= BASE_TIME && !imaged.is_empty()) {
                    is_complete = false;
                    break 'types;
                }
                let key = after.clone().filter(|(last, _)| last == kind).map(|(_, key)| key);
                let mut grains;
                (grains, more) = self.next_page(kind, key).await;
                let (count, page_bytes) = self.restate(&grains, false).await;
                self.check_cover(self.tapes.keys().copied())?;
                more |= count < grains.len();
                grains.truncate(count);
                imaged.extend(grains.iter().filter_map(|(kind, key)| grain_name(kind, key)));
                (after, bytes) = (grains.pop().or(after), bytes + page_bytes);
            }
        }
        if let Some(base) = &mut self.progress.base {
            base.hosts.retain(|host| self.tapes.contains_key(host));
            base.after = after;
        }
        Ok((imaged, is_complete))
    }

    /// The first grains after a key that any host has, and whether there are more.
    async fn next_page(&mut self, kind: &str, after: Option<String>) -> (Vec<(String, String)>, bool) {
        let (mut all, mut has_more) = (BTreeSet::new(), false);
        let request = ListStoredKeys {
            kind: kind.to_owned(),
            after,
        };
        for (host, response) in self.request_all(request, SLOW).await {
            match response {
                Ok((keys, more)) => {
                    all.extend(keys);
                    has_more |= more;
                }
                other => self.leave_out(host, other.err()),
            }
        }
        has_more |= all.len() > PAGE;
        let grains = all.into_iter().take(PAGE).map(|key| (kind.to_owned(), key));
        (grains.collect(), has_more)
    }

    /// Returns how many of the grains every host has restated, and the most bytes that one has.
    async fn restate(&mut self, grains: &[(String, String)], all: bool) -> (usize, usize) {
        let (mut least, mut most) = (grains.len(), 0);
        let (grains, number) = (grains.to_vec(), self.config_number());
        for (host, response) in self.request_all(Restate { grains, all }, SLOW).await {
            match response {
                // Under another configuration, a host may lack a grain only because its slot has moved.
                Ok(Restated {
                    count,
                    bytes,
                    from,
                    config,
                    offsets,
                }) if config == number => {
                    (least, most) = (least.min(count), most.max(bytes));
                    let Some(tape) = self.tapes.get_mut(&host) else {
                        continue;
                    };
                    if all {
                        tape.responses_from.get_or_insert(from.offset);
                    }
                    if let Some(requested) = &mut tape.requested {
                        requested.extend(offsets);
                    }
                }
                other => self.leave_out(host, other.err()),
            }
        }
        (least, most)
    }

    /// Stops all hosts for one round trip, and has them mark their tapes.
    async fn mark(&mut self) -> Result<(), String> {
        let token = getrandom::u64().map_err(|error| error.to_string())?;
        let requests = self.tapes.keys().map(|host| (*host, FreezeTape { token }));
        let mut responses = self.service.request_each(requests, QUICK);
        let (mut freeze, mut deadline) = (Freeze::default(), Instant::now() + FREEZE_LIMIT / 2);
        while let Ok(Some((host, response))) = timeout_at(deadline, responses.next()).await {
            if let Ok((mark, config)) = response
                && config == self.config_number()
            {
                freeze.stopped(host, mark);
            }
            if self.check_cover(freeze.hosts()).is_ok() {
                deadline = deadline.min(Instant::now() + STRAGGLERS);
            }
        }
        drop(responses);
        freeze.release();
        for (host, response) in self.request_all(ReleaseTape { token }, QUICK).await {
            match response {
                Ok(has_waited) => freeze.released(host, has_waited),
                other => self.leave_out(host, other.err()),
            }
        }
        self.marks = freeze.marks();
        self.check_cover(self.marks.keys().copied())?;
        if self.config.is_some() {
            tokio::time::sleep(IN_FLIGHT).await;
        }
        Ok(())
    }

    /// Reads each tape up to where it ends now.
    async fn read(&mut self, gathered: &mut Gathered) -> Result<(), String> {
        let mut ends: BTreeMap<HostId, u64> = BTreeMap::new();
        loop {
            let is_unread =
                |(host, tape): &(&HostId, &Reading)| ends.get(host).is_none_or(|end| tape.next.offset < *end);
            let read = |(host, tape): (&HostId, &Reading)| {
                let (reader, from) = (self.reader, tape.next);
                (*host, ReadTape { reader, from })
            };
            let requests: Vec<_> = self.tapes.iter().filter(is_unread).map(read).collect();
            if requests.is_empty() {
                return self.check_cover(self.marks.keys().copied());
            }
            let mut responses = self.service.request_each(requests, SLOW);
            while let Some((host, response)) = responses.next().await {
                let (Ok((bytes, end)), Some(tape)) = (&response, self.tapes.get_mut(&host)) else {
                    self.leave_out(host, response.err());
                    continue;
                };
                ends.entry(host).or_insert(*end);
                tape.take(host, bytes.as_bytes(), self.marks.get(&host), gathered)?;
            }
        }
    }

    /// Resolves the grains in doubt. Returns false if there are too many.
    async fn settle(&mut self, gathered: &mut Gathered) -> Result<bool, String> {
        for attempt in 0..3 {
            let doubts = gathered.doubts();
            match doubts.first() {
                None => break,
                Some(_) if doubts.len() > DOUBT_LIMIT => return Ok(false),
                Some(grain) if attempt == 2 => return Err(format!("the replicas of {grain} do not agree yet")),
                Some(_) if attempt == 1 => self.activate(&doubts).await,
                Some(_) => {}
            }
            let names = doubts
                .iter()
                .map(|grain| (grain.kind.to_string(), grain.key.to_string()));
            self.restate(&names.collect::<Vec<_>>(), true).await;
            self.read(gathered).await?;
        }
        Ok(true)
    }

    /// An activation writes its state back to a quorum, which finishes the commits of a host that has died.
    async fn activate(&self, grains: &[GrainName]) {
        let deadline = Instant::now() + 2 * QUICK;
        for grains in grains.chunks(ACTIVATIONS) {
            let mut tasks = tokio::task::JoinSet::new();
            for grain in grains {
                let (calls, grain) = (self.service.host.calls.clone(), grain.clone());
                let look = async move {
                    calls
                        .peek::<Listing>(&grain, SystemWork::List { after: u64::MAX })
                        .await
                };
                tasks.spawn_on(look, &self.service.runtime);
            }
            if timeout_at(deadline, tasks.join_all()).await.is_err() {
                return;
            }
        }
    }

    async fn request_all<R: Rpc + Clone>(&self, request: R, timeout: Duration) -> Vec<(HostId, RpcResult<R>)>
    where
        BackupService: Handler<R>,
    {
        let requests: Vec<_> = self.tapes.keys().map(|host| (*host, request.clone())).collect();
        self.service.request_each(requests, timeout).collect().await
    }

    fn leave_out(&mut self, host: HostId, error: Option<RpcError>) {
        self.problem = match error {
            Some(why) => format!(" (host {host}: {why})"),
            None => format!(" (host {host} has another configuration)"),
        };
        self.tapes.remove(&host);
        self.marks.remove(&host);
    }

    fn check_cover(&self, hosts: impl Iterator<Item = HostId>) -> Result<(), String> {
        let is_covered = self
            .progress
            .is_covered(&hosts.collect(), covers(self.config.as_deref()));
        is_covered.then_some(()).ok_or_else(|| self.too_few())
    }

    fn too_few(&self) -> String {
        format!("too few hosts responded in time to cover every slot{}", self.problem)
    }

    fn config_number(&self) -> Option<u64> {
        self.config.as_ref().map(|config| config.n.0)
    }
}

impl Reading {
    fn take(&mut self, host: HostId, bytes: &[u8], mark: Option<&Mark>, gathered: &mut Gathered) -> Result<(), String> {
        let start = self.next.offset - self.partial.len() as u64;
        self.next.offset += bytes.len() as u64;
        self.partial.extend_from_slice(bytes);
        let mut at = 0;
        while let Some((record, length)) = TapeRecord::parse(&self.partial[at..]) {
            let offset = start + at as u64;
            at += length;
            // A backup, or a round that was cancelled, may have read its state before the previous point's last commit.
            // In a cluster the ranks show that. Here it would take the grain back, and no later commit would follow it.
            let is_foreign = |requested: &Vec<u64>| requested.binary_search(&offset).is_err();
            if record.is_restated && self.requested.as_ref().is_some_and(is_foreign) {
                continue;
            }
            let is_before_mark = mark.is_some_and(|mark| offset < mark.offset);
            gathered.add(
                host,
                record,
                is_before_mark,
                self.responses_from.is_some_and(|from| offset >= from),
            )?;
        }
        self.partial.drain(..at);
        Ok(())
    }
}

/// Whether a set of hosts has seen every chosen commit.
fn covers(config: Option<&Config>) -> impl Fn(&BTreeSet<HostId>) -> bool {
    move |hosts| config.map_or(!hosts.is_empty(), |config| config.is_covered_by(hosts))
}
