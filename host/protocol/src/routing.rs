//! A request's way to its grain: on this host, on another, or by the directory.
//!
//! A request for a grain that is active here is served at once. For a grain elsewhere the cache says where. Only when
//! neither knows, the request waits for the directory. A request that comes to a host by mistake goes on from there,
//! and its sender is told. This one message keeps caches right, also for calls that get no response.
//!
//! Requests for one grain keep their order: as long as one waits, later ones wait behind it, whatever is known by then.
//!
//! # Architecture invariants
//!
//! - A request is forwarded at most [`HOPS_MOST`] times, however wrong the caches are; then it is refused, unharmed.
//! - A request is never sent back to the host that just sent it on, unless the directory says so.
//! - No request waits for ever: the directory gives up, and [`Input::Withdraw`] takes away requests without callers.
//!
//! **Not here:** the requests themselves, which wait in the host by their tokens. A forward that got no response is
//! retried by the caller, with [`ForwardState::tried`].

mod cache;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use granary_core::id::{Ballot, GrainId, HostId};
use granary_core::message::Token;
use granary_core::time::Time;
use serde::{Deserialize, Serialize};

use self::cache::Cache;
use crate::directory::{self, Directory, DirectoryMessage, Located, Lost};
use crate::placement::Policy;

/// How often a request is forwarded at most. One forward is normal, two when something has just moved; a cycle of
/// wrong caches ends here.
pub const HOPS_MOST: u8 = 3;

/// Limits and times of routing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Grains whose host is remembered.
    pub cache_most: usize,
    /// How long a grain's host is remembered.
    pub cache_nanos: u64,
    /// Requests that may wait for the directory. Stops a burst of cold requests from eating memory.
    pub waiting_most: usize,
    /// Requests for a grain that was handed to another host are sent on for so long.
    pub handed_nanos: u64,
    /// The most grains for which requests are sent on.
    pub handed_most: usize,
    /// The directory's settings.
    pub directory: directory::Settings,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            cache_most: 100_000,
            cache_nanos: 600_000_000_000,
            waiting_most: 1 << 16,
            handed_nanos: 30_000_000_000,
            handed_most: 1 << 16,
            directory: directory::Settings::default(),
        }
    }
}

/// Routing data that travels with a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardState {
    /// How often the request was forwarded.
    pub hops: u8,
    /// The receiver shall activate the grain, by a ballot above this counter.
    pub granted: Option<u64>,
    /// The request's earlier target, which didn't respond or is gone.
    pub tried: Option<HostId>,
}

/// A request that needs a way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouteRequest {
    /// Names the request: unique among those that wait.
    pub token: Token,
    /// The request's grain.
    pub grain: GrainId,
    /// How the grain's type is placed.
    pub policy: Policy,
    /// The host that sent the request here; `None` at its first host.
    pub from: Option<HostId>,
    /// The request's routing data.
    pub forward_state: ForwardState,
}

/// An event for routing.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// A request needs a way.
    Request(RouteRequest),
    /// A request's caller waits no longer.
    Withdraw {
        /// The request's grain.
        grain: GrainId,
        /// The request's token.
        token: Token,
    },
    /// A reply told which activation has responded.
    Learned {
        /// The activation's grain.
        grain: GrainId,
        /// The activation that has responded.
        ballot: Ballot,
    },
    /// This host has handed the grain to another one.
    Handed {
        /// The grain that was handed over.
        grain: GrainId,
        /// The grain's next activation.
        to: Ballot,
    },
    /// An input for the directory.
    Directory(directory::Input),
}

/// Why a request gets no way. The request did not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteError {
    /// The request was forwarded [`HOPS_MOST`] times, and the grain isn't here either: it migrates faster than the news
    /// of it. A retry helps.
    TooManyHops,
    /// Too many requests wait for the directory. A retry helps, later.
    TooManyWaiting,
    /// The directory could not locate the grain.
    Lost(Lost),
}

/// An action for routing's driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// The request is for this host.
    Serve {
        /// The request's token.
        token: Token,
        /// The grain isn't active here: activate it by a ballot above this counter.
        activate: Option<u64>,
    },
    /// Send the request on.
    Forward {
        /// The request's token.
        token: Token,
        /// The request's next host.
        to: HostId,
        /// The request's routing data.
        forward_state: ForwardState,
    },
    /// Tell the caller that the request didn't run.
    Refuse {
        /// The request's token.
        token: Token,
        /// Why the request gets no way.
        why: RouteError,
    },
    /// An output of the directory, except those that this machine handles itself (`Located`, `Unlocated`, `Moved`).
    Directory(directory::Output),
}

/// Counts of routed requests and directory lookups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Requests that were served here.
    pub served: u64,
    /// Requests that were sent on.
    pub forwarded: u64,
    /// Requests that came here by mistake.
    pub strayed: u64,
    /// Directory lookups.
    pub asked: u64,
    /// Requests that got no way.
    pub refused: u64,
}

