//! Decides whether a host without a cluster joins one, founds one or waits.
//!
//! An empty data directory looks the same on a new host and on a wiped one, so a host never founds a cluster because it
//! finds none. It founds one only when enough hosts confirm that they have none either. Each waiting host repeatedly
//! asks all hosts that it can find for their [`Report`] (a [`Survey`]) and applies these rules:
//!
//! 1. If a member of a cluster responds, the host joins that cluster and takes no further part in elections.
//! 2. An election needs a response from every seed address, because a silent one may belong to a member. It also needs
//!    at least the expected number of hosts, which must all expect the same number.
//! 3. The host with the lowest ID announces a [`Candidacy`] for exactly the hosts in its survey. It withdraws when a
//!    survey shows anything else, and never announces that candidacy again.
//! 4. The other hosts vote for it. A vote is durable before it is reported, and is released only when the candidate
//!    itself reports that it has withdrawn. Votes never time out: a silent candidate may have founded its cluster.
//! 5. The candidate founds the cluster when all of those hosts report a vote for its candidacy.
//!
//! Each voter responded before the candidacy was announced and again afterwards, so all of them were without a cluster
//! at the same moment. A machine that is wiped repeatedly is therefore counted once. By rule 4, two elections that
//! share a host cannot both succeed. A second cluster thus needs the expected number of hosts to be empty at once while
//! no seed address leads to a member. That cannot happen in a deployment of the expected size while any member keeps
//! its disk.
//!
//! **Not here:** name resolution, authentication and timing, which are the driver's. No rule depends on time.

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use granary_core::id::HostId;
use serde::{Deserialize, Serialize};

use crate::configuration::config::ClusterId;

/// The largest expected size, and the most addresses in one survey. Every waiting host contacts every other one.
pub const HOSTS_LIMIT: usize = 256;

/// One attempt of one process to found the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidacy {
    host: HostId,
    process: u64,
    attempt: u64,
}

/// What a waiting host tells the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    host: HostId,
    /// Random for each start. Distinguishes processes that run on copies of one data directory.
    process: u64,
    size: Option<u32>,
    candidacy: Option<Candidacy>,
    vote: Option<Candidacy>,
}

/// The state of a host that has proved knowledge of the cluster secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The host has no cluster.
    Waiting(Report),
    /// The host belongs to a cluster.
    Member {
        /// The host's cluster.
        cluster: ClusterId,
        /// Whether the host holds the certificate authority.
        admits: bool,
    },
}

impl Answer {
    /// Whether this response keeps the restored host `me` from serving its data: another cluster exists, or another
    /// restored host goes first. Like `me`, that one waits without an expected size.
    pub fn rules_out_restored(&self, me: HostId) -> bool {
        match self {
            Answer::Member { .. } => true,
            Answer::Waiting(report) => report.size.is_none() && report.host < me,
        }
    }
}

/// The result of asking every known address once. A survey starts only after the previous one's outputs are executed.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// The responses by address. A host may respond at several addresses, and this host's own response may be included.
    pub answers: Vec<(SocketAddr, Answer)>,
    /// Whether every seed resolved and each of its addresses responded.
    pub is_complete: bool,
}

/// An action for the driver, which completes each before it starts the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// Store the vote durably, for [`Founding::new`] after a restart.
    SaveVote(Option<Candidacy>),
    /// Respond to other hosts with this report from now on.
    Publish(Report),
    /// Ask the member at this address for admission. If that fails, survey again.
    Join(SocketAddr),
    /// Found the cluster. Until it is durable, the published report must not change.
    Found,
    /// Survey again later.
    Wait(Obstacle),
}

/// Why a host can neither join nor found a cluster yet. The text names no address, because `/readyz` shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// A cluster exists, but no member that can admit hosts responds.
    NoAdmitter,
    /// Members of different clusters respond.
    SeveralClusters,
    /// This host has no expected size, so it only joins.
    JoinOnly,
    /// Another host expects a different size, or none.
    SizeMismatch {
        /// The other host.
        host: HostId,
        /// The size that it expects.
        size: Option<u32>,
    },
    /// Two processes report this ID.
    Duplicate(HostId),
    /// Fewer hosts respond than are expected.
    TooFew {
        /// Hosts that respond, including this one.
        found: usize,
        /// The expected size.
        size: u32,
    },
    /// A seed does not resolve, or one of its addresses does not respond.
    SilentSeed,
    /// This host has voted for a candidate that does not respond.
    SilentCandidate(HostId),
    /// The election is in progress.
    Election,
}

/// The state of a host that has no cluster yet.
#[derive(Clone, Debug)]
pub struct Founding {
    report: Report,
    /// The other hosts whose votes the current candidacy needs.
    electorate: BTreeSet<HostId>,
    surveys: u64,
    has_seen_cluster: bool,
}

impl Founding {
    /// Starts with the last saved vote. `process` is a new random number at each start. Without an expected `size`, the
    /// host never founds a cluster or votes.
    pub fn new(host: HostId, process: u64, size: Option<u32>, vote: Option<Candidacy>) -> Founding {
        Founding {
            report: Report {
                host,
                process,
                size,
                candidacy: None,
                vote,
            },
            electorate: BTreeSet::new(),
            surveys: 0,
            has_seen_cluster: false,
        }
    }

    /// The report to publish before the first survey.
    pub fn report(&self) -> Report {
        self.report
    }

