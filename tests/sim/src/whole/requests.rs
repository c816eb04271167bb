//! Clients, their requests, and the requests' ways through the cluster.

use std::collections::BTreeMap;

use granary_core::id::{Ballot, GrainId, HostId};
use granary_core::message::Token;
use granary_protocol::cluster::{Edited, Input};
use granary_protocol::routing::{self, ForwardState, HOPS_MOST};

use super::grains::{Kind, policy};
use super::history::Moment;
use super::{Event, MILLI, Whole};

/// Clients.
pub(super) const CLIENTS: usize = 8;
/// A host notices after this that a request couldn't be sent.
const UNREACHABLE: u64 = 500 * MILLI;
/// A client asks again after this.
const PATIENCE: u64 = 1_500 * MILLI;

/// A client's operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Op {
    Add,
    Delete,
    Get,
}

/// A request.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientRequest {
    pub(super) grain: GrainId,
    pub(super) op: Op,
    /// The host that was asked.
    origin: usize,
    /// The newest commit that was acknowledged before the request.
    pub(super) floor: Moment,
    /// The newest ballot that had answered before the request, for a volatile grain.
    pub(super) answered: Option<Ballot>,
    forward_state: ForwardState,
}

/// Where a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reached {
    pub(super) host: HostId,
    pub(super) hops: u8,
    pub(super) was_active: bool,
}

/// Requests of clients.
#[derive(Debug, Default)]
pub(super) struct ClientRequests {
    next: u64,
    /// The request that each client waits for.
    of_clients: BTreeMap<usize, u64>,
    all: BTreeMap<u64, ClientRequest>,
    reached: BTreeMap<u64, Reached>,
    /// Edits of tables by host and token: the request, and the table's length before.
    edits: BTreeMap<(usize, Token), (u64, usize)>,
    pub(super) acknowledged: u64,
}

impl ClientRequests {
    /// Ends all clients.
    pub(super) fn end(&mut self) {
        self.of_clients.clear();
    }

    pub(super) fn of(&self, request: u64) -> ClientRequest {
        self.all[&request]
    }
}

impl Whole {
    /// Sends a client's next request, unless the client has got on since this was planned.
    pub(super) fn client(&mut self, client: usize, waits: Option<u64>) {
        if self.requests.of_clients.get(&client).copied() != waits {
            return;
        }
        self.requests.of_clients.remove(&client);
        let up: Vec<usize> = (0..self.hosts.len()).filter(|at| self.hosts[*at].is_up()).collect();
        if let Some(at) = self.dice.pick(&up) {
            let request = self.next_request(at);
            self.requests.of_clients.insert(client, request);
        }
        let waits = self.requests.of_clients.get(&client).copied();
        self.push(PATIENCE, Event::Client(client, waits));
    }

    fn next_request(&mut self, at: usize) -> u64 {
        let (grains, tables) = (self.grains.called(), self.grains.tables());
        if self.dice.percent(6) {
            let table = self.dice.pick(&tables).expect("there are tables");
            return self.edit(at, table);
        }
        let grain = self.dice.pick(&grains).expect("there are grains");
        let op = match self.dice.below(20) {
            0..=11 => Op::Add,
            12..=14 => Op::Delete,
            _ => Op::Get,
        };
        self.ask(at, grain, op)
    }

    pub(super) fn request(&mut self, at: usize, grain: GrainId, op: Op) -> u64 {
        self.requests.next += 1;
        let request = ClientRequest {
            grain,
            op,
            origin: at,
            floor: self.history.floor(grain),
            answered: self.history.answered(grain),
            forward_state: ForwardState::default(),
        };
        self.requests.all.insert(self.requests.next, request);
        self.requests.next
    }

    /// Sends a new request for a grain to a host.
    pub(super) fn ask(&mut self, at: usize, grain: GrainId, op: Op) -> u64 {
        let request = self.request(at, grain, op);
        self.route(at, request, None, ForwardState::default());
        request
    }

    /// Where a request was served.
    pub(super) fn reached(&self, request: u64) -> Option<Reached> {
        self.requests.reached.get(&request).copied()
    }

    pub(super) fn route(&mut self, at: usize, number: u64, from: Option<HostId>, forward_state: ForwardState) {
        if forward_state.hops > HOPS_MOST {
            self.hold(|_| {
                Err(format!(
                    "a request is passed on at most {HOPS_MOST} times: {forward_state:?}"
                ))
            });
        }
        let Some(request) = self.requests.all.get_mut(&number) else {
            return;
        };
        request.forward_state = forward_state;
        let grain = request.grain;
        let request = routing::RouteRequest {
            token: Token(number),
            grain,
            policy: policy(grain),
            from,
            forward_state,
        };
        self.step(at, Input::Route(routing::Input::Request(request)));
    }

