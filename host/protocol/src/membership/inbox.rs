//! Takes in datagrams for the membership machine: checks who may send them and what they bring in, and responds to
//! anti-entropy.

use foca::{Member, State};
use granary_core::id::HostId;
use granary_core::time::Time;

use super::anti_entropy::{self, AntiEntropy};
use super::identity::Identity;
use super::said::Said;
use super::{DropReason, MemberStatus, Membership, Output, Seen};

/// How long a death is news.
const FRESH_NANOS: u64 = 60_000_000_000;

impl Membership {
    pub(super) fn receive(&mut self, now: Time, from: HostId, datagram: &[u8], out: &mut Vec<Output>) {
        if self.leaving.is_some() {
            // A host that says good-bye has nothing more to hear: told that it's called down, it would object.
            return;
        }
        let taken = if datagram.len() > self.settings.datagram_bytes {
            Err(DropReason::Malformed)
        } else if anti_entropy::is_roll(datagram) {
            self.take_anti_entropy(now, from, datagram, out)
        } else {
            self.take_gossip(now, from, datagram, out)
        };
        if let Err(reason) = taken {
            out.push(Output::Refused { from, reason });
        }
    }

    fn take_gossip(
        &mut self,
        now: Time,
        from: HostId,
        datagram: &[u8],
        out: &mut Vec<Output>,
    ) -> Result<(), DropReason> {
        let told = self.wire.told(datagram)?;
        self.check_sender(from, &told.sender)?;
        self.check_room(told.members.iter().map(|member| member.host).chain([from]))?;
        if self.is_superseded(told.members.iter().chain([&told.receiver]), out) {
            return Ok(());
        }
        self.view.hear(&told.sender);
        let known = self.view.member(from).is_some_and(|seen| {
            let rank = (seen.incarnation, seen.renewal);
            seen.status == MemberStatus::Alive && rank == (told.sender.incarnation, told.sender.renewal)
        });
        let mut said = Said {
            news: !known || !told.members.is_empty(),
            ..Said::default()
        };
        let taken = self.foca.handle_data(datagram, &mut said);
        self.apply_output(now, said, out);
        taken.map_err(|_| DropReason::Malformed)
    }

    fn take_anti_entropy(
        &mut self,
        now: Time,
        from: HostId,
        datagram: &[u8],
        out: &mut Vec<Output>,
    ) -> Result<(), DropReason> {
        let (sender, roll) = anti_entropy::read(self.wire, datagram)?;
        self.check_sender(from, &sender)?;
        // A host that's believed dead comes back by foca's rules.
        if !self.view.is_active(from) {
            return Ok(());
        }
        match roll {
            AntiEntropy::Ask { after, sum } if sum == 0 || sum != self.sum() => {
                let members = self.anti_entropy_after(now, after);
                out.push(Output::Send {
                    to: from,
                    address: sender.address,
                    datagram: anti_entropy::tell(self.wire, self.identity(), &members, self.settings.datagram_bytes),
                });
            }
            AntiEntropy::Ask { .. } => {}
            AntiEntropy::Tell { members, more } => {
                self.check_room(members.iter().map(|member| member.id().host))?;
                if self.is_superseded(members.iter().map(Member::id), out) {
                    return Ok(());
                }
                let last = members.last().map(|member| member.id().host);
                let mut said = Said {
                    news: true,
                    ..Said::default()
                };
                let _ = self.foca.apply_many(members.into_iter(), true, &mut said);
                self.apply_output(now, said, out);
                if let Some(after) = last.filter(|_| more) {
                    self.ask_anti_entropy(&sender, after, 0, out);
                }
            }
        }
        Ok(())
    }

    fn check_sender(&self, from: HostId, sender: &Identity) -> Result<(), DropReason> {
        let honest = sender.host == from && from != self.identity().host;
        if honest { Ok(()) } else { Err(DropReason::Impostor) }
    }

