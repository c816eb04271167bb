//! Anti-entropy: finds the slots on which this host may have missed commits, and tells all hosts which slots lag.
//!
//! Twice a second each host sends every member a *summary*: one digest of all the slots that the two share, and the slots
//! on which the sender lags. A host that has a different digest responds with its digest of each shared slot. Digests are
//! updated with every commit, so an idle cluster neither reads nor lists anything. Once two hosts have told each other the
//! same digest and neither lags, their summaries only repeat themselves, and [`Fanout`] skips most of them.
//!
//! A committed state is on two of three replicas, so a replica that equals *either* peer lacks nothing. Commits in flight
//! make digests differ for a moment, so a slot is repaired only when it has matched neither peer for several seconds.
//! It counts as lagging once the repair finds a missed commit. After a start, a handover or a period of isolation, a
//! slot counts as lagging until a digest or a repair shows otherwise.
//!
//! A host that is cut off from only some peers cannot tell that from their skipped summaries for a long time. So a peer
//! whose commits it does not respond to reports their shared slots as lagging in its place.
//!
//! Digests only decide when to repair: safety never depends on them.
//!
//! **Not here:** the repair of one slot (`replica/repair.rs`), its rate limit (`transfers.rs`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use granary_core::id::{GrainId, HostId};
use granary_core::time::Time;
use serde::{Deserialize, Serialize};

use super::replica::{RepairEvent, Replica};
use super::replicas::Replicas;
use crate::configuration::config::{Config, ConfigNumber};
use crate::fanout::{Fanout, REPEATS, ROUND_NANOS, Ring};
use crate::membership::MemberChange;
use crate::slot::{SLOTS, Slot, SlotSet};

const MILLI: u64 = 1_000_000;
/// Summaries that are no farther apart are of consecutive rounds.
const NEXT_ROUND_NANOS: u64 = ROUND_NANOS * 3 / 2;
/// The time between two lists of digests to a peer that does not lag. Under steady writes every summary differs.
const DIGESTS_NANOS: u64 = 1_500 * MILLI;
/// How long a slot that was current must differ from its peers before it is repaired.
const DIFFERS_NANOS: u64 = 5_000 * MILLI;
/// How long a lagging slot waits for a matching digest before it is repaired, and between two repairs.
const LAGGING_NANOS: u64 = 1_500 * MILLI;
/// A peer whose summary is overdue by this long is silent: this host may be missing its commits.
const SILENCE_NANOS: u64 = 3_000 * MILLI;
const SILENCE_ROUNDS: u64 = SILENCE_NANOS / ROUND_NANOS;
/// How long the response to a summary counts. Below [`SILENCE_NANOS`], so that none from before a silence does.
const RESPONSE_NANOS: u64 = 2_000 * MILLI;
/// How long a peer's report holds. A peer that was downgraded sends no more, and must not lag for ever.
const REPORT_NANOS: u64 = 10_000 * MILLI;
/// Blocked grains that are remembered; a later repair finds the others again.
const MAX_BLOCKED: usize = 4096;
/// Blocked grains that are repaired with each summary. Each one transfers a state outside of flow control.
const BLOCKED_PER_TICK: usize = 256;

/// A message of anti-entropy. Digests are comparable only within configuration `n`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// The sender's periodic summary.
    Summary {
        /// The sender's configuration.
        n: ConfigNumber,
        /// The sum of the sender's digests of the slots that both hosts hold.
        digest: u64,
        /// All slots on which the sender lags, or suspects an unresponsive peer of lagging.
        lagging: SlotSet,
        /// The sender's monotonic time, which a response repeats.
        sent_at: u64,
    },
    /// The response to a summary that differs, or whose sender lags.
    Digests {
        /// The sender's configuration.
        n: ConfigNumber,
        /// The sender's digest of each slot that both hosts hold, in the order of the slots.
        digests: Vec<u64>,
        /// The `sent_at` of the summary.
        asked_at: u64,
    },
}

