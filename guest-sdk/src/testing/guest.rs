//! A grain's native code, as the engine's guest.
//!
//! Its memory is the serialized state, and a handle to its tasks' futures. Those cannot be copied, so all memories of a
//! grain share them, and a task whose step does not commit is lost: each retry of that step traps, until the engine
//! pauses the task.

use std::any::Any;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::guest::{self, Answer, TurnFailure, TurnHost};
use granary_core::id::GrainName;
use granary_core::system::TASK_METHOD;
use granary_grain::environment::Stepped;
use granary_local::{Instance, Memory, Program, Running};

use crate::call::Failure;
use crate::tasks::executor::Suspended;
use crate::tasks::protocol::{EndedWait, Outcome, Step};
use crate::{Context, Fault, FaultKind};

use super::errors::failure_of;
use super::imports::Imports;
use super::kind::{AnyInstance, GrainKind};
use super::notebook::Notebook;
use super::{Link, client, fiber};

const STEP_LOST: &str = "the task's last step was undone, and the test host cannot roll a native future back";

/// One revision's code.
#[derive(Clone)]
pub(super) struct NativeProgram {
    pub(super) kind: GrainKind,
    pub(super) notebook: Arc<Notebook>,
}

/// One grain.
pub(super) struct NativeInstance {
    program: NativeProgram,
    grain: GrainName,
    /// As of the last turn that has stood.
    memory: NativeMemory,
    /// The state since then, once a turn has deserialized it.
    live: Option<Box<dyn AnyInstance>>,
    /// The task that has had a step since then.
    stepped: Option<String>,
}

#[derive(Clone, Default)]
struct NativeMemory {
    state: Rc<[u8]>,
    futures: Rc<RefCell<Futures>>,
}

#[derive(Default)]
struct Futures {
    suspended: Suspended,
    /// The tasks whose last step has not committed.
    lost: BTreeSet<String>,
    /// The results of each task's last step, for [`Host::crash_at_every_await`](super::Host::crash_at_every_await).
    consumed: BTreeMap<String, Vec<EndedWait>>,
}

impl Program for NativeProgram {
    fn start(&self, grain: &GrainName, memory: Option<&Memory>) -> Result<Box<dyn Instance>, CallFailure> {
        let memory = memory.and_then(|memory| memory.downcast_ref::<NativeMemory>());
        Ok(Box::new(NativeInstance {
            program: self.clone(),
            grain: grain.clone(),
            memory: memory.cloned().unwrap_or_default(),
            live: None,
            stepped: None,
        }))
    }
}

impl Instance for NativeInstance {
    fn call<'a>(
        &'a mut self,
        host: Arc<dyn TurnHost>,
        _key: &'a str,
        request_id: &'a str,
        method: &'a str,
        args: &'a [u8],
    ) -> Running<'a, Result<Answer, TurnFailure>> {
        let (ctx, name, args) = (self.context(host, request_id), method.to_owned(), args.to_vec());
        Box::pin(self.run_turn(ctx, method, move |instance, ctx| instance.call(ctx, &name, &args)))
    }

    fn step<'a>(
        &'a mut self,
        host: Arc<dyn TurnHost>,
        request_id: &'a str,
        mut step: Step,
    ) -> Running<'a, Result<Stepped, TurnFailure>> {
        Box::pin(async move {
            self.prepare_step(&mut step).map_err(trap)?;
            let ctx = self.context(host, request_id);
            self.run_turn(ctx, TASK_METHOD, move |instance, ctx| instance.step(ctx, step))
                .await
        })
    }

    fn snapshot(&mut self) -> Result<Memory, CallFailure> {
        if let Some(live) = &self.live {
            let copied = catch_unwind(AssertUnwindSafe(|| live.copy()));
            let copied = copied.map_err(|panic| CallFailure::before(Code::Trap, panic_text(&*panic)))?;
            self.memory.state = copied
                .map_err(|it| CallFailure::before(Code::GuestError, it.message))?
                .into();
        }
        if let Some(task) = self.stepped.take() {
            self.memory.futures.borrow_mut().lost.remove(&task);
        }
        self.live.take_if(|_| self.program.notebook.is_seeded);
        Ok(Rc::new(self.memory.clone()))
    }

    fn save(&mut self, host: Arc<dyn TurnHost>) -> Running<'_, Result<Vec<u8>, CallFailure>> {
        Box::pin(self.run_hook(host, "save", |instance, _| instance.save()))
    }

    fn load(&mut self, host: Arc<dyn TurnHost>, version: u32, state: Vec<u8>) -> Running<'_, Result<(), CallFailure>> {
        Box::pin(self.run_hook(host, "load", move |instance, ctx| {
            instance.load(ctx, version, &state)?;
            instance.check()
        }))
    }
}

impl NativeInstance {
    /// Shows `look` the grain's state.
    pub(super) fn look<T>(&self, ctx: &Context, look: impl FnOnce(&dyn AnyInstance) -> T) -> Result<T, Fault> {
        Ok(match &self.live {
            Some(live) => look(&**live),
            None => look(&*self.program.kind.instance(ctx, &self.memory.state)?),
        })
    }

    fn context(&self, host: Arc<dyn TurnHost>, request_id: &str) -> Context {
        let link = Link::of_turn(Imports {
            host,
            grain: self.grain.clone(),
            notebook: Arc::clone(&self.program.notebook),
        });
        Context::new(self.grain.key.as_str().to_owned(), client::shown_id(request_id), link)
    }

