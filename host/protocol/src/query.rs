//! A query reads all grains of a type, on all hosts, within a given time, and says how much of the whole its answer is.
//!
//! ```text
//!  1. hosts list their grains       2. merged: all grains, and who has them      3. hosts read grains in batches
//!       host 1: a  c  d                  a: 1, 2   b: 2   c: 1 ...                    host 1: a  c ...
//!       host 2: a  b  d                                                               host 2: b  d ...
//! ```
//!
//! All three go on at once. [`plan`] chooses how each grain is read so that the value is the one that a call would
//! return. A grain that its host cannot read that way, or whose host stops responding, gets an ordinary call from the
//! coordinating host. A batch's response counts once, and not at all when its grains have been handed to others since.
//!
//! # Completeness
//!
//! An answer in time is worth more than a whole one that comes late, if it says what is missing. The share of grains
//! that have answered is never overstated:
//!
//! - The lists of all hosts, merged, say which grains there are. A single list may lack some, as a commit needs only a
//!   quorum.
//! - The query gives up early on a host's list only if the other lists make up for it.
//! - When time runs short, the lists are still read to their end, and their grains only counted.
//! - No share is given unless the lists are known to name every grain.
//!
//! The idea of answering in time with a completeness is that of Scuba (Abraham and others, *Scuba: Diving into Data at
//! Facebook*, 2013).
//!
//! **Not here:** how a grain is read, and what becomes of the values.

mod listing;
mod pace;
pub mod plan;
mod reading;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_core::api::Durability;
use granary_core::id::{GrainKey, GrainName, GrainType, HostId};
use granary_core::time::Time;
use serde::{Deserialize, Serialize};

use self::listing::Listing;
pub use self::pace::Pace;
use self::plan::{Presence, Sight, Way};
pub use self::reading::{BatchId, Called, Tally};
use self::reading::{Grain, Reading};
use crate::configuration::config::{Config, ConfigNumber, SlotReplicas};
use crate::slot::Slot;

/// How many keys a host lists at a time.
pub const PAGE: usize = 1_000;
/// The part of a query's time, in per cent, that a host has for one batch. It then responds with what it has.
pub const BATCH_TIME: u64 = 5;
/// The part of a query's time, in per cent, after which a host with an outstanding request counts as silent.
const TIMEOUT: u64 = 15;
/// The same for a query that ends: nothing depends on it but what the caller hears of the host.
const TIMEOUT_AT_END: u64 = 10;
/// The part of a query's time, in per cent, after which it stops waiting for any list, to read the grains that it knows.
const LATE: u64 = 80;
/// Nanoseconds before a list that the query cannot do without is requested again.
const RETRY_NANOS: u64 = 100_000_000;
/// Bytes of grains that wait to be read. At the limit listing pauses, so that a query over millions of grains takes no
/// more memory than others.
const WAITING_BYTES: usize = 16 << 20;

/// The grains that are asked, and for how long.
#[derive(Clone, Debug)]
pub struct Question {
    /// The grains' type.
    pub kind: GrainType,
    /// The query's time limit.
    pub nanos: u64,
}

/// A grain in a host's list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The grain's key.
    pub key: GrainKey,
    /// What that host has of the grain.
    pub presence: Presence,
}

/// What a host reports about itself with each page of its list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lister {
    /// Whether grains of the type may acknowledge changes there before a quorum has them.
    pub replies_early: bool,
    /// Whether grains of the type may exist in that host's memory only.
    pub is_volatile: bool,
    /// Whether the page names all grains whose last commit may still be in flight from that host.
    pub knows_departures: bool,
    /// The host's configuration, and the last one that moved a slot.
    pub config: Option<(ConfigNumber, ConfigNumber)>,
}

