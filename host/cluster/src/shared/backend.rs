//! Drives the machine for a shared store: sends its requests, and repeats each until the store has answered it.

use std::sync::Arc;
use std::time::Duration;

use granary_core::backoff::Backoff;
use granary_core::id::{GrainId, HostId};
use granary_core::message::Token;
use granary_core::time::Time;
use granary_protocol::cluster::{Input, Output};
use granary_protocol::replication::messages::{CommitHash, Payload};
use granary_protocol::routing::{ForwardState, Routing};
use granary_protocol::shared::{Acquired, Request, Response, SharedCluster};
use granary_storage::Storage;
use tokio::sync::mpsc::UnboundedSender;

use super::link::Link;
use crate::backend::Backend;
use crate::commands::{ClusterCommand, Counts, StoreEvent, TaskStatus};

/// The pause before a request is repeated. It doubles up to the limit.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));

/// Commits are durable when the shared store has them.
pub(crate) struct Shared {
    pub(crate) machine: SharedCluster,
    pub(crate) link: Arc<Link>,
    /// Has this host's identity and due index.
    pub(crate) local: Arc<dyn Storage>,
    pub(crate) commands: UnboundedSender<ClusterCommand>,
    /// The cluster task's runtime, so that guests cannot delay a response.
    pub(crate) runtime: tokio::runtime::Handle,
    /// Empty between rounds; kept to save allocations.
    pub(crate) proposals: Vec<Input>,
    /// When to take the proposals that have gathered without waking the task.
    pub(crate) gathers_until: Option<Time>,
}

impl Shared {
    fn send(&self, request: Arc<Request>) {
        let (link, commands) = (self.link.clone(), self.commands.clone());
        let (host, incarnation) = (self.local.host(), self.local.incarnation());
        let execute =
            move |link: &Link, request: &Arc<Request>| link.store().execute(host, incarnation, request.clone());
        // The first try starts now, not when the cluster task next yields.
        let mut attempt = execute(&link, &request);
        self.runtime.spawn(async move {
            let mut backoff = BACKOFF;
            while !commands.is_closed() {
                match attempt.await {
                    Ok(response) => {
                        let _ = commands.send(ClusterCommand::Store(StoreEvent::Answered(request, response)));
                        return;
                    }
                    Err(error) => link.failed(&error),
                }
                tokio::time::sleep(backoff.advance()).await;
                attempt = execute(&link, &request);
            }
        });
    }

    /// Nobody else wakes a grain while a live host owns it.
    fn note_agendas(&self, request: &Request, response: &Response) {
        let (Request::Acquire(asked), Response::Acquired(outcomes)) = (request, response) else {
            return;
        };
        for (asked, outcome) in asked.iter().zip(outcomes) {
            if let Acquired::Owned(_, Some(agenda)) = outcome {
                self.local.due().hint(&asked.name, *agenda);
            }
        }
    }
}

impl Backend for Shared {
    fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Output>) {
        match &input {
            Input::Propose { proposal, .. } => {
                if let Payload::Delta(commit) = &proposal.payload {
                    self.local.due().proposed(commit.as_bytes(), proposal.deletes);
                }
            }
            // The host has probably joined or left.
            Input::Seen(_) => self.link.hurry.notify_one(),
            _ => {}
        }
        self.machine.handle(now, input, out);
    }

    fn hear(&mut self, now: Time, event: StoreEvent, out: &mut Vec<Output>) {
        match event {
            StoreEvent::Answered(request, response) => {
                self.note_agendas(&request, &response);
                self.machine.answered(now, &request, response, out);
            }
            StoreEvent::Configured(config) => self.machine.configure(now, config, out),
            StoreEvent::Proposed => {}
            StoreEvent::Displaced => self.machine.doubt(),
        }
    }

    fn reload(&mut self, token: Token, grain: GrainId, last: CommitHash, out: &mut Vec<Output>) {
        self.machine.flush(token, grain, last, out);
    }

    fn begin_round(&mut self, now: Time, out: &mut Vec<Output>) {
        let mut proposals = std::mem::take(&mut self.proposals);
        self.link.proposals.take(&mut proposals);
        proposals.drain(..).for_each(|proposal| self.handle(now, proposal, out));
        self.proposals = proposals;
    }

    fn end_round(&mut self, now: Time, _: &Counts) -> bool {
        while let Some(request) = self.machine.next_request(now) {
            self.send(request);
        }
        (self.link).set_load(self.machine.pending_bytes(), self.machine.is_stalled(now));
        self.gathers_until = self.machine.gathers_until(now);
        if self.link.proposals.end_round(self.gathers_until.is_some()) {
            // A command, because the task's timer would take up to a millisecond.
            let _ = self.commands.send(ClusterCommand::Store(StoreEvent::Proposed));
        }
        false
    }

    fn deadline(&self) -> Option<Time> {
        self.machine.deadline().into_iter().chain(self.gathers_until).min()
    }

    fn forward_cached(&mut self, now: Time, grain: GrainId) -> Option<(HostId, ForwardState)> {
        self.machine.forward_cached(now, grain)
    }

    fn routing(&self) -> &Routing {
        self.machine.routing()
    }

    fn status(&self) -> TaskStatus {
        let activations = self.machine.activations();
        TaskStatus {
            activations,
            isolated: if self.link.is_available() { 0 } else { activations },
            ..TaskStatus::default()
        }
    }
}