    /// Removes the futures that must not run, and adapts the results of a step to the test.
    fn prepare_step(&mut self, step: &mut Step) -> Result<(), String> {
        let futures = &mut *self.memory.futures.borrow_mut();
        for task in &futures.lost {
            (self.program.kind.forget_task)(&mut futures.suspended, task);
        }
        let Some(task) = step.task.clone() else {
            return Ok(());
        };
        if step.start.is_some() {
            // An earlier start under this ID may have run to its end before its host crashed.
            (self.program.kind.forget_task)(&mut futures.suspended, &task);
        } else if futures.lost.contains(&task) {
            return Err(STEP_LOST.to_owned());
        }
        futures.lost.insert(task.clone());
        self.stepped = Some(task.clone());
        for result in &mut step.results {
            let Outcome::Error(error) = &mut result.outcome else {
                continue;
            };
            let value = error.error.clone().map(String::into_bytes);
            let Failure { code, message, .. } = failure_of(&error.code, mem::take(&mut error.message), value);
            (error.code, error.message) = (code, message);
        }
        if self.program.notebook.lock().crashes_at_awaits {
            let repeated = futures.consumed.insert(task, step.results.clone());
            step.results.splice(..0, repeated.into_iter().flatten());
        }
        Ok(())
    }

    /// Runs a method or a step.
    async fn run_turn<T: 'static>(
        &mut self,
        ctx: Context,
        name: &str,
        code: impl FnOnce(&mut dyn AnyInstance, &Context) -> Result<T, Fault> + 'static,
    ) -> Result<Result<T, guest::Fault>, TurnFailure> {
        let answer = self.run(ctx, name, code).await.map_err(trap)?;
        // Without an instance, the state could not be loaded.
        let has_no_state = (self.live.as_ref()).is_none_or(|it| !it.is_made());
        Ok(answer.map_err(|fault| {
            self.program.notebook.lock().turn(&self.grain).fault = Some(fault.clone());
            engine_fault(fault, has_no_state)
        }))
    }

    /// Runs the grain's code, all of which may block or panic. The outer error is a panic's message.
    async fn run<T: 'static>(
        &mut self,
        ctx: Context,
        name: &str,
        code: impl FnOnce(&mut dyn AnyInstance, &Context) -> Result<T, Fault> + 'static,
    ) -> Result<Result<T, Fault>, String> {
        let (kind, memory, mut live) = (self.program.kind, self.memory.clone(), self.live.take());
        let guarded = move || {
            let result = catch_unwind(AssertUnwindSafe(|| {
                let instance = match &mut live {
                    Some(instance) => instance,
                    none => none.insert(kind.instance(&ctx, &memory.state)?),
                };
                *instance.tasks() = memory.futures.borrow_mut().suspended.take();
                code(&mut **instance, &ctx)
            }));
            // The other tasks' futures survive a rollback, because this turn has not polled them.
            if let Some(instance) = &mut live {
                memory.futures.borrow_mut().suspended = instance.tasks().take();
            }
            (live, result.map_err(|panic| panic_text(&*panic)))
        };
        let name = format!("`{name}` of {}", self.grain);
        let (live, result) = fiber::run(&self.program.notebook.pulse, &name, guarded).await;
        self.live = live;
        result
    }

    /// Runs a part of an upgrade. The engine keeps only a failure's text, so the test gets the fault from the notebook.
    async fn run_hook<T: 'static>(
        &mut self,
        host: Arc<dyn TurnHost>,
        name: &str,
        code: impl FnOnce(&mut dyn AnyInstance, &Context) -> Result<T, Fault> + 'static,
    ) -> Result<T, CallFailure> {
        let result = self.run(self.context(host, "test"), name, code).await;
        result
            .unwrap_or_else(|panic| Err(Fault::state(panic)))
            .map_err(|fault| {
                let failure = CallFailure::before(Code::UpgradeFailed, &fault.message);
                self.program.notebook.lock().turn(&self.grain).fault = Some(fault);
                failure
            })
    }
}

/// Of the failures with the code `trap`, only this one leaves its message as it is.
fn trap(message: String) -> TurnFailure {
    TurnFailure::Stack { message }
}

fn engine_fault(fault: Fault, has_no_state: bool) -> guest::Fault {
    // A code that the test has made up has reached the engine as `internal`, and would make it trap the turn.
    let is_foreign = fault
        .code
        .as_deref()
        .is_some_and(|code| Code::from_word(code).is_none());
    let code = match is_foreign && fault.kind == FaultKind::GuestError {
        true => Some(Code::Internal.as_str().to_owned()),
        false => fault.code,
    };
    guest::Fault {
        kind: match fault.kind {
            _ if has_no_state => guest::FaultKind::ActivationFailed,
            FaultKind::BadArguments => guest::FaultKind::BadArguments,
            FaultKind::UnknownMethod => guest::FaultKind::UnknownMethod,
            FaultKind::GuestError => guest::FaultKind::GuestError,
            FaultKind::CallFailed => guest::FaultKind::CallFailed,
        },
        message: fault.message,
        error: fault.error,
        status: fault.status,
        code,
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = (panic.downcast_ref::<&str>().copied()).or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("a panic without a message").to_owned()
}
