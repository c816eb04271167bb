//! Which hosts are there: SWIM by foca, with what SWIM leaves out.
//!
//! Each host probes a random member every half second, and asks others to try when there is no response. A member that
//! responds to nobody is suspected, and everybody hears of the suspicion. Unless the member objects, it's called down
//! (Das, Gupta, Motivala: "SWIM", 2002). foca does that part. This machine adds:
//!
//! - `Health`: a host that is in trouble itself, or has seen delays, gives others more time to object.
//! - `Timers`: time in which this host didn't run isn't counted against anybody.
//! - `Reconnect`: missing hosts are called until they are back, so every partition heals, one of two hosts included.
//! - `anti_entropy`: comparing with a random member finds news that gossip has dropped, and suspects are told of the
//!   suspicion.
//! - a leave that can be told from a death, since it's part of the [`Identity`].
//! - [`MembershipView`]: who is there since when, as data, and each change of it as an output.
//! - [`Lives`]: which of several processes with one host's identity is believed. The others end
//!   ([`Output::Superseded`]).
//! - [`Links`]: which live hosts cannot reach each other directly, and who may relay for them.
//! - a suspect whose port is closed has crashed, and gets no time to object.
//! - a probe without a response, directly or through others, ends when that is clear, not when its period does.
//!
//! # Architecture invariants
//!
//! - A view is a hint: nothing that needs agreement is decided by it.
//! - The known identity of a host only rises ([`Identity`]).
//! - A host never calls itself dead. When others do, it comes back under a higher identity and says so
//!   ([`Output::Renewed`]).
//! - Memory that peers can fill is bounded: hosts by [`Settings::hosts_most`], datagrams by
//!   [`Settings::datagram_bytes`].
//!
//! **Not here:** sockets and certificates, who may join, a host's load (which changes too fast for gossip), and the
//! configuration, which is agreed elsewhere.

mod anti_entropy;
mod event;
mod health;
mod identity;
mod inbox;
mod links;
mod lives;
mod reconnect;
mod said;
mod settings;
#[cfg(test)]
mod tests;
mod timers;
mod view;
mod wire;

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;

use foca::{Foca, Member, NoCustomBroadcast, State, Timer};
use granary_core::id::HostId;
use granary_core::rng::Rng;
use granary_core::time::Time;

pub use self::event::{DropReason, Input, Output};
use self::health::Health;
pub use self::identity::Identity;
pub use self::links::{
    BrokenLink, LinkMessage, LinkState, Links, RelayCounts, Silence, SilenceDetector, StallDetector,
};
pub use self::lives::{Doubt, Life, Lives, NoLife};
use self::reconnect::Reconnect;
use self::said::Said;
pub use self::settings::Settings;
use self::timers::Timers;
pub use self::view::{MemberChange, MemberStatus, MembershipView, Seen};
use self::wire::Wire;

/// How often a good-bye is said, in case one gets lost.
const GOODBYES: u8 = 4;
/// Pause between two good-byes.
const GOODBYE_NANOS: u64 = 100_000_000;
/// Shortest time between two deaths that are passed on at once. Stops the death of half a cluster from causing a storm.
const ALARM_NANOS: u64 = 20_000_000;

/// The good-byes that are left, and when the next one is due.
#[derive(Clone, Copy, Debug)]
struct Leaving {
    left: u8,
    at: Time,
}

/// One host's part in the membership protocol (SWIM): probes others, and says who seems alive.
pub struct Membership {
    settings: Settings,
    foca: Foca<Identity, Wire, Rng, NoCustomBroadcast>,
    wire: Wire,
    rng: Rng,
    timers: Timers,
    health: Health,
    view: MembershipView,
    reconnect: Reconnect,
    /// Host and number of the running probe, until its response arrives.
    probing: Option<(HostId, u8)>,
    /// When that response is late.
    probe_due: Time,
    /// From when on the next death may be passed on at once.
    alarm_at: Time,
    /// When to compare member lists next.
    anti_entropy_at: Time,
    leaving: Option<Leaving>,
    gone: bool,
}

