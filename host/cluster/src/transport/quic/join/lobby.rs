//! The cluster socket of a host that has no cluster yet: answers other waiting hosts and surveys them.
//!
//! Besides the seeds, a survey asks every address that has connected to this host or that a peer has reported. So one
//! seed address is enough for all hosts to meet, and a wiped host that is its own seed finds the members that look for it.
//!
//! **Not here:** what follows from a survey (`granary_protocol::founding`).

use std::collections::BTreeSet;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_protocol::founding::{Answer, HOSTS_LIMIT, Report, Survey};
use quinn::{AsyncUdpSocket, ClientConfig, Endpoint, EndpointConfig, Incoming, Runtime, ServerConfig, TokioRuntime};
use tokio::task::JoinSet;

use super::super::strangers::{Admission, Strangers};
use super::exchange::{self, Client, Request, Response, Role};
use super::{MOST, PATIENCE};
use crate::addresses::{canonical, is_same_family, resolve};
use crate::secret::Secret;

/// How long a survey waits for an address.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a closing lobby checks whether its socket is still in use.
const CLOSE_POLL: Duration = Duration::from_millis(5);

/// A waiting host's endpoint.
pub(super) struct Lobby {
    pub(super) client: Client,
    socket: Arc<dyn AsyncUdpSocket>,
    listen: SocketAddr,
    advertised: Option<SocketAddr>,
    shared: Arc<Shared>,
    /// The task that accepts connections, which is aborted when this is dropped.
    server: JoinSet<()>,
}

struct Shared {
    secret: Arc<Secret>,
    state: Mutex<State>,
}

struct State {
    report: Report,
    /// Addresses that answered the last survey.
    peers: Vec<SocketAddr>,
    /// Addresses for the next survey. One that does not answer is forgotten.
    hints: BTreeSet<SocketAddr>,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    fn hint(&self, addresses: impl IntoIterator<Item = SocketAddr>) {
        let hints = &mut self.state().hints;
        for address in addresses {
            if hints.len() < HOSTS_LIMIT {
                hints.insert(canonical(address));
            }
        }
    }
}

impl Lobby {
    /// Binds the socket and answers with `report`.
    pub(super) fn open(
        (listen, advertised): (SocketAddr, Option<SocketAddr>),
        (server, client): (ServerConfig, ClientConfig),
        secret: &Secret,
        report: Report,
    ) -> io::Result<Lobby> {
        let socket = TokioRuntime.wrap_udp_socket(UdpSocket::bind(listen)?)?;
        let (config, runtime) = (EndpointConfig::default(), Arc::new(TokioRuntime));
        let mut endpoint = Endpoint::new_with_abstract_socket(config, Some(server), socket.clone(), runtime)?;
        endpoint.set_default_client_config(client);
        let secret = Arc::new(secret.clone());
        let shared = Arc::new(Shared {
            secret: secret.clone(),
            state: Mutex::new(State {
                report,
                peers: Vec::new(),
                hints: BTreeSet::new(),
            }),
        });
        let mut server = JoinSet::new();
        server.spawn(accept(endpoint.clone(), shared.clone()));
        Ok(Lobby {
            client: Client { endpoint, secret },
            socket,
            listen,
            advertised,
            shared,
            server,
        })
    }

    /// Answers with this report from now on.
    pub(super) fn publish(&self, report: Report) {
        self.shared.state().report = report;
    }

    /// Returns the addresses that answered the last survey.
    pub(super) fn peers(&self) -> Vec<SocketAddr> {
        self.shared.state().peers.clone()
    }