impl Lister {
    /// Describes a host on which the type has run with this durability at the weakest.
    pub fn new(weakest: Durability, knows_departures: bool, config: Option<&Config>) -> Lister {
        let moved = |config: &Config| config.slots.iter().map(|slot| slot.since).max().unwrap_or(config.n);
        Lister {
            replies_early: weakest != Durability::Committed,
            is_volatile: weakest == Durability::Volatile,
            knows_departures,
            config: config.map(|config| (config.n, moved(config))),
        }
    }
}

/// Something that has happened.
#[derive(Clone, Debug)]
pub enum Input {
    /// A host has listed its next grains, in order.
    Listed {
        /// The host.
        host: HostId,
        /// The grains.
        grains: Vec<Listed>,
        /// Whether the host has more.
        more: bool,
        /// What the host reports about itself.
        lister: Lister,
    },
    /// A host has failed to list its next grains.
    Unlisted(HostId),
    /// A host has read grains of a batch.
    Read(BatchId, Tally),
    /// A host has failed to read a batch.
    Unread(HostId),
    /// A call has ended.
    Called(Called),
    /// The caller wants no more answers.
    Enough,
    /// Time has passed.
    Wake,
}

/// Something to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Ask a host for the next [`PAGE`] grains behind this key.
    List(HostId, Option<GrainKey>),
    /// Have a host read these grains.
    Read(BatchId, HostId, Vec<(GrainKey, Way)>),
    /// Call this grain as a client would, for the rest of the query's time.
    Call(GrainKey),
    /// The values of this batch count. Those of other batches don't.
    Take(BatchId),
    /// The query is over.
    Done(Completeness),
}

/// Why a query ended before it was through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// Its time was over.
    Deadline,
    /// The caller had enough.
    Limit,
}

/// How much of the whole an answer is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completeness {
    /// Grains that should answer. `None` unless the hosts' lists are known to name them all.
    pub expected: Option<u64>,
    /// Grains that have answered.
    pub answered: u64,
    /// Grains that could not answer: their method failed.
    pub failed: u64,
    /// How many hosts were asked.
    pub hosts: usize,
    /// Hosts that have not responded to a request.
    pub silent: BTreeSet<HostId>,
    /// Why the query ended early, if it did.
    pub cut: Option<Cut>,
    /// The most nanoseconds since one of the answers was read.
    pub oldest_nanos: u64,
}

impl Completeness {
    /// The share of grains that have answered, in hundredths of a per cent, rounded down. The whole is 10,000.
    pub fn share(&self) -> Option<u32> {
        let share = (self.answered * 10_000).checked_div(self.expected?);
        Some(share.unwrap_or(10_000) as u32)
    }
}

/// One query, on the host that was asked.
#[derive(Debug)]
pub struct Query {
    question: Question,
    me: HostId,
    began: Time,
    now: Time,
    config: Option<Arc<Config>>,
    hosts: usize,
    listing: Listing,
    reading: Reading,
    /// Hosts that have left a request open. They read no more grains.
    silent: BTreeSet<HostId>,
    /// Whether a host has reported [`Lister::replies_early`].
    replies_early: bool,
    /// Whether a host has reported [`Lister::is_volatile`].
    is_volatile: bool,
    /// Whether a host may hold changes that neither its list nor the replicas show.
    has_blind_spot: bool,
    /// Whether grains may have moved to hosts that have not listed them.
    is_outdated: bool,
    /// Grains that have been listed.
    known: u64,
    /// Whether a grain was left unread for lack of time.
    is_late: bool,
    /// When the first grain was read whose value counts.
    oldest: Option<Time>,
    is_over: bool,
}

impl Query {
    /// A query that begins now on the host `me`. Without a configuration that host is alone.
    pub fn new(now: Time, me: HostId, config: Option<Arc<Config>>, question: Question) -> Query {
        let mut hosts = config.as_deref().map(Config::holders).unwrap_or_default();
        hosts.insert(me);
        Query {
            question,
            me,
            began: now,
            now,
            config,
            hosts: hosts.len(),
            listing: Listing::new(hosts),
            reading: Reading::default(),
            silent: BTreeSet::new(),
            replies_early: false,
            is_volatile: false,
            has_blind_spot: false,
            is_outdated: false,
            known: 0,
            is_late: false,
            oldest: None,
            is_over: false,
        }
    }

