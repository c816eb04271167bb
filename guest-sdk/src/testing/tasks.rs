//! Tasks on the test host: what a test sees of them.

mod outcomes;

use std::marker::PhantomData;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use granary_core::api::{CallFailure, Code};
use granary_core::system::{Control, Effects, SystemWork, TaskFilter, TaskRequest, TaskView, Wait, WaitKind};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::call::Failure;
use crate::{AnyError, Call, CallError, CalleeError, Context, Grain, RawCall};

use super::client::{Client, name_of};
use super::errors::failure;
use super::{DeliveryOutcome, Host, requests};

pub(super) use outcomes::{Outcomes, TaskName};

/// A task on the test host, as returned by [`Host::start`], which has an example. Dropping it leaves the task running.
#[derive(Debug)]
pub struct TaskHandle<'h, T = serde_json::Value, E = AnyError> {
    host: &'h Host,
    pub(super) name: TaskName,
    outcome: PhantomData<fn() -> (T, E)>,
}

/// Something that a task waits for, as returned by [`TaskHandle::waits`], which has an example.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Waiting {
    /// A sleep or a timeout that ends at this time.
    Sleep(SystemTime),
    /// The signal of this name.
    Signal(String),
    /// A condition on the state.
    Condition,
    /// A call, as `type/key/method`.
    Call(String),
    /// An HTTP request to this URL.
    Fetch(String),
    /// A request to the single-use URL with this path.
    Url(String),
    /// The client of a streamed response. On the test host, that takes each part at once.
    Respond,
}

impl Host {
    /// Prepares a call, like [`Context::prepare`]. See [`Host::start`] for an example.
    pub fn prepare<G: Grain>(&self, key: impl Into<String>) -> G::Calls {
        G::calls(key.into())
    }

