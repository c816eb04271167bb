//! The task that runs the cluster's machine for this host.
//!
//! The task takes commands in rounds, gives them to the machine (`granary_protocol::cluster`) and does what that says. It
//! runs on the network's thread or on one of its own, so guests that compute don't keep the host from renewing its
//! ballots. Nothing here may wait. Commits go to the log's thread, records to the journal's,
//! reads to the [reader](super::persistence::reader).
//!
//! **Not here:** rules (the machine), how frames travel (`transport`).

mod codec;
pub(crate) mod frames;
mod listeners;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::future::poll_fn;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use foldhash::fast::RandomState;
use granary_base::clock::Clock;
use granary_base::threads;
use granary_core::id::{GrainId, GrainName, HostId};
use granary_core::message::Token;
use granary_core::time::Time;
use granary_protocol::cluster::{self as machine, ActivationEvent, Edited, Input, Output, PeerMessage};
use granary_protocol::configuration::config::Config;
use granary_protocol::placement::LoadReport;
use granary_protocol::routing;
use granary_storage::Storage;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(super) use self::codec::Codec;
use self::codec::Job;
use self::frames::LARGE_BYTES;
pub(super) use self::frames::receive;
use self::listeners::Listeners;
use super::backend::Backend;
use super::commands::Counts;
use super::commands::{ActivationListener, ClusterCommand, Edit, Hold, OpenError, Route, TaskStatus};
use super::persistence::reader::Reader;
use super::transport::Transport;
use super::transport::quic::Held;
use super::wakeups::{Delay, Wakeups};

/// How many commands are taken before their messages are sent, so that messages share frames.
const BATCH: usize = 256;
/// A round takes no further command after this long, so that the network thread gets to probes and other frames.
const ROUND_NANOS: u64 = 10_000_000;
/// A round that takes longer than this is counted: ballots that aren't renewed in time end activations.
const BUSY_NANOS: u64 = 100_000_000;
/// A round that takes longer than this is worth a line in the log.
const STUCK_NANOS: u64 = 1_000_000_000;
/// The runtime's timers are no finer than this.
const ALARM_STEP: Duration = Duration::from_millis(1);
/// Longest wait for a command: the runtime's clock stands still while the machine sleeps, and the host's doesn't.
const REST: Duration = Duration::from_millis(500);

/// An edit of a table, until it's made.
struct Editor {
    edit: Option<Edit>,
    reply: oneshot::Sender<Edited>,
}

/// Drives the cluster's machine: takes commands and frames, does what the machine says.
pub(super) struct ClusterTask {
    backend: Box<dyn Backend>,
    storage: Arc<dyn Storage>,
    reader: Reader,
    codec: Codec,
    transport: Arc<dyn Transport>,
    clock: Clock,
    /// The newest configuration, for other threads.
    config: Arc<Mutex<Option<Arc<Config>>>>,
    /// Counters of the task's backlog, for other threads.
    counts: Arc<Counts>,
    activations: Listeners,
    readers: HashMap<Token, oneshot::Sender<bool>, RandomState>,
    editors: HashMap<Token, Editor>,
    routes: HashMap<Token, oneshot::Sender<Route>>,
    /// The last token that was drawn here. The handle draws the tokens of routes.
    tokens: u64,
    mail: BTreeMap<HostId, Vec<PeerMessage>>,
    /// Empty between steps; kept to save allocations.
    outputs: Vec<Output>,
    /// Takes effect at the end of the round.
    hold: Option<Hold>,
}

impl ClusterTask {
    pub(super) fn new(
        backend: Box<dyn Backend>,
        (storage, reader, codec): (Arc<dyn Storage>, Reader, Codec),
        transport: Arc<dyn Transport>,
        clock: Clock,
        config: Arc<Mutex<Option<Arc<Config>>>>,
        counts: Arc<Counts>,
    ) -> ClusterTask {
        ClusterTask {
            backend,
            storage,
            reader,
            codec,
            transport,
            clock,
            config,
            counts,
            activations: Listeners::default(),
            readers: HashMap::default(),
            editors: HashMap::new(),
            routes: HashMap::new(),
            tokens: 0,
            mail: BTreeMap::new(),
            outputs: Vec::new(),
            hold: None,
        }
    }

