//! Finds circles of calls that span hosts: each host knows only for whom its own grains wait.
//!
//! A call to another host that has waited for a while is probed. Its host asks the other one whether the callee waits
//! for the caller, through whatever calls. The other host follows its own edges, and asks further hosts where edges
//! lead there (edge chasing: Chandy, Misra, Haas, *Distributed Deadlock Detection*, 1983).
//!
//! A probe follows calls to other hosts only from grains with lower ids than its own caller's. So exactly one of a
//! circle's calls between hosts finds it: the one with the highest caller. Calls on one host, which nobody probes, are
//! always followed.
//!
//! A call whose circle is found twice in a row is cancelled. If it still waits in the callee's mailbox, it fails with
//! `deadlock` and never runs.
//!
//! **Not here:** circles on one host (`granary_core::waits`), calls that come back to a grain of their own chain
//! (`local`). Both are refused before they wait.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use granary_cluster::{CallError, Handle, decode};
use granary_core::id::{GrainId, GrainName, HostId, RequestId};
use granary_core::message::Token;
use granary_grain::report::Report;

use super::Calls;
use super::envelope::GrainRequest;
use crate::activation::Driver;

/// How long a call waits before it's probed, and again between probes.
const PATIENCE: Duration = Duration::from_millis(50);
/// Pause between a probe that has found a circle and the one that makes sure.
const AGAIN: Duration = Duration::from_millis(20);
/// How long another host may take to answer.
const RPC_TIMEOUT: Duration = Duration::from_millis(500);
/// How many hosts a probe may pass.
pub(super) const HOPS_MOST: u8 = 16;

/// Calls between this host and others that are waited for.
#[derive(Debug, Default)]
pub(super) struct RemoteCalls {
    /// Calls from grains here to grains elsewhere.
    out: Mutex<HashMap<(GrainId, GrainId), Callee>>,
    /// Other hosts' calls, by host and its number: the mailbox in which each waits.
    arrived: Mutex<HashMap<(HostId, u64), Waiting>>,
    /// Other hosts' calls that were passed on, for the grain has left: where to.
    passed: Mutex<HashMap<(HostId, u64), Passed>>,
}

/// A grain elsewhere, and its host as often as it's called.
type Callee = (GrainName, Vec<HostId>);

/// The mailbox in which a call waits, and the call's token there.
type Waiting = (Weak<Driver>, Token);

/// A passed-on call's callee, next host, and number from here.
type Passed = (GrainId, HostId, u64);

/// A call to another host that is waited for, until this is dropped.
pub(super) struct OutgoingCall<'a>(&'a RemoteCalls, (GrainId, GrainId), HostId);

/// A call that another host waits for, until this is dropped.
pub(super) struct IncomingCall<'a>(&'a RemoteCalls, (HostId, u64));

/// A call of another host that waits on a third one, until this is dropped.
pub(super) struct ForwardedCall<'a>(&'a RemoteCalls, (HostId, u64));

impl RemoteCalls {
    pub(super) fn send(&self, call: (GrainId, GrainId), callee: &GrainName, host: HostId) -> OutgoingCall<'_> {
        let mut out = self.out.lock().expect("no panic under this lock");
        let (_, hosts) = out.entry(call).or_insert_with(|| (callee.clone(), Vec::new()));
        hosts.push(host);
        OutgoingCall(self, call, host)
    }

    pub(super) fn arrive(&self, call: (HostId, u64), driver: &Arc<Driver>, token: Token) -> IncomingCall<'_> {
        let mut arrived = self.arrived.lock().expect("no panic under this lock");
        arrived.insert(call, (Arc::downgrade(driver), token));
        IncomingCall(self, call)
    }

    pub(super) fn pass_on(
        &self,
        call: (HostId, u64),
        callee: GrainId,
        (to, number): (HostId, u64),
    ) -> ForwardedCall<'_> {
        let mut passed = self.passed.lock().expect("no panic under this lock");
        passed.insert(call, (callee, to, number));
        ForwardedCall(self, call)
    }

    /// Returns where calls for a grain were passed on to.
    fn passed_to(&self, callee: GrainId) -> Option<HostId> {
        // Few calls are passed on at a time: a sender hears where the grain is.
        let passed = self.passed.lock().expect("no panic under this lock");
        passed.values().find(|(of, ..)| *of == callee).map(|(_, to, _)| *to)
    }

    fn host_of(&self, from: GrainId, to: GrainId) -> Option<HostId> {
        self.callee(from, to).map(|(_, host)| host)
    }

    /// Returns the grain elsewhere that a grain here waits for, and its host.
    pub(super) fn callee(&self, from: GrainId, to: GrainId) -> Option<(GrainName, HostId)> {
        let out = self.out.lock().expect("no panic under this lock");
        let (callee, hosts) = out.get(&(from, to))?;
        Some((callee.clone(), *hosts.first()?))
    }
}