/// Finds the host of a grain's activation for each request, by a cache and the directory.
#[derive(Clone, Debug)]
pub struct Routing {
    me: HostId,
    settings: Settings,
    directory: Directory,
    cache: Cache,
    waiting: BTreeMap<GrainId, VecDeque<RouteRequest>>,
    waiting_count: usize,
    handed: BTreeMap<GrainId, (Ballot, Time)>,
    /// Grains that this host was told to activate and hasn't yet, with the counter. Requests for them are right here.
    activating: BTreeMap<GrainId, (u64, Time)>,
    counts: Counts,
}

impl Routing {
    /// The routing of `me`.
    pub fn new(me: HostId, settings: Settings, seed: u64) -> Routing {
        Routing {
            me,
            directory: Directory::new(me, settings.directory.clone(), seed),
            cache: Cache::new(settings.cache_most, settings.cache_nanos),
            waiting: BTreeMap::new(),
            waiting_count: 0,
            handed: BTreeMap::new(),
            activating: BTreeMap::new(),
            counts: Counts::default(),
            settings,
        }
    }

    /// Takes one input and appends the resulting outputs to `out`, in order.
    pub fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Request(request) => self.route(now, request, out),
            Input::Withdraw { grain, token } => self.withdraw(grain, token),
            Input::Learned { grain, ballot } => {
                if ballot.host != self.me {
                    self.cache.put(now, grain, ballot);
                }
            }
            Input::Handed { grain, to } => self.hand(now, grain, to),
            Input::Directory(input) => self.direct(now, input, out),
        }
    }

    /// Returns where a new request goes if the cache alone decides that, as [`Input::Request`] would. A driver may so
    /// spare the request its way through a queue. With `None` nothing has happened.
    pub fn forward_cached(&mut self, now: Time, grain: GrainId) -> Option<(HostId, ForwardState)> {
        let is_valid = |until: &Time| *until > now;
        let knows_better = self.waiting.contains_key(&grain)
            || self.directory.own(grain).is_some()
            || self.activating.get(&grain).is_some_and(|(_, until)| is_valid(until))
            || self.handed.get(&grain).is_some_and(|(_, until)| is_valid(until));
        if knows_better {
            return None;
        }
        let ballot = self.cached_host(now, grain)?;
        self.counts.forwarded += 1;
        let forward_state = ForwardState {
            hops: 1,
            ..ForwardState::default()
        };
        Some((ballot.host, forward_state))
    }

    /// When `Input::Directory(Wake)` is due.
    pub fn deadline(&self) -> Option<Time> {
        self.directory.deadline()
    }

    /// The directory, to be inspected.
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Counts so far.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// Requests that wait for the directory.
    pub fn waiting(&self) -> usize {
        self.waiting_count
    }

    /// Grains whose host is remembered.
    pub fn cached(&self) -> usize {
        self.cache.len()
    }

    fn route(&mut self, now: Time, request: RouteRequest, out: &mut Vec<Output>) {
        let RouteRequest {
            grain, forward_state, ..
        } = request;
        if let Some(tried) = forward_state.tried {
            self.cache.clear(grain, tried);
        }
        if self.waiting.contains_key(&grain) {
            self.wait(request, out);
            return;
        }
        if self.directory.own(grain).is_some() {
            self.serve(request.token, None, out);
            return;
        }
        if let Some((above, _)) = self.activating.get(&grain).filter(|(_, until)| *until > now) {
            let above = *above;
            self.serve(request.token, Some(above), out);
            return;
        }
        let handed = self
            .handed
            .get(&grain)
            .filter(|(_, until)| *until > now)
            .map(|(to, _)| *to);
        if let Some(above) = forward_state.granted.filter(|_| handed.is_none()) {
            self.activate(now, &request, above, out);
            return;
        }
        let hint = handed.or_else(|| self.cached_host(now, grain));
        // The request goes back neither to its sender nor to a host that its caller found dead.
        let hint = hint.filter(|hint| Some(hint.host) != request.from && Some(hint.host) != forward_state.tried);
        if let Some(from) = request.from {
            self.counts.strayed += 1;
            self.cache.clear(grain, from);
            let moved = DirectoryMessage::Moved {
                grain,
                old: self.me,
                new: hint,
            };
            out.push(Output::Directory(directory::Output::Send {
                to: from,
                message: moved,
            }));
        }
        if forward_state.hops >= HOPS_MOST {
            self.refuse(request.token, RouteError::TooManyHops, out);
            return;
        }
        // The last hop goes where the directory says: following hints, a request could run after a grain that moves
        // often.
        match hint.filter(|_| forward_state.hops + 1 < HOPS_MOST) {
            Some(ballot) => self.forward(&request, Located::At(ballot), out),
            None => self.ask(now, request, out),
        }
    }

    /// A death clears the cache, but a host that hears of it later may still name the dead one. A host that only passes
    /// requests on never retries, so it would keep that entry.
    fn cached_host(&mut self, now: Time, grain: GrainId) -> Option<Ballot> {
        let ballot = self.cache.find(now, grain)?;
        (!self.directory.has_gone(ballot.host)).then_some(ballot)
    }

    /// Has the request wait for the directory.
    fn ask(&mut self, now: Time, request: RouteRequest, out: &mut Vec<Output>) {
        let locate = directory::Input::Locate {
            grain: request.grain,
            // The grain isn't where the caller has looked, which is here if the request was sent here.
            not_here: request.forward_state.tried.or(request.from.map(|_| self.me)),
            policy: request.policy,
        };
        if self.wait(request, out) {
            self.counts.asked += 1;
            self.direct(now, locate, out);
        }
    }

    fn wait(&mut self, request: RouteRequest, out: &mut Vec<Output>) -> bool {
        if self.waiting_count >= self.settings.waiting_most {
            self.refuse(request.token, RouteError::TooManyWaiting, out);
            return false;
        }
        self.waiting_count += 1;
        self.waiting.entry(request.grain).or_default().push_back(request);
        true
    }

    fn withdraw(&mut self, grain: GrainId, token: Token) {
        if let Some(requests) = self.waiting.get_mut(&grain) {
            let before = requests.len();
            requests.retain(|request| request.token != token);
            self.waiting_count -= before - requests.len();
        }
    }

    fn hand(&mut self, now: Time, grain: GrainId, to: Ballot) {
        if self.handed.len() >= self.settings.handed_most {
            self.handed.retain(|_, (_, until)| *until > now);
        }
        // Without room the directory finds the grain: a detour, no loss.
        if self.handed.len() < self.settings.handed_most && to.host != self.me {
            self.handed
                .insert(grain, (to, now.plus_nanos(self.settings.handed_nanos)));
        }
    }

    fn direct(&mut self, now: Time, input: directory::Input, out: &mut Vec<Output>) {
        match &input {
            directory::Input::Seen(change) if change.is_death() => {
                self.cache.clear_host(change.now.host);
                // A handover overrides a grant, so it would keep sending requests to the dead host.
                self.handed.retain(|_, (to, _)| to.host != change.now.host);
            }
            directory::Input::Deactivated { grain, .. } => {
                self.activating.remove(grain);
            }
            directory::Input::Activated { grain, .. } => {
                self.handed.remove(grain);
                self.activating.remove(grain);
                self.cache.clear(*grain, self.me);
            }
            _ => {}
        }
        let mut said = Vec::new();
        self.directory.handle(now, input, &mut said);
        for output in said {
            match output {
                directory::Output::Located { grain, located } => self.release(now, grain, located, out),
                directory::Output::Unlocated { grain, why } => {
                    for request in self.take(grain) {
                        self.refuse(request.token, RouteError::Lost(why), out);
                    }
                }
                directory::Output::Moved { grain, old, new } => {
                    let new = new.filter(|ballot| ballot.host != self.me);
                    self.cache.correct(now, grain, old, new);
                }
                other => out.push(Output::Directory(other)),
            }
        }
    }

    /// Lets all requests go that waited for this grain.
    fn release(&mut self, now: Time, grain: GrainId, located: Located, out: &mut Vec<Output>) {
        match located {
            Located::At(ballot) if ballot.host != self.me => self.cache.put(now, grain, ballot),
            _ => {}
        }
        for request in self.take(grain) {
            if self.directory.own(grain).is_some() {
                self.serve(request.token, None, out);
            } else if located.host() == self.me {
                // Either the grain was granted to this host, or this host's promise is all that's left of an
                // activation.
                let above = match located {
                    Located::At(ballot) => ballot.counter,
                    Located::Granted(_, above) => above,
                };
                self.activate(now, &request, above, out);
            } else if request.forward_state.hops >= HOPS_MOST {
                self.refuse(request.token, RouteError::TooManyHops, out);
            } else {
                self.forward(&request, located, out);
            }
        }
    }

    fn take(&mut self, grain: GrainId) -> VecDeque<RouteRequest> {
        let requests = self.waiting.remove(&grain).unwrap_or_default();
        self.waiting_count -= requests.len();
        requests
    }

    /// Serves a request whose grain isn't active here yet.
    fn activate(&mut self, now: Time, request: &RouteRequest, above: u64, out: &mut Vec<Output>) {
        if self.activating.len() >= self.settings.waiting_most {
            self.activating.retain(|_, (_, until)| *until > now);
        }
        if self.activating.len() < self.settings.waiting_most {
            let until = now.plus_nanos(self.settings.directory.grant_nanos);
            self.activating.entry(request.grain).or_insert((above, until));
        }
        self.serve(request.token, Some(above), out);
    }

    fn serve(&mut self, token: Token, activate: Option<u64>, out: &mut Vec<Output>) {
        self.counts.served += 1;
        out.push(Output::Serve { token, activate });
    }

    fn forward(&mut self, request: &RouteRequest, located: Located, out: &mut Vec<Output>) {
        self.counts.forwarded += 1;
        let granted = match located {
            Located::At(_) => None,
            Located::Granted(_, above) => Some(above),
        };
        out.push(Output::Forward {
            token: request.token,
            to: located.host(),
            forward_state: ForwardState {
                hops: request.forward_state.hops + 1,
                granted,
                tried: None,
            },
        });
    }

    fn refuse(&mut self, token: Token, why: RouteError, out: &mut Vec<Output>) {
        self.counts.refused += 1;
        out.push(Output::Refuse { token, why });
    }
}
