//! The grains that a host must wake, by time.
//!
//! The index is only a hint, derived from the [`Agenda`] of each grain's last commit on this host. Every replica
//! keeps one, because any of them may have missed that commit. Waking a grain too early is harmless: its activation
//! decides what is due and replies with the true time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::effects::Agenda;
use super::timing::STEP_MS;
use crate::id::{GrainKey, GrainName, GrainType};

/// How long messages may stay unacknowledged before a replica checks that their sender is still active.
const RESEND_MS: u64 = 2000;
/// How long a replica leaves a due grain to each replica before it.
const STAGGER_MS: u64 = 500;

/// Due times of grains, and the grains that have dead letters.
#[derive(Debug, Default)]
pub struct DueIndex {
    /// Keyed by `type/key` in one allocation that both maps share, because there may be millions.
    by_grain: BTreeMap<Arc<str>, u64>,
    by_time: BTreeSet<(u64, Arc<str>)>,
    /// Grains whose time has come, but that another replica should wake first.
    deferred: BTreeSet<Arc<str>>,
    /// Due grains that were not admitted. They are in `by_grain`, so that a newer agenda still replaces them.
    held: BTreeMap<GrainType, Held>,
    dead_letters: BTreeSet<GrainName>,
    shared_dead_letter_grains: Option<usize>,
    /// Grains whose due work a request is about to run, each with its newest agenda if that has been kept back.
    muted: BTreeMap<GrainName, Option<Agenda>>,
    /// The index counts in wall time plus the sum of all backward jumps. After a jump, entries that stand for a
    /// duration are still on time, and the others are early.
    jumps_ms: u64,
    last_wall_ms: u64,
}

/// The grains of one type that wait for admission.
#[derive(Debug)]
struct Held {
    /// Since when there have been some without a break, in the index's time.
    since_ms: u64,
    by_time: BTreeSet<(u64, Arc<str>)>,
}

impl DueIndex {
    /// Records a grain's newest agenda. Returns whether the grain is now the first that is due.
    pub fn set(&mut self, grain: &GrainName, agenda: Agenda, wall_ms: u64) -> bool {
        if !agenda.has_dead_letters {
            self.dead_letters.remove(grain);
        }
        if let Some(kept_back) = self.muted.get_mut(grain) {
            *kept_back = agenda.next_due_ms.is_some_and(|due| due <= wall_ms).then_some(agenda);
            if kept_back.is_some() {
                self.dead_letters.extend(agenda.has_dead_letters.then(|| grain.clone()));
                return false;
            }
        }
        let name = self.remove(grain);
        self.merge(grain, name, agenda, wall_ms)
    }

    /// Until [`DueIndex::unmute`], commits that make the grain due at once cause no wake-up. One that is already in the
    /// index stays, so a grain that is muted again and again still gets it.
    pub fn mute(&mut self, grain: &GrainName) {
        self.muted.entry(grain.clone()).or_default();
    }

    /// Returns whether the grain is now the first that is due.
    pub fn unmute(&mut self, grain: &GrainName, wall_ms: u64) -> bool {
        let kept_back = self.muted.remove(grain).flatten();
        kept_back.is_some_and(|agenda| self.hint(grain, agenda, wall_ms))
    }

    /// Like [`DueIndex::set`] for an agenda that may be outdated: it never postpones a wake-up.
    pub fn hint(&mut self, grain: &GrainName, agenda: Agenda, wall_ms: u64) -> bool {
        self.merge(grain, grain.to_string().into(), agenda, wall_ms)
    }

    /// Removes a grain that is due, and returns it if this host should wake it now.
    ///
    /// `rank` counts the replicas that go first. Each gets half a second, and normally the commit that it causes
    /// replaces the entry here before that time is up.
    pub fn pop(&mut self, wall_ms: u64, rank: impl FnOnce(&GrainName) -> u64) -> Option<GrainName> {
        self.pop_admitted(wall_ms, rank, |_| Some(()), drop)
            .map(|(grain, ())| grain)
    }

    /// Like [`DueIndex::pop`], but only for a grain whose type `admit` gives a permit. The others wait in order, without
    /// standing in the way of other types. `on_held` gets a grain that begins to wait.
    pub fn pop_admitted<P>(
        &mut self,
        wall_ms: u64,
        rank: impl FnOnce(&GrainName) -> u64,
        mut admit: impl FnMut(&GrainType) -> Option<P>,
        on_held: impl FnOnce(GrainName),
    ) -> Option<(GrainName, P)> {
        let mut held = self.held.iter();
        if let Some((name, permit)) = held.find_map(|(kind, held)| Some((&held.by_time.first()?.1, admit(kind)?))) {
            let grain = parse(name)?;
            self.remove(&grain);
            return Some((grain, permit));
        }
        if self.wait_ms(wall_ms)? > 0 {
            return None;
        }
        let (due, name) = self.by_time.pop_first()?;
        self.by_grain.remove(&name);
        let grain = parse(&name)?;
        let rank = if self.deferred.remove(&name) { 0 } else { rank(&grain) };
        if rank > 0 {
            self.merge(&grain, name.clone(), Agenda::at(wall_ms + rank * STAGGER_MS), wall_ms);
            self.deferred.insert(name);
            return None;
        }
        if let Some(permit) = admit(&grain.kind) {
            return Some((grain, permit));
        }
        let (since_ms, by_time) = (self.observe(wall_ms), BTreeSet::new());
        let held = self
            .held
            .entry(grain.kind.clone())
            .or_insert(Held { since_ms, by_time });
        held.by_time.insert((due, name.clone()));
        self.by_grain.insert(name, due);
        on_held(grain);
        None
    }