    /// Asks all seeds and hinted addresses at once. Also returns what went wrong, for the log.
    pub(super) async fn survey(&self, seeds: &[String]) -> (Survey, BTreeSet<String>) {
        let (required, mut problems) = self.resolve(seeds).await;
        let mut survey = Survey {
            answers: Vec::new(),
            is_complete: problems.is_empty(),
        };
        let hints = std::mem::take(&mut self.shared.state().hints);
        let mut calls = JoinSet::new();
        for &address in required.union(&hints) {
            let (client, advertised) = (self.client.clone(), self.advertised);
            let request = Request::Status { advertised };
            calls.spawn(async move { (address, client.call(address, &request, SURVEY_TIMEOUT).await) });
        }
        let mut reported = Vec::new();
        for (address, response) in calls.join_all().await {
            if let Ok(Response::Status { answer, peers }) = response {
                survey.answers.push((address, answer));
                reported.extend(peers);
            } else {
                let why = response.err().unwrap_or_else(|| "unexpected response".to_owned());
                problems.insert(format!("{address}: {why}"));
                survey.is_complete &= !required.contains(&address);
            }
        }
        let peers: Vec<SocketAddr> = survey.answers.iter().map(|(address, _)| *address).collect();
        self.shared.hint(peers.iter().copied().chain(reported));
        self.shared.state().peers = peers;
        (survey, problems)
    }

    /// Returns the seeds' addresses, and a message for each seed whose addresses are not all among them.
    async fn resolve(&self, seeds: &[String]) -> (BTreeSet<SocketAddr>, BTreeSet<String>) {
        let (mut all, mut problems) = (BTreeSet::new(), BTreeSet::new());
        for seed in seeds {
            let problem = match resolve(seed).await {
                Ok(mut addresses) => {
                    addresses.retain(|address| is_same_family(self.listen, *address));
                    let is_usable = !addresses.is_empty();
                    all.extend(addresses);
                    (!is_usable).then(|| "no address in the IP family of --cluster-listen".to_owned())
                }
                Err(error) => Some(error.to_string()),
            };
            problems.extend(problem.map(|why| format!("{seed}: {why}")));
        }
        if all.len() > HOSTS_LIMIT {
            problems.insert(format!("the seeds have more than {HOSTS_LIMIT} addresses"));
        }
        (all.into_iter().take(HOSTS_LIMIT).collect(), problems)
    }

    /// Closes the socket, so that the host can bind the same address as a member.
    pub(super) async fn close(mut self) {
        self.server.shutdown().await;
        self.client.endpoint.close(0u32.into(), b"");
        drop(self.client);
        // quinn's tasks hold the socket until their connections have drained, and offer no way to await that.
        let released = async {
            while Arc::strong_count(&self.socket) > 1 {
                tokio::time::sleep(CLOSE_POLL).await;
            }
        };
        // If they still hold it, the next bind reports the address as taken.
        let _ = tokio::time::timeout(PATIENCE, released).await;
    }
}

async fn accept(endpoint: Endpoint, shared: Arc<Shared>) {
    let (strangers, mut connections) = (Strangers::default(), JoinSet::new());
    while let Some(incoming) = endpoint.accept().await {
        while connections.try_join_next().is_some() {}
        // The source address becomes a hint, so a forged one would direct this host's surveys at a third party.
        if !incoming.remote_address_validated() {
            drop(incoming.retry());
            continue;
        }
        let remote = canonical(incoming.remote_address());
        let Admission::Greet(stranger) = strangers.admit(remote.ip(), true) else {
            incoming.refuse();
            continue;
        };
        // Noted before the handshake, which fails for a member that dials this address in search of a peer.
        shared.hint([remote]);
        let shared = shared.clone();
        connections.spawn(async move {
            let _ = tokio::time::timeout(PATIENCE, answer(incoming, &shared)).await;
            drop(stranger);
        });
    }
}

async fn answer(incoming: Incoming, shared: &Shared) -> Option<()> {
    let connection = incoming.await.ok()?;
    let (mut send, mut receive) = connection.accept_bi().await.ok()?;
    let request = receive.read_to_end(MOST).await.ok()?;
    let response = match exchange::open(&connection, &shared.secret, Role::Client, &request) {
        Ok(Request::Status { advertised }) => {
            shared.hint(advertised);
            let state = shared.state();
            Response::Status {
                answer: Answer::Waiting(state.report),
                peers: state.peers.clone(),
            }
        }
        Ok(Request::Join { .. }) => Response::Refused("the host is not a member of a cluster".to_owned()),
        Err(rejection) => {
            rejection.close(&connection).await;
            return None;
        }
    };
    let response = exchange::seal(&connection, &shared.secret, Role::Server, &response);
    send.write_chunk(response).await.ok()?;
    send.finish().ok()?;
    // The client closes the connection once it has read the response.
    connection.closed().await;
    Some(())
}
