//! Keeps a grain's suspended tasks, and runs one of them in each step.
//!
//! A waker only sets a flag, which the next reply reports as `ready`. So no task runs outside its own step.

use std::any::Any;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{self, Poll, Wake, Waker};

use crate::{Context, Fault, Grain};

use super::Task;
use super::protocol::{Report, Step, empty_report, outcome};
use super::scope::{Restore, Scope, reword_for_caller};

/// A running task method, with its result encoded.
pub type TaskBody = Pin<Box<dyn Future<Output = Result<Vec<u8>, Fault>>>>;

/// A grain's [`Executor`], once it has had a task. The type is erased so that a module without tasks links none of it.
pub(crate) type Suspended = Option<Box<dyn Any>>;

/// What `#[grain]` declares about a type with tasks.
#[derive(Debug, Clone, Copy)]
pub struct TaskOptions {
    pub methods: &'static [&'static str],
    pub signals: &'static [&'static str],
    pub workflow: bool,
    pub retention: Option<&'static str>,
    pub drain: Option<&'static str>,
    pub delete_after: Option<&'static str>,
    /// The methods that have a group, each with its name and limit.
    pub groups: &'static [(&'static str, &'static str, u32)],
}

struct Executor<G> {
    /// Has the grain's state during a step, for [`Task::with`].
    state: Rc<RefCell<Option<G>>>,
    tasks: BTreeMap<String, Running>,
    /// Those that the host has ended. They are dropped only on request, because a destructor can panic, and would then
    /// fail every turn of the grain.
    killed: BTreeMap<String, Running>,
}

struct Running {
    scope: Rc<Scope>,
    body: TaskBody,
    woken: Arc<Woken>,
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs a step or a poll in a grain that has a state.
pub(crate) fn serve<G: Grain>(
    suspended: &mut Suspended,
    state: &mut Option<G>,
    ctx: &Context,
    mut step: Step,
) -> Result<Report, Fault> {
    let executor = suspended.get_or_insert_with(|| {
        Box::new(Executor::<G> {
            state: Rc::default(),
            tasks: BTreeMap::new(),
            killed: BTreeMap::new(),
        })
    });
    let executor: &mut Executor<G> = executor.downcast_mut().expect("a grain keeps its type");
    let live = BTreeSet::from_iter(mem::take(&mut step.live));
    let killed = executor.tasks.extract_if(.., |id, _| !live.contains(id));
    executor.killed.extend(killed);
    for id in &step.killed {
        executor.drop_killed(id, state, ctx);
    }
    let mut report = match step.task.take() {
        Some(id) => executor.step(id, step, state, ctx)?,
        None => empty_report(),
    };
    let state = state.as_ref().expect("the grain has been activated");
    for (id, running) in &executor.tasks {
        if running.woken.0.load(Ordering::Relaxed) {
            report.ready.push(id.clone());
        } else if running.scope.is_satisfied(state) {
            report.satisfied.push(id.clone());
        }
    }
    Ok(report)
}

/// Removes a task without running its destructors, as the rollback of a module's memory would.
#[cfg(not(target_arch = "wasm32"))]
pub(crate) fn forget<G: Grain>(suspended: &mut Suspended, id: &str) {
    if let Some(executor) = suspended.as_mut().and_then(|it| it.downcast_mut::<Executor<G>>()) {
        mem::forget([executor.tasks.remove(id), executor.killed.remove(id)]);
    }
}

impl<G: Grain> Executor<G> {
    fn step(&mut self, id: String, step: Step, state: &mut Option<G>, ctx: &Context) -> Result<Report, Fault> {
        if let Some(start) = &step.start {
            let running = self.start(&id, &start.method, &start.args, ctx)?;
            self.tasks.insert(id.clone(), running);
        }
        let Some(running) = self.tasks.get_mut(&id) else {
            panic!("the host asked for a step of task {id}, which is not in this grain's memory");
        };
        let scope = Rc::clone(&running.scope);
        #[cfg(not(target_arch = "wasm32"))]
        let _attached = scope.ctx.link.attach(&ctx.link);
        self.state.replace(state.take());
        let result = running.advance(step, &self.state);
        *state = self.state.take();
        let mut report = scope.report(result.is_ready());
        if let Poll::Ready(mut result) = result {
            self.tasks.remove(&id);
            if let Err(fault) = &mut result {
                reword_for_caller(&mut fault.message);
            }
            report.outcome = Some(outcome(result));
        }
        Ok(report)
    }

    #[cfg_attr(
        target_arch = "wasm32",
        expect(unused_variables, reason = "only the test host has links")
    )]
    fn drop_killed(&mut self, id: &str, state: &mut Option<G>, ctx: &Context) {
        let Some(Running { scope, body, .. }) = self.killed.remove(id) else {
            return;
        };
        #[cfg(not(target_arch = "wasm32"))]
        let _attached = scope.ctx.link.attach(&ctx.link);
        let _running = Restore::set(&scope.is_running, true);
        self.state.replace(state.take());
        drop(body);
        *state = self.state.take();
    }

    fn start(&self, id: &str, method: &str, args: &str, ctx: &Context) -> Result<Running, Fault> {
        let scope = Rc::new(Scope::new(id.to_owned(), ctx.for_task()));
        let task = Task::new(Rc::clone(&scope), Rc::clone(&self.state));
        Ok(Running {
            body: G::start_task(task, method, args.as_bytes())?,
            scope,
            woken: Arc::new(Woken(AtomicBool::new(true))),
        })
    }
}

impl Running {
    fn advance<G: Any>(&mut self, step: Step, state: &RefCell<Option<G>>) -> Poll<Result<Vec<u8>, Fault>> {
        let is_cancelled = self.scope.note_cancellation(step.is_cancelled);
        if step.cancels_first {
            self.scope.cancel_waits(is_cancelled);
        }
        let is_cancelled = is_cancelled && !step.cancels_first;
        // One result at a time, so that the older one wins a race whichever future is polled first.
        let mut results = step.results.into_iter();
        loop {
            if let ended @ Poll::Ready(_) = self.run_until_idle(state) {
                return ended;
            }
            match results.next() {
                Some(result) => self.scope.deliver(result),
                None => break,
            }
        }
        self.scope.cancel_waits(is_cancelled);
        self.run_until_idle(state)
    }

    fn run_until_idle<G: Any>(&mut self, state: &RefCell<Option<G>>) -> Poll<Result<Vec<u8>, Fault>> {
        let waker = Waker::from(Arc::clone(&self.woken));
        loop {
            if let Some(state) = &*state.borrow() {
                self.scope.wake_conditions(state);
            }
            if !self.woken.0.swap(false, Ordering::Relaxed) {
                return Poll::Pending;
            }
            let _running = Restore::set(&self.scope.is_running, true);
            if let ended @ Poll::Ready(_) = self.body.as_mut().poll(&mut task::Context::from_waker(&waker)) {
                return ended;
            }
        }
    }
}

impl<G> Drop for Executor<G> {
    fn drop(&mut self) {
        mem::forget([&mut self.tasks, &mut self.killed].map(mem::take));
    }
}

/// How many tasks and waits an executor holds.
#[cfg(test)]
pub(super) fn size<G: Any>(suspended: &Suspended) -> usize {
    let executor: &Executor<G> = suspended.as_ref().unwrap().downcast_ref().unwrap();
    let waits: usize = executor.tasks.values().map(|task| task.scope.wait_count()).sum();
    // Each handle that has not been freed refers to the state.
    Rc::strong_count(&executor.state) - 1 + executor.tasks.len() + waits
}