/// An event for anti-entropy.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// This configuration is in force.
    Configured(Arc<Config>),
    /// Membership sees a member change.
    Seen(MemberChange),
    /// A peer's message.
    Received {
        /// The sender.
        from: HostId,
        /// The message.
        message: Message,
    },
    /// Whether any grain of the slot is damaged on this host. Such a slot counts as lagging.
    Damaged(Slot, bool),
    /// A slot's repair has progressed.
    Repair(Slot, RepairEvent),
    /// [`AntiEntropy::deadline`] has passed.
    Wake,
}

/// An action for anti-entropy's driver.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Send a message; never to this host itself.
    Send {
        /// The receiver.
        to: HostId,
        /// The message.
        message: Message,
    },
    /// Give a slot's replica [`Input::Repair`](super::replica::Input::Repair).
    Repair {
        /// The slot.
        slot: Slot,
        /// As in that input.
        has_grace: bool,
    },
    /// Have an activation deliver the states of these grains; see [`RepairEvent::Blocked`].
    Blocked(Vec<GrainId>),
    /// These are now the slots on which any host lags.
    Lagging(SlotSet),
}

/// One host's part in anti-entropy.
#[derive(Debug)]
pub struct AntiEntropy {
    me: HostId,
    config: Option<Arc<Config>>,
    /// All other members.
    peers: BTreeMap<HostId, Peer>,
    /// Slots on which this host lags, or is not known to be current.
    lagging: SlotSet,
    /// Slots with a damaged state on this host. Their digests do not show that.
    damaged: SlotSet,
    /// Slots on which an unresponsive peer may lag without knowing it.
    suspected: SlotSet,
    /// For each slot, the earliest time of its next repair.
    repair_after: Vec<Time>,
    blocked: BTreeSet<GrainId>,
    /// The last [`Output::Lagging`].
    published: SlotSet,
    tick_at: Option<Time>,
    /// When this process sent the summaries whose responses still count.
    asked_at: VecDeque<Time>,
    fanout: Fanout,
    ring: Ring,
    /// When the last summary of any peer arrived.
    heard_at: Time,
}

#[derive(Debug, Default)]
struct Peer {
    /// Slots that both hosts hold, ascending.
    shared: Vec<Slot>,
    /// When the last summary arrived; `None` for a host that has never sent one.
    heard_at: Option<Time>,
    is_silent: bool,
    /// No shared slot is repaired before this time, because a summary has matched.
    matched_until: Time,
    /// The earliest time for the next list of digests.
    digests_after: Time,
    /// The slots on which the peer lags, and until when that report holds.
    report: (SlotSet, Time),
    /// Whether membership has seen it go.
    is_gone: bool,
    /// The digest of its last summary, if that is of this configuration.
    digest: Option<u64>,
    /// In how many rounds in a row that has equalled this host's, up to [`REPEATS`].
    equal_rounds: u8,
    /// Whether its summaries come in every round. It may be waiting for this host's.
    is_insisting: bool,
    /// When it was last sent a summary.
    sent_at: Time,
    is_neighbour: bool,
    /// The summaries with another digest that it has been sent since it last reacted. Rounds, because this host may pause.
    unanswered_rounds: u64,
    /// Until when this host reports the shared slots in its place.
    suspected_until: Time,
}

impl Peer {
    /// Returns whether the peer needs this round's summary, which has `digest`.
    fn needs_summary(&mut self, now: Time, digest: u64) -> bool {
        self.unanswered_rounds += u64::from(self.digest != Some(digest));
        if self.digest != Some(digest) || self.is_silent {
            self.note_difference(now);
            return true;
        }
        let is_known = self.equal_rounds == REPEATS;
        self.equal_rounds = REPEATS.min(self.equal_rounds + 1);
        // Such a response is too rare to count as insisting itself.
        let is_awaited = std::mem::take(&mut self.is_insisting) && now.nanos_since(self.sent_at) > NEXT_ROUND_NANOS;
        !is_known || is_awaited || (now < self.report.1 && !self.report.0.is_empty())
    }

    /// The digests have matched until now, although no recent summary may have said so.
    fn note_difference(&mut self, now: Time) {
        if std::mem::take(&mut self.equal_rounds) == REPEATS && !self.is_silent {
            self.matched_until = now.plus_nanos(DIFFERS_NANOS);
        }
    }
}

