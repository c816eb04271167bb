//! A host's side of asking: which grains are being looked for, which host was asked, and when to ask again.

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::{GrainId, HostId};
use granary_core::time::Time;

use super::event::Lost;
use super::host_view::HostView;
use super::message::DirectoryMessage;
use super::settings::Settings;
use crate::placement::Policy;
use crate::slot::Slot;

/// How often an asker is sent elsewhere at most. After that, the host that seems right to the asker has to respond.
const DETOURS: u8 = 2;

/// One grain that is being looked for.
#[derive(Clone, Debug)]
struct Lookup {
    not_here: Option<HostId>,
    policy: Policy,
    /// The host that was asked last.
    asked: HostId,
    insist: bool,
    detours: u8,
    again_at: Time,
    give_up_at: Time,
}

/// All grains that are being looked for.
#[derive(Clone, Debug, Default)]
pub(super) struct Asker {
    asks: BTreeMap<GrainId, Lookup>,
    due: BTreeSet<(Time, GrainId)>,
}

/// A request to send, with its receiver.
pub(super) type Letter = (HostId, DirectoryMessage);

impl Asker {
    /// Starts looking for a grain, unless that's being done.
    pub(super) fn start(
        &mut self,
        now: Time,
        (grain, not_here, policy): (GrainId, Option<HostId>, Policy),
        host_view: &HostView,
        settings: &Settings,
    ) -> Result<Option<Letter>, Lost> {
        if self.asks.contains_key(&grain) {
            return Ok(None);
        }
        let asked = host_view.primary(Slot::of(grain)).ok_or(Lost::NoConfig)?;
        if self.asks.len() >= settings.asks_most {
            return Err(Lost::Busy);
        }
        let ask = Lookup {
            not_here,
            policy,
            asked,
            insist: false,
            detours: 0,
            again_at: now.plus_nanos(settings.ask_again_nanos),
            give_up_at: now.plus_nanos(settings.give_up_nanos),
        };
        self.due.insert((ask.again_at, grain));
        let letter = letter(grain, &ask, host_view);
        self.asks.insert(grain, ask);
        Ok(Some(letter))
    }

    /// Takes a response. Returns whether `from` was asked for the grain.
    pub(super) fn handle_response(&mut self, from: HostId, grain: GrainId) -> bool {
        let waited = self.asks.get(&grain).is_some_and(|ask| ask.asked == from);
        if waited {
            self.remove(grain);
        }
        waited
    }

    /// Asks the host that the response names, or insists.
    pub(super) fn sent_on(
        &mut self,
        now: Time,
        (from, grain, to): (HostId, GrainId, Option<HostId>),
        host_view: &HostView,
        settings: &Settings,
    ) -> Option<Letter> {
        let ask = self.asks.get_mut(&grain).filter(|ask| ask.asked == from)?;
        ask.detours += 1;
        match to.filter(|to| host_view.is_up(*to) && ask.detours <= DETOURS) {
            Some(to) => ask.asked = to,
            None => {
                ask.asked = host_view.primary(Slot::of(grain))?;
                if ask.insist {
                    // The host was told to respond and can't: it isn't a replica. One of both has an old configuration;
                    // the repeat is soon.
                    return None;
                }
                ask.insist = true;
            }
        }
        self.due.remove(&(ask.again_at, grain));
        ask.again_at = now.plus_nanos(settings.ask_again_nanos);
        self.due.insert((ask.again_at, grain));
        Some(letter(grain, ask, host_view))
    }

    /// The requests to retry now, and the grains for which nobody has responded.
    pub(super) fn due(&mut self, now: Time, host_view: &HostView, settings: &Settings) -> (Vec<Letter>, Vec<GrainId>) {
        let (mut letters, mut lost) = (Vec::new(), Vec::new());
        while let Some((at, grain)) = self.due.first().copied().filter(|(at, _)| *at <= now) {
            self.due.remove(&(at, grain));
            let Some(ask) = self.asks.get_mut(&grain) else { continue };
            if ask.give_up_at <= now {
                self.asks.remove(&grain);
                lost.push(grain);
                continue;
            }
            // The view may have changed meanwhile: start over, without insisting.
            if let Some(primary) = host_view.primary(Slot::of(grain)) {
                ask.asked = primary;
            }
            ask.insist = false;
            ask.detours = 0;
            ask.again_at = now.plus_nanos(settings.ask_again_nanos);
            self.due.insert((ask.again_at, grain));
            letters.push(letter(grain, ask, host_view));
        }
        (letters, lost)
    }

    /// Asks again at once when the asked host isn't there any more.
    pub(super) fn review(&mut self, now: Time, host_view: &HostView) {
        for (grain, ask) in &mut self.asks {
            if !host_view.is_up(ask.asked) && ask.again_at > now {
                self.due.remove(&(ask.again_at, *grain));
                ask.again_at = now;
                self.due.insert((now, *grain));
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.due.first().map(|(at, _)| *at)
    }

    fn remove(&mut self, grain: GrainId) {
        if let Some(ask) = self.asks.remove(&grain) {
            self.due.remove(&(ask.again_at, grain));
        }
    }
}

fn letter(grain: GrainId, ask: &Lookup, host_view: &HostView) -> Letter {
    let message = DirectoryMessage::Locate {
        n: host_view.n(),
        grain,
        not_here: ask.not_here,
        policy: ask.policy,
        insist: ask.insist,
    };
    (ask.asked, message)
}