    pub(super) fn routed(&mut self, at: usize, route: routing::Output) {
        match route {
            routing::Output::Serve { token, .. } => self.served(at, token.0),
            routing::Output::Forward {
                token,
                to,
                forward_state,
            } => {
                self.coverage.count("way", "forward");
                let there = self.index(to);
                let request = token.0;
                let (to, from, forward_state, delay) = if self.hosts[there].is_up() && self.passes(at, there) {
                    let delay = self.dice.between(200_000, MILLI);
                    (there, Some(self.hosts[at].id), forward_state, delay)
                } else {
                    // The host finds that it can't send, and looks for another way.
                    let forward_state = ForwardState {
                        tried: Some(to),
                        ..ForwardState::default()
                    };
                    (at, None, forward_state, UNREACHABLE)
                };
                let event = Event::ClientRequest {
                    to,
                    from,
                    request,
                    forward_state,
                };
                self.push(delay, event);
            }
            routing::Output::Refuse { .. } => self.coverage.count("way", "refuse"),
            routing::Output::Directory(_) => {}
        }
    }

    fn served(&mut self, at: usize, request: u64) {
        self.coverage.count("way", "serve");
        let ClientRequest {
            grain, forward_state, ..
        } = self.requests.of(request);
        let host = &self.hosts[at];
        let reached = Reached {
            host: host.id,
            hops: forward_state.hops,
            was_active: host.lives.get(&grain).is_some_and(|life| life.is_active()),
        };
        self.requests.reached.insert(request, reached);
        self.serve(at, grain, request);
    }

    /// Checks an answer by an activation with `ballot`, from the state at `moment`.
    pub(super) fn answered(&mut self, request: u64, moment: Moment, ballot: Ballot) {
        let ClientRequest {
            grain,
            op,
            floor,
            answered,
            origin,
            forward_state,
        } = self.requests.of(request);
        if self.grains.kind(grain) == Kind::Volatile {
            self.coverage.count("answer", "volatile");
            self.hold(|world| world.history.answer(grain, ballot, answered));
        } else {
            let is_there = self.history.value(moment).is_some();
            let name = match op {
                Op::Add => "add",
                Op::Get if is_there => "get",
                Op::Get => "get nothing",
                Op::Delete => "delete",
            };
            self.coverage.count("answer", name);
            self.hold(|world| world.history.knows(grain, moment, floor));
            self.hold(|world| world.history.acknowledge(grain, moment));
        }
        if forward_state.hops > 1 {
            // The reply names the activation, so that the next request goes there.
            self.step(origin, Input::Route(routing::Input::Learned { grain, ballot }));
        }
        self.done(request);
    }

    fn done(&mut self, request: u64) {
        self.requests.acknowledged += 1;
        self.requests.all.remove(&request);
        let waits = self.requests.of_clients.iter().find(|(_, waits)| **waits == request);
        if let Some(client) = waits.map(|(client, _)| *client) {
            self.requests.of_clients.remove(&client);
            let pause = self.dice.between(MILLI, 40 * MILLI);
            self.push(pause, Event::Client(client, None));
        }
    }

    pub(super) fn edit(&mut self, at: usize, table: GrainId) -> u64 {
        let request = self.request(at, table, Op::Add);
        let token = self.hosts[at].token();
        let floor = self.history.table(table).len();
        self.requests.edits.insert((at, token), (request, floor));
        self.step(at, Input::Edit { token, table });
        request
    }

    /// Takes a table's content, and adds to it.
    pub(super) fn rewrite(&mut self, at: usize, token: Token, table: GrainId, bytes: Option<Vec<u8>>) {
        let (request, floor) = self.requests.edits[&(at, token)];
        let mut bytes = bytes.unwrap_or_default();
        self.hold(|world| world.history.agreed(table, &bytes, floor));
        let next = (!self.dice.percent(10)).then(|| {
            bytes.extend((request as u32).to_le_bytes());
            bytes
        });
        self.step(at, Input::Rewritten { table, next });
    }

    pub(super) fn edited(&mut self, at: usize, token: Token, edited: Edited) {
        let Some((request, floor)) = self.requests.edits.remove(&(at, token)) else {
            return;
        };
        let table = self.requests.of(request).grain;
        match edited {
            Edited::Done(_, bytes) => {
                self.coverage.count("answer", "edit");
                let bytes = bytes.unwrap_or_default();
                self.hold(|world| world.history.agreed(table, &bytes, floor));
                self.done(request);
            }
            Edited::Again => self.coverage.count("answer", "edit again"),
        }
    }
}
