//! Lookups, settling and a consumer of the change feed. The world goes on between any two of their steps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use granary_core::id::GrainKey;

use super::history::Version;
use super::hosts::Host;
use super::plans::{GRAINS, LAYOUTS, NAMES, Stage, grain_of, host_id, hosts_of, shard};
use super::rounds::Round;
use super::world::World;
use crate::rows::feed::Cursor;
use crate::rows::key::Kind;
use crate::rows::layout::Index;
use crate::rows::page::{Page, Range};
use crate::rows::quorums::{Verdict, Vote};
use crate::rows::record::{Content, Record};
use crate::rows::rules::Rule;

/// The steps after which a request to a grain times out.
const TIMEOUT: usize = 60;

/// Keeps a table of all rows.
#[derive(Default)]
pub(super) struct Consumer {
    pub(super) table: BTreeMap<usize, Arc<str>>,
    cursor: Option<Cursor>,
    /// The grains that the running scan has returned.
    scanned: BTreeSet<usize>,
}

fn vote(record: Option<&Record>) -> Vote {
    record.map_or(Vote::NoRecord, |record| Vote::Has(record.stamp, record.is_empty()))
}

impl World {
    fn round<T>(&mut self, stage: &'static Stage, read: impl Fn(usize, &Host) -> Option<T>) -> Option<Round<T>> {
        let mut round = Round::new(stage);
        while !round.step(self, &read) {
            self.pause();
        }
        self.pause();
        (!round.is_outdated).then_some(round)
    }

    /// Reads a range of some index, page by page, until it ends or a page is incomplete.
    pub(super) fn look_up(&mut self) {
        let layout = &LAYOUTS[self.deployed];
        let index = layout.indexes.get(self.below(layout.indexes.len() + 1));
        let mut prefix = Vec::new();
        if index.is_some() && self.chance(3) {
            Kind::Number.encode(&self.below(3).to_string(), &mut prefix).unwrap();
        }
        let mut range = Range::prefix(&prefix);
        range.is_descending = self.chance(2);
        let index = index.cloned().unwrap_or(Index::PRIMARY);
        loop {
            let stage = self.some_stage();
            let Some(bound) = self.page(stage, &index, &range).and_then(|page| page.bound) else {
                return;
            };
            range = range.after(&bound);
        }
    }

    /// A complete page, which the oracle has seen.
    pub(super) fn page(&mut self, stage: &'static Stage, index: &Index, range: &Range) -> Option<Page> {
        let (begin, limit, with_rows) = (self.history.now(), 1 + self.below(4), !self.chance(8));
        let scan = self.round(stage, |_, host| host.store.scan(index, range, limit, with_rows))?;
        let mut page = scan.merge(range)?;
        let contents = self.confirm(stage, &page.open)?;
        page.resolve(index, &contents);
        page.truncate(limit);
        let mut covered = range.clone();
        match page.bound.as_ref().map(|bound| range.after(bound)) {
            Some(rest) if range.is_descending => covered.start = rest.end,
            Some(rest) => covered.end = rest.start,
            None => {}
        }
        let changing = Vec::from_iter((0..GRAINS).filter(|grain| self.is_changing(stage, *grain)));
        self.history.observe(index, &covered, &page.rows, begin, &changing);
        Some(page)
    }

    /// Whether a quorum has copied commits after the last chosen one, under different ballots. Any read would finish one.
    fn is_changing(&self, stage: &Stage, grain: usize) -> bool {
        let replicas = &stage.shards[shard(grain)].replicas;
        let accepted = hosts_of(replicas).filter_map(|host| self.hosts[host].registers[grain].accepted);
        accepted.filter(|(_, id)| self.history.is_ahead(*id)).count() >= replicas.quorum()
    }

    /// The contents of these grains, from the hosts' records if a quorum agrees, and otherwise from the grains.
    fn confirm(&mut self, stage: &'static Stage, keys: &[GrainKey]) -> Option<Vec<(GrainKey, Content)>> {
        if keys.is_empty() {
            return Some(Vec::new());
        }
        let round = self.round(stage, |_, host| Some((host.store.records.clone(), host.registers)))?;
        let confirm = |key: &GrainKey| {
            let grain = grain_of(key);
            let records = || round.answers.iter().map(|(records, _)| records[grain].as_ref());
            let votes = Vec::from_iter(records().map(vote));
            let content = match round.quorums().verdict(|| NAMES[grain].clone(), &votes) {
                Verdict::Confirmed(id) => records()
                    .flatten()
                    .find(|it| it.stamp.id == id)
                    .unwrap()
                    .content
                    .clone(),
                Verdict::Absent => Content::None,
                Verdict::Open if round.is_covering() && !round.quorums().serves_grain(&NAMES[grain]) => return None,
                Verdict::Open if Rule::Quorum.holds() || !round.is_covering() => self.read(grain)?,
                Verdict::Open => {
                    let newest = round.answers.iter().filter_map(|(_, it)| it[grain].accepted).max();
                    newest.map_or(Content::None, |(_, id)| self.history.versions[id].content())
                }
            };
            Some((key.clone(), content))
        };
        keys.iter().map(confirm).collect()
    }

