//! Drives `granary_protocol::founding` for a host that has the cluster secret and no cluster, until it has one.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use granary_core::id::HostId;
use granary_protocol::founding::{Candidacy, Founding, Obstacle, Output};

use super::super::endpoint::BindError;
use super::super::files::{self, AuthorityError};
use super::super::identity::{Applicant, Identity, Origin};
use super::exchange::{Request, Response};
use super::lobby::Lobby;
use super::{PATIENCE, anonymous};
use crate::config::ClusterConfig;
use crate::secret::Secret;

/// The file in the cluster's directory that holds this host's vote.
const VOTE_FILE: &str = "vote";
/// The pause between surveys during an election, which takes about four of them.
const ELECTION_PAUSE: Duration = Duration::from_millis(150);
/// The pause between surveys while the host waits for other hosts or for the operator.
const PAUSE: Duration = Duration::from_secs(1);
/// Longer than a host takes from its last survey to answering as a member, so that two that start together meet.
const RIVAL_SEARCH: Duration = Duration::from_secs(3);

/// How many unreachable addresses a log line names.
const PROBLEMS_SHOWN: usize = 8;

impl Identity {
    /// Waits until a member admits this host, or until the host is elected to found the cluster, in which case there is
    /// no identity yet. Also returns the addresses of the hosts that it has met. Only the vote is stored.
    pub(crate) async fn bootstrap(
        folder: &Path,
        config: &ClusterConfig,
        secret: &Secret,
        (me, process): (HostId, u64),
    ) -> Result<(Option<Identity>, Vec<SocketAddr>), BindError> {
        let mut founding = Founding::new(me, process, config.size, read_vote(folder)?);
        let addresses = (config.listen, config.advertise);
        let lobby = Lobby::open(addresses, anonymous::configs()?, secret, founding.report());
        let lobby = lobby.map_err(|error| BindError::Listen(config.listen, error))?;
        config.startup.waiting("contacting the seeds", &config.seeds.join(", "));
        let identity = run(&mut founding, &lobby, folder, config, me).await?;
        let peers = lobby.peers();
        lobby.close().await;
        Ok((identity, peers))
    }

    /// Looks for a host at the seeds that has a cluster already, or restored data like this one. Meanwhile this host
    /// shows no expected size, which keeps the empty hosts from electing a founder.
    pub(crate) async fn find_rival(
        config: &ClusterConfig,
        secret: &Secret,
        (me, process): (HostId, u64),
    ) -> Result<Option<SocketAddr>, BindError> {
        let (addresses, report) = (
            (config.listen, config.advertise),
            Founding::new(me, process, None, None).report(),
        );
        let lobby = Lobby::open(addresses, anonymous::configs()?, secret, report);
        let lobby = lobby.map_err(|error| BindError::Listen(config.listen, error))?;
        config
            .startup
            .waiting("checking that no other host has data", &config.seeds.join(", "));
        let (began, mut rival) = (Instant::now(), None);
        while rival.is_none() && began.elapsed() < RIVAL_SEARCH {
            tokio::time::sleep(ELECTION_PAUSE).await;
            let answers = lobby.survey(&config.seeds).await.0.answers;
            rival = answers
                .iter()
                .find(|(_, answer)| answer.rules_out_restored(me))
                .map(|(address, _)| *address);
        }
        lobby.close().await;
        Ok(rival)
    }
}

async fn run(
    founding: &mut Founding,
    lobby: &Lobby,
    folder: &Path,
    config: &ClusterConfig,
    me: HostId,
) -> Result<Option<Identity>, AuthorityError> {
    loop {
        let (survey, problems) = lobby.survey(&config.seeds).await;
        let problems: Vec<String> = problems.into_iter().take(PROBLEMS_SHOWN).collect();
        let mut out = Vec::new();
        founding.handle(&survey, &mut out);
        for output in out {
            match output {
                Output::SaveVote(vote) => files::keep(folder, VOTE_FILE, &vote)?,
                Output::Publish(report) => lobby.publish(report),
                Output::Found => return Ok(None),
                Output::Join(address) => {
                    let why = match join(lobby, address, Applicant::new(me)?, me).await {
                        Ok(identity) => return Ok(Some(identity)),
                        Err(why) => format!("{address}: {why}"),
                    };
                    config.startup.waiting("a member did not admit this host", &why);
                    tokio::time::sleep(PAUSE).await;
                }
                Output::Wait(obstacle) => {
                    config.startup.waiting(&obstacle.to_string(), &problems.join("; "));
                    let is_electing = obstacle == Obstacle::Election;
                    tokio::time::sleep(if is_electing { ELECTION_PAUSE } else { PAUSE }).await;
                }
            }
        }
    }
}

async fn join(lobby: &Lobby, member: SocketAddr, applicant: Applicant, host: HostId) -> Result<Identity, String> {
    let public_key = applicant.public_key().to_vec();
    let request = Request::Join { host, public_key };
    match lobby.client.call(member, &request, PATIENCE).await? {
        Response::Admitted { cluster, welcome } => {
            let admitted = applicant.admitted(cluster, Origin::Joined, welcome.root, welcome.certificate);
            let mut identity = admitted.map_err(|_| "the certificate it issued does not match the request")?;
            identity.hosts = welcome.hosts;
            tracing::info!(%cluster, %member, "joined the cluster with the cluster secret");
            Ok(identity)
        }
        Response::Refused(why) => Err(why),
        Response::Status { .. } => Err("unexpected response".to_owned()),
    }
}

fn read_vote(folder: &Path) -> Result<Option<Candidacy>, AuthorityError> {
    match files::read::<Option<Candidacy>>(folder, VOTE_FILE) {
        Ok(vote) => Ok(vote.flatten()),
        Err(AuthorityError::Damaged) => {
            let why = "the file is damaged; this host has no data yet, so start it on an empty data directory";
            Err(AuthorityError::File(folder.join(VOTE_FILE), io::Error::other(why)))
        }
        Err(error) => Err(error),
    }
}