    fn check_room(&self, named: impl Iterator<Item = HostId>) -> Result<(), DropReason> {
        let unknown_hosts = named.filter(|host| self.view.member(*host).is_none()).count();
        let room = self.settings.hosts_most.saturating_sub(self.view.len());
        if unknown_hosts <= room {
            Ok(())
        } else {
            Err(DropReason::TooManyHosts)
        }
    }

    /// Whether others know a later start of this host. The others take that process for the host, so this one no longer
    /// is.
    fn is_superseded<'a>(&mut self, named: impl Iterator<Item = &'a Identity>, out: &mut Vec<Output>) -> bool {
        let me = *self.identity();
        let later = named.filter(|other| other.host == me.host && other.incarnation > me.incarnation);
        let Some(by) = later.map(|other| other.incarnation).max() else {
            return false;
        };
        self.gone = true;
        out.push(Output::Superseded { by });
        true
    }

    /// The sum over all active members.
    fn sum(&self) -> u64 {
        let me = self.identity();
        let others = self
            .view
            .active()
            .map(|seen| anti_entropy::part(seen.host, seen.incarnation, seen.renewal));
        others.fold(
            anti_entropy::part(me.host, me.incarnation, me.renewal),
            u64::wrapping_add,
        )
    }

    /// Known members after `after`. The dead are named only while they are news: else two hosts would remind each other
    /// of them for ever.
    fn anti_entropy_after(&self, now: Time, after: HostId) -> Vec<Member<Identity>> {
        let states = self.foca.iter_membership_state();
        let mut members: Vec<_> = states
            .filter(|member| member.id().host > after)
            .filter(|member| {
                let seen = self.view.member(member.id().host);
                seen.is_some_and(|seen| seen.status.is_active() || now.nanos_since(seen.since) < FRESH_NANOS)
            })
            .cloned()
            .collect();
        members.sort_by_key(|member| member.id().host);
        members
    }

    fn ask_anti_entropy(&self, whom: &Identity, after: HostId, sum: u64, out: &mut Vec<Output>) {
        out.push(Output::Send {
            to: whom.host,
            address: whom.address,
            datagram: anti_entropy::ask(self.wire, self.identity(), after, sum),
        });
    }

    /// Compares member lists with a random member, and tells suspects of the suspicion.
    pub(super) fn compare(&mut self, now: Time, out: &mut Vec<Output>) {
        let has_suspects = self.view.active().any(|seen| seen.status == MemberStatus::Suspect);
        let pause = match has_suspects {
            true => self.settings.hurried_anti_entropy_nanos,
            false => self.settings.anti_entropy_nanos,
        };
        self.anti_entropy_at = now.plus_nanos(pause);
        let active: Vec<_> = self.view.active().map(Seen::identity).collect();
        if let Some(whom) = self.rng.choose(&active) {
            // 0 would ask for the page in any case.
            self.ask_anti_entropy(whom, anti_entropy::START, self.sum().max(1), out);
        }
        self.accuse(|_| true, out);
    }

    /// Tells suspects that they are suspected, so that they object.
    ///
    /// foca tells of a suspicion a bounded number of times, maybe while the suspect can't be reached. When this host
    /// takes a new identity, foca drops the timers that would call suspects down. A suspect that goes on responding
    /// would stay one for ever.
    pub(super) fn accuse(&self, is_meant: impl Fn(HostId) -> bool, out: &mut Vec<Output>) {
        let states = self.foca.iter_membership_state();
        let suspects = states.filter(|member| member.state() == State::Suspect && is_meant(member.id().host));
        for suspect in suspects.take(self.settings.reconnect_members) {
            let to = suspect.id();
            let page = std::slice::from_ref(suspect);
            out.push(Output::Send {
                to: to.host,
                address: to.address,
                datagram: anti_entropy::tell(self.wire, self.identity(), page, self.settings.datagram_bytes),
            });
        }
    }
}
