//! Waits for the results of tasks, and lets operators list, cancel, retry and kill them.
//!
//! A caller waits on the host that has its connection, as a follower of the grain. So waiting takes no place in a
//! mailbox and no RPC, and the grain can be evicted or migrate meanwhile.
//!
//! **Not here:** running tasks (`granary_runtime`), and their rules (`granary_core::system`).

mod responses;
mod stalled;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use granary_base::boxed;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType, RequestId, Revision};
use granary_core::message::{Reply, Work};
use granary_core::system::{
    Control, Encoding, Resume, SystemWork, TaskFilter, TaskId, TaskRequest, TaskRerun, TaskState, TaskView,
};
use granary_grain::tasks::guest::drop_killed;
use granary_runtime::activation::Driver;
use granary_runtime::modules::Modules;

pub use self::responses::{Piece, Pieces};
pub use self::stalled::{Stalled, StalledTasks};
use crate::inspect::InspectService;
use crate::local_host::LocalHost;
use crate::scheduler::Scheduler;
use crate::streams::{Changes, Streams};

/// Grains per page.
const PAGE: usize = 100;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a waiting caller looks whether the host is stopping, and asks again if it cannot follow the grain.
const POLL: Duration = Duration::from_millis(250);
/// Changes after which a caller pauses before it asks again. They may all be other tasks'.
const EAGER_CHANGES: u32 = 8;
const LONGEST_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub struct TaskService {
    host: Arc<LocalHost>,
    modules: Modules,
    inspect: Arc<InspectService>,
    scheduler: Arc<Scheduler>,
    streams: Arc<Streams>,
}

/// Where a listing continues: after a key, or within it after a task's order.
pub type Position = (GrainKey, Option<u64>);

/// The tasks of some grains of one type.
#[derive(Clone, Debug, Default)]
pub struct TaskPage {
    pub tasks: Vec<(GrainKey, TaskView)>,
    /// The grains that could not be asked. A control may or may not have applied to them.
    pub failures: Vec<(GrainKey, CallFailure)>,
    /// Set if there may be more.
    pub next: Option<Position>,
}

impl TaskService {
    pub(crate) fn new(
        host: &Arc<LocalHost>,
        modules: &Modules,
        inspect: &Arc<InspectService>,
        scheduler: &Arc<Scheduler>,
        streams: &Arc<Streams>,
    ) -> Arc<TaskService> {
        Arc::new(TaskService {
            host: host.clone(),
            modules: modules.clone(),
            inspect: inspect.clone(),
            scheduler: scheduler.clone(),
            streams: streams.clone(),
        })
    }

    /// Lists or changes tasks of one grain.
    #[boxed]
    pub async fn request(&self, grain: &GrainName, request: TaskRequest) -> Result<Vec<TaskView>, CallFailure> {
        let current = self.modules.revisions(&grain.kind)?.current();
        if current.contract.description.stateless {
            return Ok(Vec::new());
        }
        let kills = request.control == Some(Control::Kill);
        let views: Vec<TaskView> = self.host.calls.peek(grain, SystemWork::Tasks(request)).await?;
        // If the current code has no tasks, the grain's upgrade frees them.
        if kills && current.contract.tasks.is_some() {
            self.drop_killed(grain, current.revision, &views).await;
        }
        Ok(views)
    }

    /// Starts a task again.
    #[boxed]
    pub async fn rerun(&self, grain: &GrainName, rerun: TaskRerun) -> Result<TaskView, CallFailure> {
        let (id, current) = (rerun.id, self.modules.revisions(&grain.kind)?.current());
        let mut views: Vec<TaskView> = self.host.calls.system(grain, SystemWork::Rerun(rerun)).await?;
        // A paused function is still in the memory.
        if current.contract.tasks.is_some() {
            self.drop_killed(grain, current.revision, &views).await;
        }
        views.pop().ok_or_else(|| unknown_task(grain, id))
    }

    async fn drop_killed(&self, grain: &GrainName, revision: Revision, killed: &[TaskView]) {
        let Some(work) = drop_killed(killed, revision) else {
            return;
        };
        if let Err(failure) = self.host.calls.ask(grain, work, REQUEST_TIMEOUT).await {
            let code = failure.code.as_str();
            tracing::warn!(%grain, code, "killed tasks keep their memory until the grain's next upgrade");
        }
    }

    /// Returns the task's result as a reply, or `None` if it has not ended in time. Fails if there is no such task.
    #[boxed]
    pub async fn wait(&self, grain: &GrainName, id: TaskId, timeout: Duration) -> Result<Option<Reply>, CallFailure> {
        let waited = tokio::time::timeout(timeout, self.until_ended(grain, id)).await;
        waited.unwrap_or(Ok(None))
    }

    /// Ends the wait of a single-use URL, and returns whether there was one.
    #[boxed]
    pub async fn resume(&self, grain: &GrainName, resume: Resume) -> Result<bool, CallFailure> {
        let current = self.modules.find(&grain.kind).await?.current();
        if current.contract.description.stateless {
            return Ok(false);
        }
        self.host.calls.peek(grain, SystemWork::Resume(resume)).await
    }

    async fn until_ended(&self, grain: &GrainName, id: TaskId) -> Result<Option<Reply>, CallFailure> {
        let mut request = TaskRequest::default();
        (request.filter.id, request.is_brief) = (Some(id), true);
        let changes = self.streams.follow_changes(grain).ok();
        let found = |views: &[u8]| result_in(views, grain, id);
        let is_running = |driver: &Driver| driver.has_unfinished(id);
        let ended = self.until((grain, changes.as_ref()), SystemWork::Tasks(request), found, is_running);
        Ok(ended.await?.map(|(result, reply)| Reply { result, ..reply }))
    }