    /// Starts a [task](crate::tasks) as a client with service rights, and runs its first step. It continues whenever
    /// the host [settles](Self::settle).
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use granary_sdk::{prelude::*, tasks::{Task, WaitError}};
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # pub struct Timer;
    /// #[grain]
    /// impl Timer {
    ///     #[task]
    ///     pub async fn ring(task: Task<Self>, seconds: u64) -> Result<(), WaitError> {
    ///         task.sleep(Duration::from_secs(seconds)).await
    ///     }
    /// }
    ///
    /// let host = granary_sdk::testing::Host::new().with::<Timer>();
    /// let tea = host.start(host.prepare::<Timer>("tea").ring(180)).unwrap();
    /// let egg = host.start(host.prepare::<Timer>("egg").ring(360)).unwrap();
    /// host.advance(Duration::from_secs(180));
    /// assert_eq!((tea.result(), egg.result()), (Some(Ok(())), None));
    /// egg.cancel();
    /// assert!(egg.result().unwrap().unwrap_err().is_cancelled());
    /// ```
    ///
    /// A repeat of a workflow's first call attaches to its run. Any other start of that grain fails with `task_exists`.
    ///
    /// A task that ends with an error fails the test, unless the test reads its [result](TaskHandle::result), another
    /// task awaits it, or it was cancelled. So does a task that panics. [`Host::take_failures`] takes both kinds.
    ///
    /// # Errors
    /// If the host refuses the call, or the method is not a task. `duplicate` or `bad_row` if the row of the first step
    /// is refused, and `trap` if that step panics.
    pub fn start<T, E: CalleeError>(&self, call: Call<T, E>) -> Result<TaskHandle<'_, T, E>, CallError<E>> {
        self.start_as(self.outside(), call)
    }

    /// Like [`Host::start`], with the caller and the idempotency key of a context from [`Host::user`],
    /// [`Host::idempotent`] or [`Host::context`]. A repeat under the same key attaches to the same task.
    ///
    /// ```
    /// # use granary_sdk::{access::User, prelude::*, testing::Host};
    /// fn is_open_to_alice(host: &Host, call: Call<()>) -> bool {
    ///     host.start_as(&host.user(User::new("alice")), call).is_ok()
    /// }
    /// ```
    ///
    /// # Errors
    /// As for [`Host::start`].
    ///
    /// # Panics
    /// If the context does not belong to a test host.
    pub fn start_as<T, E: CalleeError>(
        &self,
        ctx: &Context,
        call: Call<T, E>,
    ) -> Result<TaskHandle<'_, T, E>, CallError<E>> {
        let client = ctx.link.client().expect("the context belongs to this test host");
        let call = call.into_raw().map_err(CallError::bad_arguments)?;
        Ok(self.handle(self.start_task(&client, call).map_err(Failure::read)?))
    }

    /// [Settles](Self::settle), and returns a grain's unfinished tasks, oldest first. Use it to reach the tasks that
    /// messages, schedules and other tasks have started.
    ///
    /// ```
    /// # use granary_sdk::{prelude::*, testing::Host};
    /// fn cancel_all<G: Grain>(host: &Host, key: &str) {
    ///     host.tasks::<G>(key).iter().for_each(|task| task.cancel());
    /// }
    /// ```
    pub fn tasks<G: Grain>(&self, key: &str) -> Vec<TaskHandle<'_>> {
        self.settle();
        let Some(grain) = name_of::<G>(key) else {
            return Vec::new();
        };
        let effects = self.local().effects(&grain);
        let tasks = effects
            .iter()
            .filter_map(|effects| effects.tasks())
            .flat_map(|tasks| tasks.unfinished());
        tasks.map(|(id, ..)| self.handle((grain.clone(), id))).collect()
    }

    /// Makes tasks see what they would see if their host crashed at every await:
    ///
    /// - [`Host::respond`] gets each request twice, with the same `Idempotency-Key`, and the first response is lost.
    /// - An [`at_most_once`](crate::effects::Request::at_most_once) request is sent once, and fails with `unknown`.
    /// - Each step is handed the results of the step before it again, which must have no effect.
    ///
    /// A native future cannot be copied, so no memory is discarded and restored, and no step runs twice. To test that,
    /// kill a real host with the `granary-testkit` crate.
    ///
    /// ```
    /// let host = granary_sdk::testing::Host::new().crash_at_every_await();
    /// ```
    #[must_use]
    pub fn crash_at_every_await(self) -> Self {
        self.notes().crashes_at_awaits = true;
        self
    }

    fn handle<T, E>(&self, name: TaskName) -> TaskHandle<'_, T, E> {
        TaskHandle {
            host: self,
            name,
            outcome: PhantomData,
        }
    }

    fn start_task(&self, client: &Client, call: RawCall) -> Result<TaskName, Failure> {
        #[derive(Deserialize)]
        struct Started {
            task: String,
        }

        let call = client.address(call, Code::BadArguments).map_err(failure)?;
        let (grain, method) = (call.grain.clone(), call.method.clone());
        let no_task = || {
            failure(CallFailure::before(
                Code::UnknownMethod,
                format!("{grain} has no `#[task]` method `{method}`"),
            ))
        };
        if client.describe(&call, |method| method.task) == Some(false) {
            return Err(no_task());
        }
        let reply = self
            .local()
            .call(call)
            .map_err(|refusal| failure(refusal.for_guest(true)))?;
        let id = serde_json::from_slice(&reply)
            .ok()
            .and_then(|it: Started| it.task.parse().ok());
        Ok((grain.clone(), id.ok_or_else(no_task)?))
    }
}