impl Drop for OutgoingCall<'_> {
    fn drop(&mut self) {
        let mut out = self.0.out.lock().expect("no panic under this lock");
        if let Some((_, hosts)) = out.get_mut(&self.1) {
            if let Some(at) = hosts.iter().position(|host| *host == self.2) {
                hosts.swap_remove(at);
            }
            if hosts.is_empty() {
                out.remove(&self.1);
            }
        }
    }
}

impl Drop for IncomingCall<'_> {
    fn drop(&mut self) {
        self.0.arrived.lock().expect("no panic under this lock").remove(&self.1);
    }
}

impl Drop for ForwardedCall<'_> {
    fn drop(&mut self) {
        self.0.passed.lock().expect("no panic under this lock").remove(&self.1);
    }
}

impl Calls {
    /// Waits for the answer to a call from one grain to another, `callee`, on host `to`, which knows it as `number`. Looks
    /// for circles meanwhile.
    pub(super) async fn watch_for_deadlock(
        &self,
        cluster: &Handle,
        call: (GrainId, GrainId),
        callee: &GrainName,
        (to, number): (HostId, u64),
        answer: impl Future<Output = Result<Bytes, CallError>>,
    ) -> Result<Bytes, CallError> {
        let _sent = self.remote_calls.send(call, callee, to);
        tokio::pin!(answer);
        loop {
            let pause = tokio::time::sleep(PATIENCE);
            tokio::select! {
                biased;
                answer = &mut answer => return answer,
                () = async {
                    pause.await;
                    self.break_circle(cluster, call, callee, (to, number)).await;
                } => {}
            }
        }
    }

    /// Cancels a call that is part of a circle. The answer comes the usual way: either the cancellation, or the call's
    /// outcome.
    async fn break_circle(
        &self,
        cluster: &Handle,
        (caller, callee_id): (GrainId, GrainId),
        callee: &GrainName,
        (to, number): (HostId, u64),
    ) {
        let probe_deadlock = || self.probe_at(cluster, to, caller, callee_id, HOPS_MOST);
        if !probe_deadlock().await {
            return;
        }
        tokio::time::sleep(AGAIN).await;
        if probe_deadlock().await {
            self.note_deadlock(Some(caller), callee, RequestId([0; 16]));
            let _ = cluster
                .request_bytes(to, GrainRequest::cancel(number), RPC_TIMEOUT)
                .await;
        }
    }

    /// Counts a call that could never have been answered, and tells those who look at its caller.
    pub(super) fn note_deadlock(&self, caller: Option<GrainId>, callee: &GrainName, request: RequestId) {
        self.parts().metrics.deadlocks.inc();
        let caller = caller.and_then(|caller| self.catalog.find(caller));
        if let Some((caller, (level, message))) = caller.zip(Report::Deadlock(callee).record()) {
            self.parts().records.note(caller.name(), request, level, message);
        }
    }

    async fn probe_at(&self, cluster: &Handle, host: HostId, origin: GrainId, at: GrainId, hops: u8) -> bool {
        let answer = cluster
            .request_bytes(host, GrainRequest::probe_deadlock(origin, at, hops), RPC_TIMEOUT)
            .await;
        answer.ok().and_then(|answer| decode::<bool>(&answer)).unwrap_or(false)
    }

    /// Returns whether the grain `at` waits for `origin`, through whatever calls.
    pub(super) async fn probe_deadlock(&self, cluster: &Handle, origin: GrainId, at: GrainId, hops: u8) -> bool {
        let (mut seen, mut open, mut far) = (BTreeSet::from([at]), vec![at], Vec::new());
        far.extend(self.remote_calls.passed_to(at).map(|host| (host, at)));
        while let Some(grain) = open.pop() {
            let targets = self
                .parts()
                .waits
                .lock()
                .expect("no panic under this lock")
                .targets(grain);
            for target in targets {
                let host = self.remote_calls.host_of(grain, target);
                if host.is_some() && grain >= origin {
                    // The call's own probe finds circles behind it.
                    continue;
                }
                if target == origin {
                    return true;
                }
                if seen.insert(target) {
                    match host {
                        Some(host) => far.push((host, target)),
                        None => open.push(target),
                    }
                }
            }
        }
        for (host, target) in far.into_iter().filter(|_| hops > 0) {
            if Box::pin(self.probe_at(cluster, host, origin, target, hops - 1)).await {
                return true;
            }
        }
        false
    }

    /// Takes back a call of another host, wherever it waits, if its turn hasn't begun.
    pub(super) async fn cancel(&self, cluster: &Handle, from: HostId, number: u64) {
        let call = (from, number);
        let found = self
            .remote_calls
            .arrived
            .lock()
            .expect("no panic under this lock")
            .get(&call)
            .cloned();
        if let Some((driver, token)) = found.and_then(|(driver, token)| Some((driver.upgrade()?, token))) {
            driver.cancel(token);
            return;
        }
        let passed = self
            .remote_calls
            .passed
            .lock()
            .expect("no panic under this lock")
            .get(&call)
            .copied();
        if let Some((_, to, number)) = passed {
            let _ = cluster
                .request_bytes(to, GrainRequest::cancel(number), RPC_TIMEOUT)
                .await;
        }
    }
}