impl AntiEntropy {
    /// A host that knows no configuration yet.
    pub fn new(me: HostId) -> AntiEntropy {
        AntiEntropy {
            me,
            config: None,
            peers: BTreeMap::new(),
            lagging: SlotSet::new(),
            damaged: SlotSet::new(),
            suspected: SlotSet::new(),
            repair_after: vec![Time(0); usize::from(SLOTS)],
            blocked: BTreeSet::new(),
            published: SlotSet::new(),
            tick_at: None,
            asked_at: VecDeque::new(),
            fanout: Fanout::default(),
            ring: Ring::default(),
            heard_at: Time(0),
        }
    }

    /// Takes one input and appends what is to be done, in order. No message can make it panic.
    pub fn handle(&mut self, now: Time, input: Input, replicas: &Replicas, out: &mut Vec<Output>) {
        match input {
            Input::Configured(config) => self.configure(now, config),
            Input::Seen(change) => self.seen(now, &change),
            Input::Damaged(slot, true) => drop(self.damaged.insert(slot)),
            Input::Damaged(slot, false) => self.damaged.remove(slot),
            Input::Received { from, message } => self.receive(now, from, message, replicas, out),
            // These come once for each slot, and are published by the next tick.
            Input::Repair(slot, event) => return self.repaired(now, slot, event),
            Input::Wake if self.tick_at.is_some_and(|at| at <= now) => self.tick(now, replicas, out),
            Input::Wake => return,
        }
        let mut all = self.lagging.clone();
        all.extend(&self.damaged);
        all.extend(&self.suspected);
        let reports = self.peers.values().map(|peer| &peer.report);
        reports
            .filter(|(_, until)| now < *until)
            .for_each(|(slots, _)| all.extend(slots));
        if all != self.published {
            self.published = all.clone();
            out.push(Output::Lagging(all));
        }
    }

    /// When [`Input::Wake`] is due.
    pub fn deadline(&self) -> Option<Time> {
        self.tick_at
    }

    fn configure(&mut self, now: Time, config: Arc<Config>) {
        self.notice_silence(now);
        let before = self.config.replace(config.clone());
        let mut known = std::mem::take(&mut self.peers);
        // With fewer than three replicas every commit needs all of them, so none can lag.
        let can_lag = usize::from(config.r) > config.quorum();
        for member in config.members.iter().filter(|member| can_lag && member.host != self.me) {
            let mut peer = known.remove(&member.host).unwrap_or_default();
            peer.shared.clear();
            peer.digest = None;
            self.peers.insert(member.host, peer);
        }
        self.ring = Ring::new(self.me, self.peers.keys().copied());
        for (position, peer) in self.peers.values_mut().enumerate() {
            let was_neighbour = std::mem::replace(&mut peer.is_neighbour, self.ring.is_neighbour(position));
            // It has had no reason to send in every round so far.
            if peer.is_neighbour && !was_neighbour && !peer.is_gone {
                peer.heard_at = peer.heard_at.and(Some(now));
            }
        }
        for slot in Slot::all() {
            if !can_lag || !config.replicas(slot).contains(&self.me) {
                self.lagging.remove(slot);
                continue;
            }
            if before
                .as_ref()
                .is_none_or(|before| before.slot(slot).since != config.slot(slot).since)
            {
                self.doubt(now, slot);
            }
            for host in config.replicas(slot) {
                self.peers.entry(*host).and_modify(|peer| peer.shared.push(slot));
            }
        }
        self.suspect_unresponsive(now);
        self.tick_at = (!self.peers.is_empty()).then_some(now);
    }

    /// Counts a slot as lagging until it is shown to be current.
    fn doubt(&mut self, now: Time, slot: Slot) {
        self.lagging.insert(slot);
        self.repair_after[slot.index()] = now.plus_nanos(LAGGING_NANOS);
    }

    fn confirm(&mut self, now: Time, slot: Slot) {
        self.lagging.remove(slot);
        self.repair_after[slot.index()] = now.plus_nanos(DIFFERS_NANOS);
    }