    /// Removes a grain if it is waiting for admission, and returns whether it was.
    pub fn take_held(&mut self, grain: &GrainName) -> bool {
        let entry = self.by_grain.get_key_value(grain.to_string().as_str());
        let entry = entry.zip(self.held.get(&grain.kind));
        let is_held = entry.is_some_and(|((name, due), held)| held.by_time.contains(&(*due, name.clone())));
        if is_held {
            self.remove(grain);
        }
        is_held
    }

    /// The types that have due grains waiting for admission, and for how many milliseconds they have had some.
    pub fn held_ms(&mut self, wall_ms: u64) -> Vec<(GrainType, u64)> {
        let (now, held) = (self.observe(wall_ms), self.held.iter());
        held.map(|(kind, held)| (kind.clone(), now - held.since_ms)).collect()
    }

    /// The time until the first grain is due.
    pub fn wait_ms(&mut self, wall_ms: u64) -> Option<u64> {
        let now = self.observe(wall_ms);
        self.by_time.first().map(|(due, _)| due.saturating_sub(now))
    }

    /// The number of grains that are waiting for a wake-up.
    pub fn sleeping(&self) -> usize {
        self.by_grain.len()
    }

    /// The grains with dead letters from `from` on, in order.
    pub fn dead_letters(&self, from: Bound<&GrainName>) -> impl Iterator<Item = &GrainName> {
        self.dead_letters.range((from, Bound::Unbounded))
    }

    /// The number of grains with dead letters.
    pub fn dead_letter_grains(&self) -> usize {
        self.shared_dead_letter_grains.unwrap_or(self.dead_letters.len())
    }

    /// Sets that number for a shared store, of which this index knows only the grains that have been loaded here.
    pub fn set_dead_letter_grains(&mut self, count: usize) {
        self.shared_dead_letter_grains = Some(count);
    }

    fn merge(&mut self, grain: &GrainName, name: Arc<str>, agenda: Agenda, wall_ms: u64) -> bool {
        if agenda.has_dead_letters {
            self.dead_letters.insert(grain.clone());
        }
        self.observe(wall_ms);
        let Some(due) = agenda.wake_ms(wall_ms).map(|due| due.saturating_add(self.jumps_ms)) else {
            return false;
        };
        match self.by_grain.get(&name) {
            Some(known) if *known <= due => return false,
            Some(_) => drop(self.remove(grain)),
            None => {}
        }
        let is_first = self.by_time.first().is_none_or(|(first, _)| due < *first);
        self.by_grain.insert(name.clone(), due);
        self.by_time.insert((due, name));
        is_first
    }

    /// Removes a grain's due time and returns its key.
    fn remove(&mut self, grain: &GrainName) -> Arc<str> {
        let name: Arc<str> = grain.to_string().into();
        if let Some(due) = self.by_grain.remove(&name) {
            self.by_time.remove(&(due, name.clone()));
            self.deferred.remove(&name);
            if let Some(held) = self.held.get_mut(&grain.kind) {
                held.by_time.remove(&(due, name.clone()));
                if held.by_time.is_empty() {
                    self.held.remove(&grain.kind);
                }
            }
        }
        name
    }

    /// Returns the index's own time.
    fn observe(&mut self, wall_ms: u64) -> u64 {
        self.jumps_ms += self.last_wall_ms.saturating_sub(wall_ms);
        self.last_wall_ms = wall_ms;
        wall_ms + self.jumps_ms
    }
}

fn parse(name: &str) -> Option<GrainName> {
    let (kind, key) = name.split_once('/')?;
    Some(GrainName::new(GrainType::new(kind).ok()?, GrainKey::new(key).ok()?))
}

impl Agenda {
    /// An agenda with nothing but a due time.
    pub fn at(due_ms: u64) -> Agenda {
        Agenda {
            next_due_ms: Some(due_ms),
            ..Agenda::default()
        }
    }

    /// The agenda of a commit that was made `ahead_ms` in the future, according to this host's clock. Waking the grain
    /// after the intended time has passed lets it resume its repeating schedules.
    pub fn set_back(self, ahead_ms: u64) -> Agenda {
        let ahead_ms = if ahead_ms > STEP_MS { ahead_ms } else { 0 };
        Agenda {
            next_due_ms: self.next_due_ms.map(|due_ms| due_ms.saturating_sub(ahead_ms)),
            ..self
        }
    }

    /// When to wake the grain, as seen at `wall_ms`.
    pub fn wake_ms(&self, wall_ms: u64) -> Option<u64> {
        let resend = self.is_sending.then_some(wall_ms + RESEND_MS);
        self.next_due_ms.into_iter().chain(resend).min()
    }
}