impl<T, E> TaskHandle<'_, T, E> {
    /// Returns the ID that the task sees as [`Task::id`](crate::tasks::Task::id).
    pub fn id(&self) -> String {
        self.name.1.to_string()
    }

    /// [Settles](Host::settle), and returns what the task waits for, in the order in which it began to. A task that
    /// has ended waits for nothing.
    ///
    /// ```
    /// use granary_sdk::testing::{TaskHandle, Waiting};
    ///
    /// fn assert_needs_approval(task: &TaskHandle) {
    ///     assert_eq!(task.waits(), [Waiting::Signal("approve".into())]);
    /// }
    /// ```
    pub fn waits(&self) -> Vec<Waiting> {
        self.host.settle();
        let Some(effects) = self.host.local().effects(&self.name.0) else {
            return Vec::new();
        };
        let waits = effects
            .tasks()
            .into_iter()
            .flat_map(|tasks| tasks.waits_of(self.name.1));
        let pending = waits.filter(|(_, wait)| wait.end.is_none() && !wait.is_withdrawn);
        let mut waits = Vec::from_iter(pending.filter_map(|(_, wait)| self.describe(wait, &effects)));
        // After an upgrade, the sleep of a restart point is the time at which the task starts again.
        let progress = effects.tasks().and_then(|tasks| tasks.progress.get(&self.name.1));
        let restarted = progress.filter(|it| !it.is_live && it.steps > 0 && it.end.is_none());
        waits.extend(restarted.and_then(|it| it.due_ms).map(Waiting::sleep));
        waits
    }

    /// [Cancels](crate::tasks#cancellation) the task and those that only it awaits, and [settles](Host::settle).
    pub fn cancel(&self) {
        let work = SystemWork::Tasks(self.request(Control::Cancel));
        let cancelled = self.host.local().system::<Vec<TaskView>>(&self.name.0, work);
        cancelled.expect("an idle grain takes a control");
        self.host.settle();
    }

    /// Ends the task with the error `killed`, drops its future, and [settles](Host::settle).
    pub fn kill(&self) {
        let dropped = self.host.local().kill(&self.name.0, self.request(Control::Kill));
        if let Err(mut cause) = dropped.expect("an idle grain takes a control") {
            if cause.code == Code::Trap {
                cause
                    .detail
                    .insert_str(0, "a destructor of the killed task has panicked: ");
            }
            self.host
                .notes()
                .report_task(&self.name, DeliveryOutcome::TaskFailed, failure(cause));
        }
        self.host.settle();
    }

    fn request(&self, control: Control) -> TaskRequest {
        TaskRequest {
            filter: TaskFilter {
                id: Some(self.name.1),
                ..TaskFilter::default()
            },
            control: Some(control),
            is_brief: true,
        }
    }

    fn describe(&self, wait: &Wait, effects: &Effects) -> Option<Waiting> {
        Some(match wait.kind {
            WaitKind::Sleep => Waiting::sleep(wait.number),
            WaitKind::Signal => Waiting::Signal(wait.name.to_string()),
            WaitKind::Condition => Waiting::Condition,
            WaitKind::Call | WaitKind::Task => Waiting::Call(format!("{}/{}", wait.callee.as_ref()?, wait.name)),
            WaitKind::Fetch | WaitKind::Body => {
                Waiting::Fetch(requests::decode(&effects.fetches.get(&wait.number)?.head, &[]).url)
            }
            WaitKind::Url => Waiting::Url(self.host.notes().tasks.urls.get(&wait.name)?.clone()),
            WaitKind::Respond => Waiting::Respond,
        })
    }
}

impl Waiting {
    fn sleep(until_ms: u64) -> Self {
        Self::Sleep(UNIX_EPOCH + Duration::from_millis(until_ms))
    }
}

impl<T: DeserializeOwned, E: CalleeError> TaskHandle<'_, T, E> {
    /// [Settles](Host::settle), and returns the task's outcome, or `None` if it has not ended.
    pub fn result(&self) -> Option<Result<T, CallError<E>>> {
        self.host.settle();
        let outcome = self.host.notes().tasks.outcome(&self.name)?;
        self.host.notes().failures.see_task(&self.name);
        Some(Call::read(outcome))
    }
}