    /// Takes one input and appends what is to be done. The first input is [`Input::Wake`].
    pub fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Output>) {
        if self.is_over {
            return;
        }
        self.now = now;
        match input {
            Input::Listed {
                host,
                grains,
                more,
                lister,
            } => {
                self.note(lister);
                self.listing.take(host, grains, more);
            }
            Input::Unlisted(host) if now < self.at(LATE) && !self.is_covered_without(host) => {
                self.listing.pause(host, now.plus_nanos(RETRY_NANOS));
            }
            Input::Unlisted(host) => self.give_up_list(host),
            Input::Read(batch, tally) => self.take(batch, &tally, out),
            Input::Unread(host) => self.silence(host),
            Input::Called(called) => {
                self.is_late |= called == Called::TimedOut;
                self.reading.called(called);
            }
            Input::Enough => return self.end(Some(Cut::Limit), out),
            Input::Wake => {}
        }
        self.give_up_overdue();
        self.go_on(out);
    }

    /// When [`Input::Wake`] is due.
    pub fn deadline(&self) -> Time {
        let asked = self.listing.requests().chain(self.reading.requests());
        // A nanosecond later the request is overdue.
        let overdue = asked.map(|(_, asked)| asked.plus_nanos(self.part(TIMEOUT) + 1));
        let retries = self.listing.paused().map(|(_, until)| until);
        let times = overdue.chain(retries).chain([self.at(LATE)]);
        times.filter(|time| *time > self.now).fold(self.ends(), Time::min)
    }

    /// When the query's time is over.
    pub fn ends(&self) -> Time {
        self.began.plus_nanos(self.question.nanos)
    }

    /// Whether [`Output::Done`] has been said. Further inputs have no effect.
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// So many per cent of the query's time.
    fn part(&self, per_cent: u64) -> u64 {
        self.question.nanos / 100 * per_cent
    }

    /// The moment when so many per cent of the query's time have passed.
    fn at(&self, per_cent: u64) -> Time {
        self.began.plus_nanos(self.part(per_cent))
    }

    fn note(&mut self, lister: Lister) {
        self.replies_early |= lister.replies_early;
        self.is_volatile |= lister.is_volatile;
        self.has_blind_spot |= !lister.knows_departures;
        // Under a later configuration a former replica may drop a slot, after its successor has listed the slot empty.
        self.is_outdated |= match (&self.config, lister.config) {
            (Some(config), Some((n, moved))) => {
                moved > config.n || (n > config.n && config.slots.iter().any(SlotReplicas::has_former_replica))
            }
            (None, Some(_)) => true,
            (_, None) => false,
        };
    }

    /// Other hosts with a request that has been open for so many per cent of the query's time. This host is never
    /// overdue: it is slow when calls keep it busy, and then would be no faster at calling its grains.
    fn overdue(&self, requests: impl Iterator<Item = (HostId, Time)>, timeout: u64) -> BTreeSet<HostId> {
        let late = requests.filter(|(host, asked)| *host != self.me && asked.plus_nanos(self.part(timeout)) < self.now);
        late.map(|(host, _)| host).collect()
    }

    fn give_up_overdue(&mut self) {
        for host in self.overdue(self.listing.requests(), TIMEOUT) {
            if self.now >= self.at(LATE) || (!self.is_volatile && self.is_covered_without(host)) {
                self.give_up_list(host);
            }
        }
        for host in self.overdue(self.reading.requests(), TIMEOUT) {
            self.silence(host);
        }
    }

    /// Whether the other hosts' lists will name every grain that has a commit.
    fn is_covered_without(&self, host: HostId) -> bool {
        let mut others = self.listing.responding();
        others.remove(&host);
        self.config.as_ref().is_some_and(|config| config.is_covered_by(&others))
    }

    fn give_up_list(&mut self, host: HostId) {
        self.has_blind_spot = true;
        self.listing.silence(host);
        self.silence(host);
    }

    fn silence(&mut self, host: HostId) {
        if self.silent.insert(host) {
            let left = self.reading.silence(host);
            left.into_iter().for_each(|grain| self.reading.add(grain, &self.silent));
        }
    }

    fn take(&mut self, batch: BatchId, tally: &Tally, out: &mut Vec<Output>) {
        match self.reading.take(batch, tally) {
            Ok(asked) => {
                self.oldest = Some(self.oldest.map_or(asked, |oldest| oldest.min(asked)));
                out.push(Output::Take(batch));
            }
            Err(None) => {}
            Err(Some(host)) => self.silence(host),
        }
    }

    fn go_on(&mut self, out: &mut Vec<Output>) {
        let now = self.now;
        let is_full = |reading: &Reading| reading.waiting_bytes() >= WAITING_BYTES;
        let (is_late, responding) = (now >= self.at(LATE), self.listing.responding());
        for (key, hosts) in self.listing.merge() {
            self.known += 1;
            if is_late && is_full(&self.reading) {
                self.is_late = true;
            } else {
                let grain = self.grain(key, &hosts, &responding);
                self.reading.add(grain, &self.silent);
            }
        }
        if is_late || !is_full(&self.reading) {
            let asked = self.listing.ask(now).into_iter();
            out.extend(asked.map(|(host, after)| Output::List(host, after)));
        }
        let is_listed = self.listing.is_through();
        let batches = self.reading.ask(now, is_listed).into_iter();
        out.extend(batches.map(|(batch, host, keys)| Output::Read(batch, host, keys)));
        for key in self.reading.call() {
            self.oldest.get_or_insert(now);
            out.push(Output::Call(key));
        }
        if is_listed && self.reading.is_through() {
            self.end(self.is_late.then_some(Cut::Deadline), out);
        } else if now >= self.ends() {
            self.end(Some(Cut::Deadline), out);
        }
    }

    fn grain(&self, key: GrainKey, hosts: &[(HostId, Presence)], responding: &BTreeSet<HostId>) -> Grain {
        let slot = || Slot::of(GrainName::new(self.question.kind.clone(), key.clone()).id());
        let sight = Sight {
            slot: self.config.as_ref().map(|config| config.slot(slot())),
            responding,
            may_hide_changes: self.is_outdated || (self.replies_early && self.has_blind_spot),
        };
        let (way, hosts) = plan::choose(&sight, hosts);
        Grain { key, way, hosts }
    }

    /// Whether the lists name every grain.
    fn has_listed_all(&self) -> bool {
        let responding = self.listing.responding();
        let is_covered = match &self.config {
            Some(config) => config.is_covered_by(&responding),
            None => !responding.is_empty(),
        };
        self.listing.is_through() && is_covered && !self.is_outdated && !(self.is_volatile && self.has_blind_spot)
    }

    fn end(&mut self, cut: Option<Cut>, out: &mut Vec<Output>) {
        self.is_over = true;
        let mut silent = std::mem::take(&mut self.silent);
        silent.extend(self.overdue(self.listing.requests().chain(self.reading.requests()), TIMEOUT_AT_END));
        silent.extend(self.listing.paused().map(|(host, _)| host));
        out.push(Output::Done(Completeness {
            expected: self.has_listed_all().then_some(self.known - self.reading.gone()),
            answered: self.reading.answered(),
            failed: self.reading.failed(),
            hosts: self.hosts,
            silent,
            cut,
            oldest_nanos: self.oldest.map_or(0, |oldest| self.now.nanos_since(oldest)),
        }));
    }
}
