//! Where is a grain? Every slot's primary knows where the slot's grains are active; everyone asks it.
//!
//! The primary is the slot's first replica that isn't suspected, so it needs no election and moves by itself when it
//! dies. A primary looks in its map (`partition`), then at whom its own replica has promised the grain, and only then
//! places it ([`crate::placement`]). The map is soft state: hosts register what they have with the new primary after a
//! change (`registrar`), and the highest ballot wins. Meanwhile the replicas' promises, which are durable, answer in
//! its place.
//!
//! Two hosts may take different ones for the primary, as their views differ, and two activations may come of it. This
//! costs only time: ballots at the replicas decide which of them may commit.
//!
//! # Architecture invariants
//!
//! - Nothing that a directory says authorises a commit.
//! - A host that doesn't hold a slot never serves a lookup in it: it says whom to ask, and by which configuration.
//! - An activation that has been outdated hears of it ([`Output::Outdated`]): the loser of a recovery isn't left alive.
//! - A message of another configuration is never an error; it may show that one side is behind ([`Output::Behind`]).
//!
//! **Not here:** the request and its hops ([`crate::routing`]), ballots and promises (`replication`).

mod asker;
mod event;
mod host_view;
mod message;
mod partition;
mod registrar;
mod settings;
#[cfg(test)]
mod tests;

use granary_core::id::{Ballot, GrainId, HostId};
use granary_core::rng::Rng;
use granary_core::time::Time;

use self::asker::{Asker, Letter};
pub use self::event::{Input, LocateRequest, Located, Lost, Output};
use self::host_view::HostView;
pub use self::message::DirectoryMessage;
use self::partition::Partition;
use self::registrar::{BATCH, Registrar};
pub use self::settings::Settings;
use crate::configuration::config::ConfigNumber;
use crate::fanout::Ring;
use crate::placement::Loads;
use crate::slot::Slot;

/// Hosts whose load is kept; as many as may be known.
const HOSTS_MOST: usize = 4_096;

/// One host's directory of activations: as a slot's primary, and as one who asks.
#[derive(Clone, Debug)]
pub struct Directory {
    settings: Settings,
    host_view: HostView,
    partition: Partition,
    asker: Asker,
    registrar: Registrar,
    loads: Loads,
    rng: Rng,
}

impl Directory {
    /// The directory of `me`, which knows no configuration yet.
    pub fn new(me: HostId, settings: Settings, seed: u64) -> Directory {
        Directory {
            host_view: HostView::new(me),
            partition: Partition::default(),
            asker: Asker::default(),
            registrar: Registrar::default(),
            loads: Loads::new(settings.load_report_nanos, HOSTS_MOST),
            rng: Rng::new(seed),
            settings,
        }
    }