    /// A peer that returns lags on all its slots until it reports otherwise. Its last report is from before it left.
    fn seen(&mut self, now: Time, change: &MemberChange) {
        let (host, incarnation) = (change.now.host, change.now.incarnation);
        let was_away = change
            .was
            .is_some_and(|was| !was.status.is_active() || was.incarnation != incarnation);
        let (Some(peer), Some(config)) = (self.peers.get_mut(&host), &self.config) else {
            return;
        };
        peer.is_gone = !change.now.status.is_active();
        if peer.heard_at.is_some() && was_away && !peer.is_gone {
            let held = Slot::all().filter(|slot| config.replicas(*slot).contains(&host));
            peer.report = (held.collect(), now.plus_nanos(REPORT_NANOS));
        }
    }

    /// Doubts the slots whose other replicas have all fallen silent: this host may be cut off, or was paused.
    fn notice_silence(&mut self, now: Time) {
        let mut affected = Vec::new();
        // The neighbours send in every round, so a host that hears nobody need not wait for the others' turns.
        let is_isolated = now.nanos_since(self.heard_at) > SILENCE_NANOS;
        for peer in self.peers.values_mut().filter(|peer| !peer.is_silent) {
            let is_overdue = is_isolated || peer.is_gone || peer.is_neighbour;
            let limit = SILENCE_NANOS + if is_overdue { 0 } else { self.ring.slack_nanos() };
            if peer.heard_at.is_some_and(|at| now.nanos_since(at) > limit) {
                peer.is_silent = true;
                affected.extend_from_slice(&peer.shared);
            }
        }
        let Some(config) = self.config.clone() else { return };
        for slot in affected {
            let is_silent = |host: &HostId| self.peers.get(host).is_none_or(|peer| peer.is_silent);
            if config.replicas(slot).iter().all(is_silent) {
                self.doubt(now, slot);
            }
        }
    }

    /// Covers the time until an unresponsive peer has noticed the silence itself, or has returned and been repaired.
    fn suspect_unresponsive(&mut self, now: Time) {
        self.suspected = SlotSet::new();
        let unnoticed = SILENCE_ROUNDS..SILENCE_ROUNDS + self.ring.slack_nanos() / ROUND_NANOS;
        for peer in self.peers.values_mut() {
            let is_skipped = !peer.is_neighbour && peer.heard_at.is_some();
            if peer.is_gone {
                peer.suspected_until = now;
            } else if is_skipped && unnoticed.contains(&peer.unanswered_rounds) {
                peer.suspected_until = now.plus_nanos(REPORT_NANOS);
            }
            if now < peer.suspected_until {
                self.suspected.extend(&peer.shared.iter().copied().collect());
            }
        }
    }

    fn receive(&mut self, now: Time, from: HostId, message: Message, replicas: &Replicas, out: &mut Vec<Output>) {
        self.notice_silence(now);
        let (Some(peer), Some(config)) = (self.peers.get_mut(&from), &self.config) else {
            return;
        };
        let own = || peer.shared.iter().map(|slot| replicas.digest(*slot));
        // A message may have waited in the peer's send queue while this host was down or paused, and so be older than
        // the commits that it missed. Therefore only the response to a recent summary can end a slot's lag.
        let matches: Vec<(Slot, bool)> = match message {
            Message::Summary {
                n,
                digest,
                lagging,
                sent_at: asked_at,
            } => {
                let is_waiting = !lagging.is_empty() && peer.shared.iter().any(|slot| lagging.contains(*slot));
                peer.is_insisting = peer.heard_at.is_some_and(|at| now.nanos_since(at) <= NEXT_ROUND_NANOS);
                (self.heard_at, peer.heard_at, peer.is_silent) = (now, Some(now), false);
                peer.report = (lagging, now.plus_nanos(REPORT_NANOS));
                let before = std::mem::replace(&mut peer.digest, (n == config.n).then_some(digest));
                // A peer that can send but not receive repeats its old digest.
                if before != Some(digest) {
                    peer.unanswered_rounds = 0;
                }
                if n != config.n {
                    return;
                }
                let is_equal = own().fold(0, u64::wrapping_add) == digest;
                if is_waiting || (!is_equal && peer.digests_after <= now) {
                    peer.digests_after = now.plus_nanos(DIGESTS_NANOS);
                    let digests = own().collect();
                    let message = Message::Digests { n, digests, asked_at };
                    out.push(Output::Send { to: from, message });
                }
                if is_equal {
                    (peer.matched_until, peer.suspected_until) = (now.plus_nanos(DIFFERS_NANOS), now);
                    peer.unanswered_rounds = 0;
                } else {
                    peer.note_difference(now);
                }
                return;
            }
            Message::Digests { n, digests, asked_at } => {
                peer.unanswered_rounds = 0;
                let asked_at = Time(asked_at);
                let is_recent = self.asked_at.contains(&asked_at) && now.nanos_since(asked_at) <= RESPONSE_NANOS;
                if !is_recent || n != config.n || digests.len() != peer.shared.len() {
                    return;
                }
                let matches = own().zip(digests).map(|(own, theirs)| own == theirs);
                let matches: Vec<_> = peer.shared.iter().copied().zip(matches).collect();
                if matches.iter().any(|(_, is_match)| !is_match) {
                    peer.note_difference(now);
                }
                matches
            }
        };
        for (slot, is_match) in matches {
            let is_lagging = self.lagging.contains(slot);
            if is_match && (!is_lagging || self.serves(slot, replicas)) {
                self.confirm(now, slot);
            } else if !is_match && !is_lagging && self.has_differed_for_long(now, slot) {
                self.repair_after[slot.index()] = now.plus_nanos(DIFFERS_NANOS);
                out.push(Output::Repair { slot, has_grace: true });
            }
        }
    }

