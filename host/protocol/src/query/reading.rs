//! Which host reads which grains: each has a queue, and few batches at a time. Grains that no host reads are called.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use granary_core::id::{GrainKey, HostId};
use granary_core::time::Time;

use super::plan::Way;

/// Grains in a batch: enough that the way there and back costs little, and so few that a host soon responds.
const BATCH: usize = 200;
/// Batches that a host has at a time: while it reads one, the next is on its way.
const AT_ONCE: usize = 2;
/// Calls at a time: enough that a few busy grains don't hold up the others, and too few to crowd out clients.
const CALLS: usize = 32;

/// Names a batch of grains, in one query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BatchId(pub u64);

/// What has become of a batch's grains. A host may stop early, to respond in time: the rest is asked again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Grains that have answered.
    pub answered: u64,
    /// Grains whose method failed.
    pub failed: u64,
    /// The places in the batch, ascending, of grains that the host could not read as a call would.
    pub deferred: Vec<usize>,
}

impl Tally {
    /// How many grains the host has tried, from the batch's beginning.
    fn tried(&self) -> u64 {
        let read = self.answered.saturating_add(self.failed);
        read.saturating_add(self.deferred.len() as u64)
    }
}

/// How a call to a grain has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Called {
    /// With a value.
    Answered,
    /// With a failure.
    Failed,
    /// With the end of the query's time.
    TimedOut,
    /// The grain doesn't exist any more.
    Gone,
}

/// The grains of a batch, and how to read each.
type Keys = Vec<(GrainKey, Way)>;

/// A grain to be read.
#[derive(Debug)]
pub(super) struct Grain {
    pub(super) key: GrainKey,
    pub(super) way: Way,
    /// Hosts that can read the grain that way, the next one to ask last.
    pub(super) hosts: Vec<HostId>,
}

#[derive(Debug)]
struct Batch {
    host: HostId,
    asked: Time,
    grains: Vec<Grain>,
}

/// Grains that wait to be read or are being read, and how many have been.
#[derive(Debug, Default)]
pub(super) struct Reading {
    queues: BTreeMap<HostId, VecDeque<Grain>>,
    waiting_bytes: usize,
    batches: BTreeMap<BatchId, Batch>,
    last: u64,
    uncalled: VecDeque<Grain>,
    calling: usize,
    answered: u64,
    failed: u64,
    gone: u64,
}

impl Grain {
    /// Bytes of memory that the grain takes while it waits.
    fn bytes(&self) -> usize {
        size_of::<Grain>() + self.key.as_str().len() + size_of_val(&*self.hosts)
    }
}

impl Reading {
    /// Puts a grain into the queue of the next host that can read it. A grain that nobody can read is called.
    pub(super) fn add(&mut self, mut grain: Grain, silent: &BTreeSet<HostId>) {
        while let Some(host) = grain.hosts.pop() {
            if !silent.contains(&host) {
                self.waiting_bytes += grain.bytes();
                return self.queues.entry(host).or_default().push_back(grain);
            }
        }
        self.defer(grain);
    }

    fn defer(&mut self, grain: Grain) {
        self.waiting_bytes += grain.bytes();
        self.uncalled.push_back(grain);
    }

    /// Returns the grains to call next.
    pub(super) fn call(&mut self) -> Vec<GrainKey> {
        let count = self.uncalled.len().min(CALLS - self.calling);
        self.calling += count;
        let grains: Vec<Grain> = self.uncalled.drain(..count).collect();
        self.waiting_bytes -= grains.iter().map(Grain::bytes).sum::<usize>();
        grains.into_iter().map(|grain| grain.key).collect()
    }

    pub(super) fn called(&mut self, called: Called) {
        self.calling -= 1;
        match called {
            Called::Answered => self.answered += 1,
            Called::Failed | Called::TimedOut => self.failed += 1,
            Called::Gone => self.gone += 1,
        }
    }

    /// Takes the response to a batch, and returns when it was asked for. Otherwise the response doesn't count. It then
    /// comes too late, or it's from the named host and makes no sense.
    pub(super) fn take(&mut self, id: BatchId, tally: &Tally) -> Result<Time, Option<HostId>> {
        let Entry::Occupied(batch) = self.batches.entry(id) else {
            return Err(None);
        };
        let (tried, deferred) = (tally.tried(), &tally.deferred);
        let is_sound = (1..=batch.get().grains.len() as u64).contains(&tried)
            && deferred.is_sorted_by(|one, next| one < next)
            && deferred.last().is_none_or(|last| (*last as u64) < tried);
        if !is_sound {
            return Err(Some(batch.get().host));
        }
        self.answered += tally.answered;
        self.failed += tally.failed;
        let Batch {
            host,
            asked,
            mut grains,
        } = batch.remove();
        let left = grains.split_off(tried as usize);
        for (at, grain) in grains.into_iter().enumerate() {
            if deferred.binary_search(&at).is_ok() {
                self.defer(grain);
            }
        }
        let queue = self.queues.entry(host).or_default();
        for grain in left.into_iter().rev() {
            self.waiting_bytes += grain.bytes();
            queue.push_front(grain);
        }
        Ok(asked)
    }

    /// Takes all grains from a host that doesn't respond, for others to read.
    pub(super) fn silence(&mut self, host: HostId) -> Vec<Grain> {
        let theirs = self.batches.extract_if(.., |_, batch| batch.host == host);
        let mut left: Vec<Grain> = theirs.flat_map(|(_, batch)| batch.grains).collect();
        let queue = self.queues.remove(&host).unwrap_or_default();
        self.waiting_bytes -= queue.iter().map(Grain::bytes).sum::<usize>();
        left.extend(queue);
        left
    }

    /// Returns the next batches: whole ones, unless their host has nothing else to do or no more grains come.
    pub(super) fn ask(&mut self, now: Time, no_more_come: bool) -> Vec<(BatchId, HostId, Keys)> {
        let mut asked = Vec::new();
        for (host, queue) in &mut self.queues {
            let mut at_work = self.batches.values().filter(|batch| batch.host == *host).count();
            while at_work < AT_ONCE && !queue.is_empty() && (at_work == 0 || no_more_come || queue.len() >= BATCH) {
                let grains: Vec<Grain> = queue.drain(..queue.len().min(BATCH)).collect();
                self.waiting_bytes -= grains.iter().map(Grain::bytes).sum::<usize>();
                self.last += 1;
                at_work += 1;
                let (id, keys) = (
                    BatchId(self.last),
                    grains.iter().map(|grain| (grain.key.clone(), grain.way)).collect(),
                );
                let batch = Batch {
                    host: *host,
                    asked: now,
                    grains,
                };
                self.batches.insert(id, batch);
                asked.push((id, *host, keys));
            }
        }
        asked
    }

    /// Whether no grain waits or is being read.
    pub(super) fn is_through(&self) -> bool {
        let is_called = self.calling == 0 && self.uncalled.is_empty();
        is_called && self.batches.is_empty() && self.queues.values().all(VecDeque::is_empty)
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    pub(super) fn answered(&self) -> u64 {
        self.answered
    }

    pub(super) fn failed(&self) -> u64 {
        self.failed
    }

    pub(super) fn gone(&self) -> u64 {
        self.gone
    }

    /// Hosts with an open batch, and since when.
    pub(super) fn requests(&self) -> impl Iterator<Item = (HostId, Time)> {
        self.batches.values().map(|batch| (batch.host, batch.asked))
    }
}