impl fmt::Debug for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Membership")
            .field("identity", self.identity())
            .field("health", &self.health)
            .field("view", &self.view)
            .finish_non_exhaustive()
    }
}

impl Membership {
    /// A member of `cluster` that knows nobody yet. `identity` has an incarnation that this host has never used before.
    pub fn new(now: Time, identity: Identity, cluster: &[u8], settings: Settings, seed: u64) -> Membership {
        let mut rng = Rng::new(seed);
        let wire = Wire::new(cluster);
        let foca_rng = Rng::new(rng.draw());
        Membership {
            foca: Foca::new(identity, settings.for_foca(), foca_rng, wire),
            wire,
            rng,
            timers: Timers::new(settings.late_nanos, settings.suspicion_nanos),
            health: Health::new(settings.score_most),
            view: MembershipView::default(),
            reconnect: Reconnect::new(now),
            probing: None,
            probe_due: now,
            alarm_at: now,
            anti_entropy_at: now.plus_nanos(settings.anti_entropy_nanos),
            leaving: None,
            gone: false,
            settings,
        }
    }

    /// Takes one input and appends the resulting outputs to `out`, in order.
    pub fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Output>) {
        if self.gone {
            return;
        }
        if self.timers.notice_sleep(now, self.health) {
            self.health.worsen();
            self.health.note_delay();
        }
        match input {
            Input::Wake => {}
            Input::Received { from, datagram } => self.receive(now, from, &datagram, out),
            Input::Introduced { host, address } => self.introduce(now, host, address, out),
            Input::Configured(members) => self.reconnect.configure(members, self.settings.hosts_most),
            // A host that is only busy or paused keeps its port open. A firewall can report a closed port too, but only a
            // host that others cannot reach either becomes a suspect.
            Input::PortClosed(host) => self.declare_down(now, host, &[State::Suspect], out),
            Input::Withdrawn(host) => self.declare_down(now, host, &[State::Alive, State::Suspect], out),
            Input::Leave => self.leave(now, true, out),
            Input::Stop => self.leave(now, false, out),
        }
        if !self.gone {
            self.fire(now, out);
        }
    }

    /// When [`Input::Wake`] is due.
    pub fn deadline(&self) -> Option<Time> {
        if self.gone {
            return None;
        }
        if let Some(leaving) = self.leaving {
            return Some(leaving.at);
        }
        let call = self.reconnect.deadline().min(self.anti_entropy_at);
        Some(self.timers.deadline(self.health).map_or(call, |due| due.min(call)))
    }

    /// This host's view of the members.
    pub fn view(&self) -> &MembershipView {
        &self.view
    }

    /// This host's identity now.
    pub fn identity(&self) -> &Identity {
        self.foca.identity()
    }

    /// 0 when this host has no reason to doubt itself, up to [`Settings::score_most`].
    pub fn health_score(&self) -> u8 {
        self.health.score()
    }

    fn introduce(&mut self, now: Time, host: HostId, address: SocketAddr, out: &mut Vec<Output>) {
        if host == self.identity().host || self.leaving.is_some() {
            return;
        }
        if self.view.member(host).is_none() {
            self.reconnect.introduce(now, host, address, self.settings.hosts_most);
        }
        if !self.view.is_active(host) {
            self.announce(now, host, address, out);
        }
    }

    /// Calls a member down without giving it time to object, if it is in one of these states.
    fn declare_down(&mut self, now: Time, host: HostId, states: &[State], out: &mut Vec<Output>) {
        let is_meant = |member: &&Member<Identity>| member.id().host == host && states.contains(&member.state());
        let member = other_members(&self.foca).find(is_meant);
        let Some(member) = member.filter(|_| self.leaving.is_none()) else {
            return;
        };
        let down = Member::new(*member.id(), member.incarnation(), State::Down);
        let mut said = Said::default();
        // This fails only for an update about this host itself.
        let _ = self.foca.apply_many(std::iter::once(down), true, &mut said);
        said.news = true;
        self.apply_output(now, said, out);
    }

    fn leave(&mut self, now: Time, for_good: bool, out: &mut Vec<Output>) {
        if self.leaving.is_some() {
            return;
        }
        self.leaving = Some(Leaving {
            left: GOODBYES,
            at: now,
        });
        let mut said = Said::default();
        // Neither can fail: the identity is another one, and a member fits a datagram.
        if for_good {
            let last = self.identity().left();
            let _ = self.foca.change_identity(last, Said::default());
        }
        let _ = self.foca.leave_cluster(&mut said);
        said.renewed = false;
        self.apply_output(now, said, out);
    }

    /// Does all work that is due.
    fn fire(&mut self, now: Time, out: &mut Vec<Output>) {
        if self.leaving.is_some() {
            return self.say_goodbye(now, out);
        }
        while let Some(timer) = self.timers.pop(now, self.health) {
            if self.has_objected(&timer) {
                continue;
            }
            let ends_direct_probe = matches!(timer, Timer::SendIndirectProbe { .. });
            if matches!(timer, Timer::PeriodicGossip(_)) {
                // A suspect that has just become reachable again has little time left to object.
                self.accuse(|host| self.timers.is_timing(host), out);
            }
            let mut said = Said::default();
            // An error here is foca's note that a probe's timers came in another order than it likes; it goes on.
            let _ = self.foca.handle_timer(timer, &mut said);
            self.apply_output(now, said, out);
            if ends_direct_probe && self.probing.is_some() {
                // The response takes two round trips: ours to the asked members, and theirs to the probed one. Both at
                // their worst would be rare bad luck, and each 75 ms more here delay the sight of every death by as
                // much.
                self.timers.hasten_probe(now, self.settings.rtt_nanos * 3 / 2);
            }
        }
        if self.reconnect.deadline() <= now {
            self.call(now, out);
        }
        if self.anti_entropy_at <= now {
            self.compare(now, out);
        }
    }

    /// Whether a suspicion ends whose suspect has objected. foca would call nobody down, but tell the member that it's
    /// down all the same, and the member would give up its grains.
    fn has_objected(&self, timer: &Timer<Identity>) -> bool {
        let Timer::ChangeSuspectToDown {
            member_id, incarnation, ..
        } = timer
        else {
            return false;
        };
        // Another host may suspect it again by now, which has its own time.
        other_members(&self.foca).any(|member| {
            member.id().host == member_id.host
                && (member.state() == State::Alive || member.incarnation() > *incarnation)
        })
    }

    fn say_goodbye(&mut self, now: Time, out: &mut Vec<Output>) {
        let Some(leaving) = &mut self.leaving else { return };
        if leaving.at > now {
            return;
        }
        leaving.at = now.plus_nanos(GOODBYE_NANOS);
        leaving.left = leaving.left.saturating_sub(1);
        if leaving.left == 0 {
            self.gone = true;
            out.push(Output::Gone);
            return;
        }
        let mut said = Said::default();
        let _ = self.foca.gossip(&mut said);
        self.apply_output(now, said, out);
    }

    /// Calls missing hosts and seeds.
    fn call(&mut self, now: Time, out: &mut Vec<Output>) {
        self.reconnect.postpone(now, self.settings.reconnect_nanos);
        let me = self.identity().host;
        self.reconnect.forget(now, self.settings.forget_nanos);
        self.forget();
        let alone = self.view.active().next().is_none();
        if alone || self.reconnect.is_anyone_missing(me, &self.view) {
            out.extend(
                self.settings
                    .seeds
                    .iter()
                    .map(|seed| Output::Dial { seed: seed.clone() }),
            );
            for (host, address) in self.reconnect.missing(me, &self.view, self.settings.reconnect_members) {
                self.announce(now, host, address, out);
            }
        }
    }

    /// Forgets hosts that foca has forgotten, unless the configuration still names them.
    fn forget(&mut self) {
        if other_members(&self.foca).count() < self.view.len() {
            let known: BTreeSet<_> = other_members(&self.foca).map(|member| member.id().host).collect();
            self.view
                .forget(|host| known.contains(&host) || self.reconnect.is_configured(host));
        }
    }

    /// Tells a host that this one is here, and asks for its members.
    fn announce(&mut self, now: Time, host: HostId, address: SocketAddr, out: &mut Vec<Output>) {
        let mut said = Said::default();
        // The answer depends on the host alone: which incarnation it has doesn't matter.
        let _ = self.foca.announce(Identity::new(host, 0, address), &mut said);
        self.apply_output(now, said, out);
    }

    /// Turns foca's output into outputs, timers, the score and the view.
    fn apply_output(&mut self, now: Time, said: Said, out: &mut Vec<Output>) {
        // The suspicion that a failed probe causes is submitted before the score rises by it.
        for (timer, after) in said.submitted {
            self.timers.submit(now, timer, after, self.health);
        }
        if let Some(probe) = said.pinged {
            self.probing = Some(probe);
            self.probe_due = now.plus_nanos(self.settings.rtt_nanos);
        }
        if let Some(failed) = said.failed
            // A suspect that fails again says nothing new about this host.
            && self.view.status(failed) == Some(MemberStatus::Alive)
        {
            self.health.worsen();
        }
        if said.acked.is_some() && said.acked == self.probing {
            self.probing = None;
            self.health.improve();
            if now > self.probe_due {
                self.health.note_delay();
            }
        }
        out.extend(said.sent.into_iter().map(|(to, datagram)| Output::Send {
            to: to.host,
            address: to.address,
            datagram,
        }));
        if said.news {
            self.look(now, out);
        }
        if said.renewed {
            out.push(Output::Renewed {
                renewal: self.identity().renewal,
            });
            self.reconnect.hurry(now);
            // Suspects may not know of the suspicion.
            self.anti_entropy_at = self
                .anti_entropy_at
                .min(now.plus_nanos(self.settings.hurried_anti_entropy_nanos));
        }
    }

    /// Updates the view from foca's members. A death is passed on at once: the next round of gossip would take a tenth
    /// of a second at each step.
    fn look(&mut self, now: Time, out: &mut Vec<Output>) {
        let mut has_death = false;
        for member in other_members(&self.foca) {
            if let Some(change) = self.view.see(now, member.id(), member.state()) {
                if change.was.is_none() || change.now.status == MemberStatus::Suspect {
                    // Where one member is new, there may be more. A suspect has to hear of it in time to object, and
                    // in small clusters gossip tells of it for a moment only.
                    self.anti_entropy_at = self
                        .anti_entropy_at
                        .min(now.plus_nanos(self.settings.hurried_anti_entropy_nanos));
                }
                let was_suspect = change.was.is_some_and(|was| was.status == MemberStatus::Suspect);
                if was_suspect && !change.is_death() {
                    self.health.note_objection();
                }
                has_death |= change.is_death();
                out.push(Output::Changed(change));
            }
        }
        if has_death && self.alarm_at <= now && self.leaving.is_none() {
            self.alarm_at = now.plus_nanos(ALARM_NANOS);
            let mut said = Said::default();
            let _ = self.foca.gossip(&mut said);
            self.apply_output(now, said, out);
        }
    }
}

/// foca's members without this host. foca lists an earlier identity of this host as a member that is down.
fn other_members(foca: &Foca<Identity, Wire, Rng, NoCustomBroadcast>) -> impl Iterator<Item = &Member<Identity>> {
    let me = foca.identity().host;
    let members = foca.iter_membership_state();
    members.filter(move |member| member.id().host != me)
}