    /// Takes commands until it is told to stop. Tasks that listeners start run on the workers.
    pub(super) async fn run(
        this: Arc<Mutex<Self>>,
        mut inbox: UnboundedReceiver<ClusterCommand>,
        wakeups: Arc<Wakeups>,
    ) {
        let mut waker = wakeups.waker(Delay::WhileBusy);
        let (mut received, mut commands) = (Vec::with_capacity(BATCH), VecDeque::with_capacity(BATCH));
        let mut alarm = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            commands.extend(received.drain(..));
            let (rest, hold) = {
                let _inside = wakeups.workers().enter();
                let mut this = this.lock().expect("a panic here ends the host");
                this.counts.round_edges.fetch_add(1, Ordering::Relaxed);
                let rest = this.round(&mut commands);
                this.counts.round_edges.fetch_add(1, Ordering::Relaxed);
                (rest, this.hold.take())
            };
            let Some(rest) = rest else { return };
            if let Some(hold) = hold {
                hold.wait().await;
                continue;
            }
            // An alarm that is too early costs a round, and setting it anew would cost each round.
            let due = Instant::now() + rest;
            if alarm.is_elapsed() || due + ALARM_STEP < alarm.deadline() {
                alarm.as_mut().reset(due);
            }
            if !inbox.is_empty() || !commands.is_empty() {
                // The network sends what this round has said, and hears probes.
                tokio::task::yield_now().await;
            }
            if !commands.is_empty() {
                continue;
            }
            let receive = poll_fn(|cx| inbox.poll_recv_many(&mut waker.context(cx), &mut received, BATCH));
            tokio::select! {
                biased;
                count = receive => if count == 0 { return },
                () = &mut alarm => {}
            }
        }
    }

    /// Returns where a new request goes, if routing's cache alone decides that.
    pub(super) fn forward_cached(&mut self, grain: GrainId) -> Option<Route> {
        let (to, forward_state) = self.backend.forward_cached(self.clock.time(), grain)?;
        Some(Route::There(to, forward_state))
    }

    /// Takes some commands and does what is due. Returns how long nothing more is; `None` when told to stop.
    fn round(&mut self, commands: &mut VecDeque<ClusterCommand>) -> Option<Duration> {
        let began = self.clock.time();
        self.drive(began, |backend, out| backend.begin_round(began, out));
        let is_stop = |command: &ClusterCommand| matches!(command, ClusterCommand::Stop);
        let storage = self.storage.clone();
        storage.batch(&mut || {
            while let Some(command) = commands.pop_front_if(|command| !is_stop(command)) {
                let now = self.clock.time();
                self.take(now, command);
                if now.nanos_since(began) > ROUND_NANOS {
                    break;
                }
            }
        });
        if commands.front().is_some_and(is_stop) {
            self.flush();
            return None;
        }
        let now = self.clock.time();
        if self.backend.deadline().is_some_and(|at| at <= now) {
            self.step(now, Input::Wake);
        }
        self.flush();
        let has_work = self.backend.end_round(now, &self.counts);
        let now = self.clock.time();
        self.note_round(now.nanos_since(began));
        Some(match self.backend.deadline() {
            _ if has_work => Duration::ZERO,
            Some(at) => Duration::from_nanos(at.nanos_since(now)).min(REST),
            None => REST,
        })
    }

    fn note_round(&self, took_nanos: u64) {
        if took_nanos > BUSY_NANOS {
            self.counts.busy.fetch_add(1, Ordering::Relaxed);
        }
        if took_nanos > STUCK_NANOS {
            let took_ms = took_nanos / 1_000_000;
            tracing::warn!(
                took_ms,
                "the cluster task stalled; other hosts may have declared this host dead"
            );
        }
    }

    /// Gives the machine an input, does what the machine says, and answers what it asks.
    pub(super) fn step(&mut self, now: Time, input: Input) {
        self.drive(now, |backend, out| backend.handle(now, input, out));
    }

    fn drive(&mut self, now: Time, first: impl FnOnce(&mut dyn Backend, &mut Vec<Output>)) {
        let (mut out, mut inputs) = (std::mem::take(&mut self.outputs), VecDeque::new());
        first(&mut *self.backend, &mut out);
        loop {
            inputs.extend(out.drain(..).filter_map(|output| self.apply_output(output)));
            let Some(input) = inputs.pop_front() else { break };
            self.backend.handle(now, input, &mut out);
        }
        out.shrink_to(BATCH);
        self.outputs = out;
    }

    fn take(&mut self, now: Time, command: ClusterCommand) {
        match command {
            ClusterCommand::Frame { from, frame, held } => self.take_frame(now, from, frame, held),
            ClusterCommand::Decoded { inputs, _held } => {
                self.counts.frames.fetch_sub(1, Ordering::Relaxed);
                inputs.into_iter().for_each(|input| self.step(now, input));
            }
            ClusterCommand::Durable => {
                let upto = self.storage.durable();
                self.step(now, Input::LogDurable(upto));
            }
            ClusterCommand::Tell(input) => self.step(now, input),
            ClusterCommand::Loaded { grain, state, taken } => {
                drop(taken);
                self.step(now, Input::Loaded { grain, state });
            }
            ClusterCommand::Stop => {}
            ClusterCommand::Store(event) => self.drive(now, |backend, out| backend.hear(now, event, out)),
            ClusterCommand::Freeze(hold) => self.hold = Some(hold),
            ClusterCommand::Accepted { grains, reply } => {
                let accepted = |grain| self.backend.accepted(grain);
                let _ = reply.send(grains.into_iter().map(accepted).collect());
            }
            ClusterCommand::IsSealed { grain, by, reply } => _ = reply.send(self.backend.is_sealed(grain, by)),
            asked => self.take_ask(now, asked),
        }
    }

    fn take_frame(&mut self, now: Time, from: HostId, frame: Bytes, held: Held) {
        if frame.len() <= LARGE_BYTES {
            self.take(now, frames::decode(from, &frame, held));
        } else if !self.offload(Job::Receive { from, frame, held }) {
            self.counts.frames.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Returns false if the job was dropped.
    fn offload(&self, job: Job) -> bool {
        let is_queued = self.codec.submit(job);
        self.counts.dropped.fetch_add(u64::from(!is_queued), Ordering::Relaxed);
        is_queued
    }

    /// Takes the commands of this host's own activations, router and tools.
    fn take_ask(&mut self, now: Time, command: ClusterCommand) {
        match command {
            ClusterCommand::Open {
                name,
                may_speculate,
                listener,
                reply,
            } => self.open(now, name, may_speculate, listener, reply),
            ClusterCommand::Reload { grain, last, reply } => {
                let token = self.token();
                self.readers.insert(token, reply);
                self.drive(now, |backend, out| backend.reload(token, grain, last, out));
            }
            ClusterCommand::Read { grain, by, sees, reply } => {
                let token = self.token();
                self.readers.insert(token, reply);
                let read = Input::Read { token, grain, by, sees };
                self.step(now, read);
            }
            ClusterCommand::Route { request, reply } => {
                self.routes.insert(request.token, reply);
                self.step(now, Input::Route(routing::Input::Request(request)));
            }
            ClusterCommand::Withdraw { grain, token } => {
                if self.routes.remove(&token).is_some() {
                    self.step(now, Input::Route(routing::Input::Withdraw { grain, token }));
                }
            }
            ClusterCommand::Edit { table, edit, reply } => {
                let token = self.token();
                let edit = Some(edit);
                self.editors.insert(token, Editor { edit, reply });
                self.step(now, Input::Edit { token, table });
            }
            ClusterCommand::Look(reply) => {
                let _ = reply.send(self.view());
            }
            ClusterCommand::Loads(reply) => {
                let _ = reply.send(self.load_reports());
            }
            ClusterCommand::Ping(reply) => {
                let _ = reply.send(());
            }
            ClusterCommand::Frame { .. }
            | ClusterCommand::Decoded { .. }
            | ClusterCommand::Durable
            | ClusterCommand::Tell(_)
            | ClusterCommand::Loaded { .. }
            | ClusterCommand::Accepted { .. }
            | ClusterCommand::IsSealed { .. }
            | ClusterCommand::Freeze(_)
            | ClusterCommand::Store(_)
            | ClusterCommand::Stop => {}
        }
    }

    fn token(&mut self) -> Token {
        self.tokens += 1;
        Token(self.tokens)
    }

    fn open(
        &mut self,
        now: Time,
        name: GrainName,
        may_speculate: bool,
        listener: Arc<dyn ActivationListener>,
        reply: oneshot::Sender<Result<machine::Opened, OpenError>>,
    ) {
        let token = self.token();
        self.activations.insert(token, name.id(), listener, reply);
        self.count_activations();
        self.step(
            now,
            Input::Open {
                token,
                name,
                may_speculate,
            },
        );
    }

    fn no_longer_listens(&mut self, token: Token) {
        self.activations.remove(token);
        self.count_activations();
    }

    /// Updates the counter at once: an activation counts before its asker knows of it.
    fn count_activations(&self) {
        self.counts.activations.store(self.activations.len(), Ordering::Release);
    }

    /// Does what the machine says. Returns what the machine has to hear of that.
    fn apply_output(&mut self, output: Output) -> Option<Input> {
        match output {
            Output::Send { to, message } => self.mail.entry(to).or_default().push(message),
            Output::Load { name } => self.reader.read(name),
            Output::Repair { name, state } => self.storage.repair(&name, state),
            Output::Opened { token, opened } => return self.opened(token, opened),
            Output::Event { token, event } => self.tell(token, event),
            Output::Confirmed { token, is_confirmed } => {
                if let Some(reply) = self.readers.remove(&token) {
                    let _ = reply.send(is_confirmed);
                }
            }
            Output::Edit { token, table, bytes } => {
                let edit = self.editors.get_mut(&token)?.edit.take()?;
                let next = edit(bytes.as_deref());
                return Some(Input::Rewritten { table, next });
            }
            Output::Edited { token, edited } => {
                if let Some(editor) = self.editors.remove(&token) {
                    let _ = editor.reply.send(edited);
                }
            }
            Output::Route(output) => self.route(output),
            Output::Absent(n) => self.counts.last_absence.store(n.0, Ordering::SeqCst),
            Output::NeedTableVersion => self.counts.needs_revisions.notify_one(),
            Output::LateRow(grain) => {
                tracing::info!(%grain, "stopped a commit whose row may be older than a unique index");
            }
            Output::Configured(config) => self.configure(config),
            Output::Lagging(slots) => *self.counts.lagging.lock().expect("no panic under this lock") = slots,
            Output::Served(n, slots) => *self.counts.served.lock().expect("no panic under this lock") = (n, slots),
            Output::Unsound { from } => {
                tracing::error!(%from, "rejected a commit from a peer: it does not match its metadata");
            }
            Output::Forked { n, host, is_odd } => {
                tracing::error!(n = n.0, %host, "ignoring a host with a conflicting configuration of the same number; its data directory may have \
                     been copied");
                let mut conflicting = self.counts.conflicting.lock().expect("no panic under this lock");
                conflicting.retain(|(of, _)| *of == n);
                conflicting.push((n, host));
                if is_odd {
                    tracing::error!("a majority of voters have a conflicting configuration; exiting");
                    threads::exit_on_fault();
                }
            }
        }
        None
    }

    fn configure(&self, config: Arc<Config>) {
        let (n, hosts) = (config.n.0, config.members.len());
        tracing::info!(n, hosts, "applied a cluster configuration");
        *self.config.lock().expect("no panic under this lock") = Some(config);
    }

    fn opened(&mut self, token: Token, opened: Result<machine::Opened, machine::OpenError>) -> Option<Input> {
        let (grain, reply) = self.activations.take_reply(token)?;
        let opened = match opened {
            Ok(opened) => opened,
            Err(error) => {
                self.no_longer_listens(token);
                let error = match error {
                    machine::OpenError::Held(host) => OpenError::Held(host),
                    machine::OpenError::Over => OpenError::Over,
                };
                let _ = reply.send(Err(error));
                return None;
            }
        };
        // An asker that has gone wants no activation.
        let is_unwanted = reply.send(Ok(opened)).is_err();
        is_unwanted.then_some(Input::Close { grain, to: None })
    }

    fn tell(&mut self, token: Token, event: ActivationEvent) {
        self.activations.tell(token, event);
        if matches!(event, ActivationEvent::Over | ActivationEvent::Aborted) {
            self.no_longer_listens(token);
        }
    }

    fn route(&mut self, output: routing::Output) {
        let (token, route) = match output {
            routing::Output::Serve { token, .. } => (token, Route::Here),
            routing::Output::Forward {
                token,
                to,
                forward_state,
            } => (token, Route::There(to, forward_state)),
            routing::Output::Refuse { token, why } => (token, Route::Refused(why)),
            routing::Output::Directory(_) => return,
        };
        if let Some(reply) = self.routes.remove(&token) {
            let _ = reply.send(route);
        }
    }

    fn flush(&mut self) {
        self.activations.flush();
        if self.counts.is_withdrawn.load(Ordering::Relaxed) {
            self.mail.clear();
        }
        while let Some((to, messages)) = self.mail.pop_first() {
            for message in frames::send(&*self.transport, to, messages) {
                self.offload(Job::Send { to, message });
            }
        }
    }

    fn config(&self) -> Option<Arc<Config>> {
        self.config.lock().expect("no panic under this lock").clone()
    }

    fn load_reports(&self) -> Vec<(HostId, LoadReport)> {
        let (now, loads) = (self.clock.time(), self.backend.routing().directory().loads());
        let config = self.config();
        let members = config.iter().flat_map(|config| &config.members);
        members
            .filter_map(|member| Some((member.host, loads.load_report(now, member.host)?)))
            .collect()
    }

    fn view(&self) -> TaskStatus {
        TaskStatus {
            config: self.config(),
            counts: self.backend.routing().counts(),
            cached: self.backend.routing().cached(),
            load_reports: self.load_reports(),
            ..self.backend.status()
        }
    }
}