    /// Repeats a request after each change of the grain, until something is `found` in its reply. `is_unchanged` says that an
    /// activation on this host would have nothing. Returns `None` if the host stops.
    async fn until<T>(
        &self,
        (grain, changes): (&GrainName, Option<&Changes>),
        work: SystemWork,
        found: impl Fn(&[u8]) -> Result<Option<T>, CallFailure>,
        is_unchanged: impl Fn(&Driver) -> bool,
    ) -> Result<Option<(T, Reply)>, CallFailure> {
        let (calls, work) = (&self.host.calls, Work::System(Arc::new(work)));
        let ask =
            || calls.serve(calls.envelope(RequestId([0; 16]), grain.clone(), work.clone(), None, REQUEST_TIMEOUT));
        for asked in 0_u32.. {
            let reply = match &changes {
                Some(changes) => changes.ask(ask).await,
                None => Some(ask().await),
            };
            let Some(reply) = reply else { break };
            match &reply.result {
                Err(failure) if failure.code.is_retryable() => {}
                Err(failure) => return Err(failure.clone()),
                Ok(bytes) => {
                    if let Some(found) = found(bytes)? {
                        return Ok(Some((found, reply)));
                    }
                }
            }
            if let Some(ms) = asked.checked_sub(EAGER_CHANGES) {
                tokio::time::sleep(Duration::from_millis(ms.into()).min(LONGEST_PAUSE)).await;
            }
            let changed = async || match &changes {
                Some(changes) => tokio::time::timeout(POLL, changes.next()).await.is_ok(),
                None => {
                    tokio::time::sleep(POLL).await;
                    true
                }
            };
            // Most changes are further steps. Without a cluster, no other activation can have ended the task instead.
            let is_running = || {
                let driver = self.host.catalog.find(grain.id());
                self.host.cluster().is_none() && driver.is_some_and(|driver| is_unchanged(&driver))
            };
            while !calls.has_stopped_effects() && (!changed().await || is_running()) {}
            if calls.has_stopped_effects() {
                break;
            }
        }
        Ok(None)
    }

    /// Carries out a request for one page of a type's grains, or only for the grain with `key`.
    #[boxed]
    pub async fn page(
        &self,
        (kind, key): (&GrainType, Option<&GrainKey>),
        from: Option<Position>,
        request: &TaskRequest,
    ) -> Result<TaskPage, CallFailure> {
        let (keys, last) = match (key, &from) {
            (Some(key), _) => (vec![key.clone()], None),
            (None, Some((key, Some(_)))) => (vec![key.clone()], Some(key.clone())),
            (None, from) => {
                self.keys(kind, from.as_ref().map(|(key, _)| key), &request.filter)
                    .await?
            }
        };
        let mut request = request.clone();
        request.filter.after = from.and_then(|(_, order)| order).unwrap_or(0);
        let ask = async |key: &GrainKey| {
            self.request(&GrainName::new(kind.clone(), key.clone()), request.clone())
                .await
        };
        let replies = join_all(keys.iter().map(ask)).await;
        let mut page = TaskPage::default();
        for (key, reply) in keys.into_iter().zip(replies) {
            match reply {
                Ok(views) => page.tasks.extend(views.into_iter().map(|view| (key.clone(), view))),
                Err(failure) => page.failures.push((key, failure)),
            }
            if request.control.is_none() && page.tasks.len() >= TaskRequest::PAGE {
                page.next = page
                    .tasks
                    .last()
                    .map(|(key, it)| (key.clone(), Some(it.progress.order)));
                return Ok(page);
            }
        }
        page.next = last.map(|key| (key, None));
        Ok(page)
    }

    /// The next keys that may have selected tasks, and the last of them if there may be more.
    async fn keys(
        &self,
        kind: &GrainType,
        after: Option<&GrainKey>,
        filter: &TaskFilter,
    ) -> Result<(Vec<GrainKey>, Option<GrainKey>), CallFailure> {
        // Such a task has a dead letter, and those have an index.
        if matches!(filter.state, Some(TaskState::Paused | TaskState::Stalled)) {
            return self.scheduler.keys_with_dead_letters(kind, after).await;
        }
        let page = self.inspect.list(kind, "", after, PAGE).await?;
        Ok((page.keys, page.next))
    }
}

/// The failure for a task that its grain does not have, or not for this caller.
pub fn unknown_task(grain: &GrainName, id: TaskId) -> CallFailure {
    let detail = format!("`{grain}` has no task {id}: it was never started there, or its result has expired");
    CallFailure::before(Code::UnknownTask, detail)
}

/// The task's result, if the encoded views have one.
fn result_in(views: &[u8], grain: &GrainName, id: TaskId) -> Result<Option<Result<Vec<u8>, CallFailure>>, CallFailure> {
    let invalid = |error| CallFailure::before(Code::Internal, format!("invalid reply from {grain}: {error}"));
    let view = Vec::<TaskView>::from_bytes(views).map_err(invalid)?.pop();
    let end = view.ok_or_else(|| unknown_task(grain, id))?.progress.end;
    Ok(end.map(|(_, result)| {
        Arc::unwrap_or_clone(result)
            .map(Vec::from)
            .map_err(|it| it.to_failure())
    }))
}