    /// Takes one input and appends what is to be done, in order.
    pub fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Output>) {
        self.host_view.tick(now);
        match input {
            Input::Wake => {}
            Input::Configured(config) => {
                let ring = Ring::new(self.host_view.me, config.members.iter().map(|member| member.host));
                if self.host_view.configure(config) {
                    self.loads.configure(ring);
                    self.partition.configure(&self.host_view);
                    self.review(now);
                }
            }
            Input::Seen(change) => {
                self.host_view.see(&change);
                if !change.now.status.is_active() {
                    self.loads.note_gone(change.now.host);
                }
                self.review(now);
            }
            Input::Load { from, load_report } => self.loads.put(now, from, load_report),
            Input::Health { from, health } => self.loads.put_health(now, from, health),
            Input::Received { from, message } => self.receive(now, from, message, out),
            Input::Locate {
                grain,
                not_here,
                policy,
            } => {
                match self
                    .asker
                    .start(now, (grain, not_here, policy), &self.host_view, &self.settings)
                {
                    Ok(letter) => self.post(now, letter, out),
                    Err(why) => out.push(Output::Unlocated { grain, why }),
                }
            }
            Input::Activated { grain, ballot } => self.registrar.activated(now, grain, ballot),
            Input::Deactivated { grain, ballot } => {
                if let Some(primary) = self.registrar.deactivated(grain, ballot) {
                    self.send(now, primary, DirectoryMessage::Unregister { grain, ballot }, out);
                }
            }
            Input::Holder { request, ballot } => self.settle(now, &request, ballot, out),
        }
        self.fire(now, out);
    }

    /// When [`Input::Wake`] is due.
    pub fn deadline(&self) -> Option<Time> {
        let (ask, register) = (self.asker.deadline(), self.registrar.deadline());
        ask.into_iter().chain(register).min()
    }

    /// The hosts' load, as far as it's known.
    pub fn loads(&self) -> &Loads {
        &self.loads
    }

    /// The activation of a grain on this host.
    pub fn own(&self, grain: GrainId) -> Option<Ballot> {
        self.registrar.own(grain)
    }

    /// Whether a host is gone, as far as this one can know.
    pub fn has_gone(&self, host: HostId) -> bool {
        self.host_view.has_gone(host)
    }

    /// Whether a host is alive and not suspected.
    pub fn is_up(&self, host: HostId) -> bool {
        self.host_view.is_up(host)
    }

    /// How many activations this host knows as a primary.
    pub fn places(&self) -> usize {
        self.partition.places()
    }

    fn review(&mut self, now: Time) {
        self.registrar
            .review(now, &self.host_view, &mut self.rng, &self.settings);
        self.asker.review(now, &self.host_view);
    }

    /// Does all that is due.
    fn fire(&mut self, now: Time, out: &mut Vec<Output>) {
        for letter in self.registrar.due(now, &self.host_view, &self.settings) {
            self.post(now, Some(letter), out);
        }
        let (letters, lost) = self.asker.due(now, &self.host_view, &self.settings);
        for letter in letters {
            self.post(now, Some(letter), out);
        }
        let why = Lost::NoResponse;
        out.extend(lost.into_iter().map(|grain| Output::Unlocated { grain, why }));
    }

    fn receive(&mut self, now: Time, from: HostId, message: DirectoryMessage, out: &mut Vec<Output>) {
        match message {
            DirectoryMessage::Locate {
                n,
                grain,
                not_here,
                policy,
                insist,
            } => {
                self.compare(from, n, out);
                let request = LocateRequest {
                    asker: from,
                    grain,
                    not_here,
                    policy,
                };
                self.respond(now, request, insist, out);
            }
            DirectoryMessage::At { grain, ballot } => self.located(from, grain, Located::At(ballot), out),
            DirectoryMessage::Grant { grain, host, above } => {
                self.located(from, grain, Located::Granted(host, above), out);
            }
            DirectoryMessage::Elsewhere { n, grain, primary } => {
                self.compare(from, n, out);
                let letter = self
                    .asker
                    .sent_on(now, (from, grain, primary), &self.host_view, &self.settings);
                self.post(now, letter, out);
            }
            DirectoryMessage::Register { n, entries } => {
                self.compare(from, n, out);
                self.register(now, from, entries, out);
            }
            DirectoryMessage::Registered { entries } => {
                let outdated = self.registrar.confirmed(from, entries);
                out.extend(outdated.into_iter().map(|(grain, by)| Output::Outdated { grain, by }));
            }
            DirectoryMessage::Unregister { grain, ballot } if ballot.host == from => {
                self.partition.unregister(grain, ballot);
            }
            DirectoryMessage::Unregister { .. } => {}
            DirectoryMessage::Moved { grain, old, new } => out.push(Output::Moved { grain, old, new }),
        }
    }

    fn respond(&mut self, now: Time, request: LocateRequest, insist: bool, out: &mut Vec<Output>) {
        let slot = Slot::of(request.grain);
        let primary = self.host_view.primary(slot);
        if !self.host_view.holds(slot) || (primary != Some(self.host_view.me) && !insist) {
            let elsewhere = DirectoryMessage::Elsewhere {
                n: self.host_view.n(),
                grain: request.grain,
                primary,
            };
            self.send(now, request.asker, elsewhere, out);
            return;
        }
        match self.partition.locate(now, &request, &self.host_view) {
            Some(located) => self.tell(now, &request, located, out),
            None => out.push(Output::AskHolder(request)),
        }
    }

    fn settle(&mut self, now: Time, request: &LocateRequest, holder: Option<Ballot>, out: &mut Vec<Output>) {
        let known = (&self.host_view, &self.loads, &mut self.rng);
        let located = self.partition.settle(now, request, holder, known, &self.settings);
        self.tell(now, request, located, out);
    }

    fn tell(&mut self, now: Time, request: &LocateRequest, located: Located, out: &mut Vec<Output>) {
        let grain = request.grain;
        let message = match located {
            Located::At(ballot) => DirectoryMessage::At { grain, ballot },
            Located::Granted(host, above) => DirectoryMessage::Grant { grain, host, above },
        };
        self.send(now, request.asker, message, out);
    }

    fn register(&mut self, now: Time, from: HostId, mut entries: Vec<(GrainId, Ballot)>, out: &mut Vec<Output>) {
        entries.truncate(BATCH);
        // Entries for other hosts, or for slots that aren't here, get no response; the sender repeats them where they
        // belong.
        entries.retain(|(grain, ballot)| ballot.host == from && self.host_view.holds(Slot::of(*grain)));
        for (grain, ballot) in &mut entries {
            *ballot = self
                .partition
                .register(*grain, *ballot, &self.host_view, &self.settings);
        }
        if !entries.is_empty() {
            self.send(now, from, DirectoryMessage::Registered { entries }, out);
        }
    }

    fn located(&mut self, from: HostId, grain: GrainId, located: Located, out: &mut Vec<Output>) {
        if self.asker.handle_response(from, grain) {
            out.push(Output::Located { grain, located });
        }
    }

    fn compare(&self, from: HostId, n: ConfigNumber, out: &mut Vec<Output>) {
        if n > self.host_view.n() {
            out.push(Output::Behind { whom: from, n });
        }
    }

    fn post(&mut self, now: Time, letter: Option<Letter>, out: &mut Vec<Output>) {
        if let Some((to, message)) = letter {
            self.send(now, to, message, out);
        }
    }

    /// Sends a message, or takes it at once when it's this host's own.
    fn send(&mut self, now: Time, to: HostId, message: DirectoryMessage, out: &mut Vec<Output>) {
        if to == self.host_view.me {
            self.receive(now, to, message, out);
        } else {
            out.push(Output::Send { to, message });
        }
    }
}