    /// A linearizable read of a grain's row.
    pub(super) fn read(&mut self, grain: usize) -> Option<Content> {
        let mut pending = None;
        let reply = (0..TIMEOUT).find_map(|_| {
            self.pause();
            self.ask(grain, None, &mut pending)
        });
        // An activation that gets no quorum loses its lease.
        if reply.is_none() && self.is_calm {
            self.activate(grain);
        }
        let state = reply?.state.map(|id| &self.history.versions[id]);
        Some(state.map_or(Content::None, Version::content))
    }

    /// A host asks whether a quorum has the versions of its records, and drops the replaced rows of those.
    pub(super) fn settle(&mut self) -> Option<()> {
        let at = self.some_host()?;
        let stamp = |record: &Option<Record>| record.as_ref().map(|record| record.stamp);
        let stamps = self.hosts[at].store.records.each_ref().map(stamp);
        let votes = |host: &Host| host.store.records.each_ref().map(|it| vote(it.as_ref()));
        let round = self.round(self.hosts[at].stage, |_, host| Some(votes(host)))?;
        for grain in 0..GRAINS {
            let votes = Vec::from_iter(round.answers.iter().map(|votes| votes[grain]));
            let verdict = round.quorums().verdict(|| NAMES[grain].clone(), &votes);
            let is_excused = verdict == Verdict::Absent && !Rule::SettleConfirmed.holds();
            let stamp = stamps[grain].filter(|stamp| verdict == Verdict::Confirmed(stamp.id) || is_excused);
            if let Some((record, stamp)) = self.hosts[at].store.records[grain].as_mut().zip(stamp) {
                record.settle(stamp);
            }
        }
        Some(())
    }
}

impl Consumer {
    /// Reads the feed to its end, and checks that the table has the chosen rows.
    pub(super) fn catch_up(&mut self, world: &mut World) {
        // Commits in flight may still be chosen during a request.
        let is_current = (0..200).any(|_| {
            let before = world.history.decided;
            self.poll(world) == Some(true) && world.history.decided == before
        });
        if !is_current {
            world.history.violations.push("stuck: the feed does not end".into());
        }
        for grain in 0..GRAINS {
            let (has, chosen) = (
                self.table.get(&grain),
                world.history.last_chosen(grain).and_then(Version::json),
            );
            if has != chosen {
                let violation = format!("stale table: {has:?} for {chosen:?} of grain {grain}");
                world.history.violations.push(violation);
            }
        }
    }

    /// One request. Returns whether every host has said that nothing is unread; `None` if the request has failed.
    pub(super) fn poll(&mut self, world: &mut World) -> Option<bool> {
        let stage = world.some_stage();
        let holders = &stage.topology.holders;
        let Some(mut cursor) = self.cursor.clone().and_then(|mut it| it.follow(holders).then_some(it)) else {
            let ends = world.round(stage, |at, host| Some((host_id(at), host.store.end())))?;
            self.cursor = Some(Cursor::scanning(holders, ends.answers));
            self.scanned.clear();
            return Some(false);
        };
        if let Some(after) = &cursor.scan {
            cursor.scan = self.scan(world, stage, after)?;
            self.cursor = Some(cursor);
            return Some(false);
        }
        let limit = 1 + world.below(GRAINS);
        let changes = |host: &Host, id| (id, host.store.changes(cursor.positions[&id], limit));
        let parts = world.round(stage, |at, host| Some(changes(host, host_id(at))))?.answers;
        let is_current = parts.len() == holders.len() && parts.iter().all(|(_, part)| part.keys.is_empty());
        let Some(keys) = cursor.advance(parts) else {
            self.cursor = None;
            return Some(false);
        };
        for (key, content) in world.confirm(stage, &Vec::from_iter(keys))? {
            match content.json() {
                Some(json) => self.table.insert(grain_of(&key), json.clone()),
                None => self.table.remove(&grain_of(&key)),
            };
        }
        self.cursor = Some(cursor);
        Some(is_current)
    }

    /// Takes the next page of all rows, and returns its bound.
    fn scan(&mut self, world: &mut World, stage: &'static Stage, after: &[u8]) -> Option<Option<Vec<u8>>> {
        let range = Range::prefix(&[]).after(after);
        let page = world.page(stage, &Index::PRIMARY, &range)?;
        for row in page.rows {
            let grain = grain_of(&row.entry.key().unwrap());
            self.scanned.insert(grain);
            self.table.insert(grain, row.json);
        }
        if page.bound.is_none() {
            self.table.retain(|grain, _| self.scanned.contains(grain));
        }
        Some(page.bound)
    }
}