    fn has_differed_for_long(&self, now: Time, slot: Slot) -> bool {
        let hosts = self.config.iter().flat_map(|config| config.replicas(slot));
        let mut peers = hosts.filter_map(|host| self.peers.get(host));
        self.repair_after[slot.index()] <= now && peers.all(|peer| peer.matched_until <= now)
    }

    fn repaired(&mut self, now: Time, slot: Slot, event: RepairEvent) {
        match event {
            RepairEvent::Lagging => self.doubt(now, slot),
            RepairEvent::Blocked(grains) | RepairEvent::Provisional(grains) => {
                let room = MAX_BLOCKED.saturating_sub(self.blocked.len());
                self.blocked.extend(grains.into_iter().take(room));
            }
            RepairEvent::Current => self.confirm(now, slot),
        }
    }

    fn tick(&mut self, now: Time, replicas: &Replicas, out: &mut Vec<Output>) {
        self.tick_at = Some(now.plus_nanos(ROUND_NANOS));
        self.notice_silence(now);
        let mut lagging = self.lagging.clone();
        for slot in lagging.iter().take(lagging.len()) {
            let serves = self.serves(slot, replicas);
            if serves && now < self.repair_after[slot.index()] {
                continue;
            }
            self.doubt(now, slot);
            out.extend(serves.then_some(Output::Repair { slot, has_grace: false }));
        }
        let blocked = std::iter::from_fn(|| self.blocked.pop_first());
        let blocked: Vec<GrainId> = blocked.take(BLOCKED_PER_TICK).collect();
        if !blocked.is_empty() {
            out.push(Output::Blocked(blocked));
        }
        self.asked_at.retain(|at| now.nanos_since(*at) <= RESPONSE_NANOS);
        self.asked_at.push_back(now);
        lagging.extend(&self.damaged);
        self.suspect_unresponsive(now);
        lagging.extend(&self.suspected);
        let Some(config) = &self.config else { return };
        if !lagging.is_empty() {
            self.fanout.announce();
        }
        let is_due = self.fanout.round(self.ring);
        for (position, (to, peer)) in self.peers.iter_mut().enumerate() {
            let digests = peer.shared.iter().map(|slot| replicas.digest(*slot));
            let digest = digests.fold(0, u64::wrapping_add);
            if !peer.needs_summary(now, digest) && !is_due(position) {
                continue;
            }
            peer.sent_at = now;
            let message = Message::Summary {
                n: config.n,
                digest,
                lagging: lagging.clone(),
                sent_at: now.0,
            };
            out.push(Output::Send { to: *to, message });
        }
    }

    fn serves(&self, slot: Slot, replicas: &Replicas) -> bool {
        let serves = replicas.replica(slot).and_then(Replica::serves);
        self.config
            .as_ref()
            .is_some_and(|config| serves == Some(config.slot(slot).since))
    }
}
