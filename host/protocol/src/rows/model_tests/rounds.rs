//! One request to the hosts of a configuration, which each of them answers at its own moment, or not at all.

use super::hosts::Host;
use super::plans::{NAMES, Stage, host_id};
use super::world::World;
use crate::rows::page::{HostPage, Page, Range};
use crate::rows::quorums::{Quorums, Standing};

pub(super) struct Round<T> {
    stage: &'static Stage,
    waiting: Vec<usize>,
    standings: Vec<(usize, Standing)>,
    /// In the order of the votes.
    pub(super) answers: Vec<T>,
    /// Whether a host knows that slots have moved, so that the round is void.
    pub(super) is_outdated: bool,
}

impl<T> Round<T> {
    pub(super) fn new(stage: &'static Stage) -> Round<T> {
        Round {
            stage,
            waiting: stage.holders.clone(),
            standings: Vec::new(),
            answers: Vec::new(),
            is_outdated: false,
        }
    }

    /// Has one host answer. Returns whether the round is over: it often does not wait for more than covering hosts.
    pub(super) fn step(&mut self, world: &mut World, read: impl FnOnce(usize, &Host) -> Option<T>) -> bool {
        let at = self.waiting.swap_remove(world.below(self.waiting.len()));
        let host = &world.hosts[at];
        if let Some(answer) = read(at, host).filter(|_| host.is_up) {
            let standing = host.standing(at);
            self.is_outdated = self.stage.topology.is_outdated(&standing);
            self.standings.push((at, standing));
            self.answers.push(answer);
        }
        // `covers_all` takes too long to ask it every time.
        if world.chance(200) {
            assert_eq!(self.quorums().covers_all(), self.is_covering());
        }
        self.waiting.is_empty() || self.is_outdated || (!world.is_calm && !world.chance(4) && self.is_covering())
    }

    pub(super) fn quorums(&self) -> Quorums<'_> {
        let hosts = self.standings.iter().map(|(host, it)| (host_id(*host), it));
        Quorums::new(&self.stage.topology, hosts.collect())
    }

    pub(super) fn is_covering(&self) -> bool {
        let quorums = self.quorums();
        NAMES.iter().all(|name| quorums.covers_grain(name))
    }
}

impl Round<HostPage> {
    /// `None` if the page would be incomplete.
    pub(super) fn merge(mut self, range: &Range) -> Option<Page> {
        let pages = std::mem::take(&mut self.answers);
        (!self.is_outdated && self.is_covering()).then(|| Page::merge(&NAMES[0].kind, range, &self.quorums(), pages))
    }
}
