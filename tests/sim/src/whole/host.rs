//! A simulated host: the cluster machine as a host drives it, its files, and its activations.

use std::collections::BTreeMap;

use granary_core::id::{GrainId, HostId};
use granary_core::message::Token;
use granary_core::time::Time;
use granary_protocol::cluster::recovery::Recovery;
use granary_protocol::cluster::{Cluster, Settings};
use granary_protocol::configuration::config::ClusterId;
use granary_protocol::membership::Seen;

use super::disk::{Disk, File};
use super::lives::{Life, Read};
use super::rules::Rule;
use crate::dice::Dice;

/// The cluster of all hosts of a run.
const CLUSTER: ClusterId = ClusterId([7; 16]);

/// A simulated host: the cluster machine on a simulated disk.
pub(super) struct Host {
    pub(super) id: HostId,
    pub(super) incarnation: u32,
    /// `None` while the host is down.
    pub(super) cluster: Option<Cluster>,
    pub(super) disk: Disk,
    /// A file that takes long to be synced, and until when.
    pub(super) slow: (File, Time),
    pub(super) lives: BTreeMap<GrainId, Life>,
    /// The grains of activations, by the tokens that name them.
    pub(super) opened: BTreeMap<Token, GrainId>,
    /// Answers that wait for a quorum.
    pub(super) reads: BTreeMap<Token, Read>,
    /// The last token that was drawn.
    tokens: u64,
    /// How this host sees the others.
    pub(super) seen: BTreeMap<HostId, Seen>,
    /// Since when this host can't reach others.
    pub(super) missing: BTreeMap<HostId, Time>,
    /// The host runs nothing until then.
    pub(super) paused_until: Time,
    pub(super) wake_at: Option<Time>,
    pub(super) is_tidying: bool,
    /// Whether the host knows of lagging slots.
    pub(super) reports_lag: bool,
    /// Whether the host is gone for good: its disk is lost, or it has left.
    pub(super) is_over: bool,
    /// Since when the host is gone.
    pub(super) over_at: Time,
}

impl Host {
    pub(super) fn new(number: u8) -> Host {
        Host {
            id: HostId([number; 16]),
            incarnation: 0,
            cluster: None,
            disk: Disk::default(),
            slow: (File::Log, Time(0)),
            lives: BTreeMap::new(),
            opened: BTreeMap::new(),
            reads: BTreeMap::new(),
            tokens: 0,
            seen: BTreeMap::new(),
            missing: BTreeMap::new(),
            paused_until: Time(0),
            wake_at: None,
            is_tidying: false,
            reports_lag: false,
            is_over: false,
            over_at: Time(0),
        }
    }

    pub(super) fn is_up(&self) -> bool {
        self.cluster.is_some()
    }

    /// Marks the host as gone.
    pub(super) fn end(&mut self, now: Time) {
        (self.is_over, self.over_at) = (true, now);
    }

    pub(super) fn token(&mut self) -> Token {
        self.tokens += 1;
        Token(self.tokens)
    }

    /// Makes the machine from the files; the start itself is an input.
    pub(super) fn start(&mut self, now: Time, seed: u64, broken_rule: Option<Rule>) -> Result<(), String> {
        self.incarnation += 1;
        let mut settings = Settings {
            rules: broken_rule.map(Rule::of_core).unwrap_or_default(),
            ..Settings::new(self.id, self.incarnation, CLUSTER, seed)
        };
        if broken_rule == Some(Rule::Unthrottled) {
            settings.chain.resend_nanos = 0;
        }
        let heads = self.disk.open()?;
        let mut recovery = Recovery::new(settings, self.disk.log_durable());
        for record in self.disk.records() {
            recovery.journal(now, record);
        }
        heads.iter().for_each(|(name, head)| recovery.stored(name, *head));
        let cluster = recovery.finish(now, false, &mut self.disk);
        self.cluster = Some(cluster.map_err(|missing| missing.to_string())?);
        Ok(())
    }

    /// Loses all but the files, and of those as much as a crash takes.
    pub(super) fn crash(&mut self, dice: &mut Dice) {
        self.cluster = None;
        self.disk.cut(dice);
        self.lives.clear();
        self.opened.clear();
        self.reads.clear();
        self.seen.clear();
        self.missing.clear();
        (self.wake_at, self.paused_until) = (None, Time(0));
        self.is_tidying = false;
        self.reports_lag = false;
    }
}