    /// Takes a survey. The last output is always [`Output::Join`], [`Output::Found`] or [`Output::Wait`].
    pub fn handle(&mut self, survey: &Survey, out: &mut Vec<Output>) {
        self.surveys += 1;
        let before = self.report;
        // The candidacy is withdrawn unless this survey renews it.
        self.report.candidacy = None;
        let next = self.decide(survey, before.candidacy).unwrap_or_else(Output::Wait);
        if self.report.vote != before.vote {
            out.push(Output::SaveVote(self.report.vote));
        }
        if self.report != before {
            out.push(Output::Publish(self.report));
        }
        out.push(next);
    }

    fn decide(&mut self, survey: &Survey, candidacy: Option<Candidacy>) -> Result<Output, Obstacle> {
        if let Some(address) = self.admitter(survey)? {
            return Ok(Output::Join(address));
        }
        let others = self.others(survey)?;
        if let Some(vote) = self.report.vote {
            let candidate = others.get(&vote.host).ok_or(Obstacle::SilentCandidate(vote.host))?;
            if candidate.candidacy != Some(vote) {
                self.report.vote = None;
            }
        }
        self.check_electorate(&others, survey.is_complete)?;
        if self.report.vote.is_some() {
            return Err(Obstacle::Election);
        }
        if let Some(lowest) = others.values().next().filter(|lowest| lowest.host < self.report.host) {
            self.report.vote = lowest.candidacy;
            return Err(Obstacle::Election);
        }
        if candidacy.is_some() && others.keys().eq(&self.electorate) {
            self.report.candidacy = candidacy;
            let is_elected = others.values().all(|other| other.vote == candidacy);
            return is_elected.then_some(Output::Found).ok_or(Obstacle::Election);
        }
        self.electorate = others.into_keys().collect();
        self.report.candidacy = Some(Candidacy {
            host: self.report.host,
            process: self.report.process,
            attempt: self.surveys,
        });
        Err(Obstacle::Election)
    }

    /// Returns the member to join through, or `None` if there has been no sign of a cluster.
    fn admitter(&mut self, survey: &Survey) -> Result<Option<SocketAddr>, Obstacle> {
        let (mut clusters, mut admitters) = (BTreeSet::new(), Vec::new());
        for (address, answer) in &survey.answers {
            if let Answer::Member { cluster, admits } = answer {
                clusters.insert(cluster.0);
                admitters.extend(admits.then_some(*address));
            }
        }
        self.has_seen_cluster |= !clusters.is_empty();
        if !self.has_seen_cluster {
            Ok(None)
        } else if clusters.len() > 1 {
            Err(Obstacle::SeveralClusters)
        } else if admitters.is_empty() {
            Err(Obstacle::NoAdmitter)
        } else {
            // Members take turns, so that one that keeps failing does not block the join.
            admitters.sort_unstable();
            Ok(Some(admitters[(self.surveys % admitters.len() as u64) as usize]))
        }
    }

    /// Returns the reports of the other waiting hosts by ID.
    fn others(&self, survey: &Survey) -> Result<BTreeMap<HostId, Report>, Obstacle> {
        let mut reports = BTreeMap::from([(self.report.host, self.report)]);
        for (_, answer) in &survey.answers {
            if let Answer::Waiting(report) = answer
                && reports.entry(report.host).or_insert(*report).process != report.process
            {
                return Err(Obstacle::Duplicate(report.host));
            }
        }
        reports.remove(&self.report.host);
        Ok(reports)
    }

    fn check_electorate(&self, others: &BTreeMap<HostId, Report>, is_complete: bool) -> Result<(), Obstacle> {
        let size = self.report.size.ok_or(Obstacle::JoinOnly)?;
        let found = others.len() + 1;
        if let Some(&Report { host, size, .. }) = others.values().find(|other| other.size != Some(size)) {
            Err(Obstacle::SizeMismatch { host, size })
        } else if found < size as usize {
            Err(Obstacle::TooFew { found, size })
        } else if !is_complete {
            Err(Obstacle::SilentSeed)
        } else {
            Ok(())
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::NoAdmitter => {
                f.write_str("a cluster exists, but none of its voters is reachable to admit this host")
            }
            Obstacle::SeveralClusters => {
                f.write_str("--seed leads to several clusters with this secret; give each cluster its own secret")
            }
            Obstacle::JoinOnly => {
                f.write_str("no member is reachable, and a host without --cluster-size does not create a cluster")
            }
            Obstacle::SizeMismatch { host, size } => {
                match size {
                    Some(size) => write!(f, "host {host} has --cluster-size {size}")?,
                    None => write!(f, "host {host} has no --cluster-size")?,
                }
                f.write_str("; a new cluster needs the same value on every host")
            }
            Obstacle::Duplicate(host) => write!(
                f,
                "two hosts have the ID {host}, so a data directory was copied; start each host on an empty directory"
            ),
            Obstacle::TooFew { found, size } => write!(
                f,
                "no member is reachable, and a new cluster needs {size} hosts ({found} found)"
            ),
            Obstacle::SilentSeed => {
                f.write_str("a seed does not respond and may be a member of an existing cluster; see the log")
            }
            Obstacle::SilentCandidate(host) => write!(
                f,
                "host {host} was chosen to create the cluster and has not responded yet; if that lasts, start it again, \
                 or wipe all hosts if its data directory is lost"
            ),
            Obstacle::Election => f.write_str("the hosts are choosing which of them creates the cluster"),
        }
    }
}
