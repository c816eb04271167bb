//! The handle through which a task reaches its grain's state and begins its waits.

use std::any::Any;
use std::cell::RefCell;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::de::DeserializeOwned;

use crate::call::CallTo;
use crate::effects::{Request, millis};
use crate::{Call, Context, Grain};

use super::futures::{PendingCall, PendingFetch, Shield, Signal, Sleep, Timeout, Until};
use super::protocol::{Kind, TaskCall, TaskRequest};
use super::response_stream::PendingStream;
use super::scope::{Scope, failure};
use super::wait::Wait;

/// The first parameter of a [`#[task]`](macro@crate::task) method. The [module](super) has an example.
///
/// | Purpose | Methods |
/// |---|---|
/// | State | [`with`](Self::with), [`until`](Self::until) |
/// | Time | [`sleep`](Self::sleep), [`sleep_until`](Self::sleep_until), [`timeout`](Self::timeout) |
/// | Input | [`signal`](Self::signal), and `url` with the feature `http` |
/// | Calls and HTTP | [`grain`](Self::grain), [`run`](Self::run), [`fetch`](Self::fetch), [`fetch_stream`](Self::fetch_stream) |
/// | Cancellation | [`shield`](Self::shield), [`is_cancelled`](Self::is_cancelled) |
/// | Identity | [`id`](Self::id) |
///
/// The handle dereferences to the task's [`Context`], so `task.key()`, `task.now()`, `task.send::<G>(key)` and the
/// other effects work as in a method. An effect commits with the step that records it.
///
/// # Panics
/// If the handle, a clone or one of its futures is used outside its own task.
pub struct Task<G> {
    pub(super) scope: Rc<Scope>,
    state: Rc<RefCell<Option<G>>>,
}

impl<G: Grain> Task<G> {
    pub(super) fn new(scope: Rc<Scope>, state: Rc<RefCell<Option<G>>>) -> Self {
        Self { scope, state }
    }

    /// Returns the task's ID, by which clients attach to it and address signals to it.
    ///
    /// ```
    /// # use granary_sdk::{prelude::*, tasks::Task};
    /// fn approval_link<G: Grain>(task: &Task<G>) -> String {
    ///     format!("https://app.example/approve/{}?task={}", task.key(), task.id())
    /// }
    /// ```
    pub fn id(&self) -> &str {
        &self.scope.id
    }

    /// Returns the task's context. Its caller and request ID are those of the call that started the task.
    ///
    /// Synchronous calls through it may only read. Use [`Task::grain`] for any other call.
    ///
    /// ```
    /// # use granary_sdk::{prelude::*, tasks::Task};
    /// # fn audit(_: &Context, _: &str) {}
    /// fn note_start<G: Grain>(task: &Task<G>) {
    ///     audit(task.context(), "started");
    /// }
    /// ```
    #[track_caller]
    pub fn context(&self) -> &Context {
        self.scope.assert_running();
        &self.scope.ctx
    }

    /// Runs `access` on the grain's state. Other calls can change the state at every await, so no borrow outlasts it.
    ///
    /// ```
    /// # use granary_sdk::{prelude::*, tasks::Task};
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # pub struct Order { attempts: u32 }
    /// # #[grain]
    /// # impl Order { pub fn touch(&mut self) {} }
    /// fn count_attempt(task: &Task<Order>) -> u32 {
    ///     task.with(|order| {
    ///         order.attempts += 1;
    ///         order.attempts
    ///     })
    /// }
    /// ```
    ///
    /// # Panics
    /// If it is called inside another `with`.
    #[track_caller]
    pub fn with<R>(&self, access: impl FnOnce(&mut G) -> R) -> R {
        self.scope.assert_running();
        let Ok(mut state) = self.state.try_borrow_mut() else {
            panic!("`task.with` was called inside `task.with`: use the state that the outer closure has");
        };
        access(state.as_mut().expect("a running task has the grain's state"))
    }

    /// Waits until `condition` holds for the state. It holds when the task continues.
    ///
    /// The condition is evaluated after every writing turn of the grain, as part of that turn. It must be quick, must
    /// not panic, and can use only the state and the values that it captures.
    ///
    /// ```
    /// # use granary_sdk::{prelude::*, tasks::{Task, WaitError}};
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # pub struct Poll { votes: u32 }
    /// # #[grain]
    /// # impl Poll { pub fn vote(&mut self) { self.votes += 1; } }
    /// async fn quorum(task: &Task<Poll>, needed: u32) -> Result<(), WaitError> {
    ///     task.until(move |poll| poll.votes >= needed).await
    /// }
    /// ```
    #[track_caller]
    pub fn until(&self, condition: impl Fn(&G) -> bool + 'static) -> Until<G> {
        Until {
            wait: Wait::new(&self.scope, Ok(Kind::Condition)),
            task: self.clone(),
            condition: Rc::new(move |state: &dyn Any| state.downcast_ref().is_some_and(&condition)),
        }
    }

    /// Waits for `duration`, counted from this call. The grain need not stay in memory meanwhile.
    ///
    /// A sleep of zero ends the step, so it makes the changes so far durable and lets other calls run.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use granary_sdk::{prelude::*, tasks::{Task, WaitError}};
    /// async fn cool_off<G: Grain>(task: &Task<G>) -> Result<(), WaitError> {
    ///     task.sleep(Duration::from_secs(3 * 86_400)).await
    /// }
    /// ```
    #[track_caller]
    pub fn sleep(&self, duration: Duration) -> Sleep {
        let now = since_epoch(self.now());
        // Rounding up would make a sleep of zero wait for the next millisecond.
        self.sleep_until_ms(match duration.is_zero() {
            true => u64::try_from(now.as_millis()).unwrap_or(u64::MAX),
            false => millis(now.saturating_add(duration)),
        })
    }

    /// Waits until a wall-clock time. A time in the past is like a [sleep](Self::sleep) of zero.
    ///
    /// ```
    /// # use std::time::{Duration, UNIX_EPOCH};
    /// # use granary_sdk::{prelude::*, tasks::{Task, WaitError}};
    /// async fn await_launch<G: Grain>(task: &Task<G>, unix_seconds: u64) -> Result<(), WaitError> {
    ///     task.sleep_until(UNIX_EPOCH + Duration::from_secs(unix_seconds)).await
    /// }
    /// ```
    #[track_caller]
    pub fn sleep_until(&self, time: SystemTime) -> Sleep {
        self.sleep_until_ms(millis(since_epoch(time)))
    }

    #[track_caller]
    fn sleep_until_ms(&self, until_ms: u64) -> Sleep {
        // The start of the year 9999, so that `Duration::MAX` is a time that the host accepts.
        const LATEST_MS: u64 = 253_370_764_800_000;
        let until_ms = until_ms.min(LATEST_MS);
        Sleep(Wait::new(&self.scope, Ok(Kind::Sleep(until_ms))))
    }

    /// Waits for the next value of the [`#[signal]`](macro@crate::signal) method of this name. A signal that arrived
    /// earlier is queued, so none is missed.
    ///
    /// ```
    /// # use granary_sdk::{prelude::*, tasks::{Task, WaitError}};
    /// async fn approver<G: Grain>(task: &Task<G>) -> Result<String, WaitError> {
    ///     task.signal("approve").await
    /// }
    /// ```
    ///
    /// The wait fails with `unknown_method` if the type has no such signal, and with `bad_reply` if the value is not
    /// a `T`.
    #[track_caller]
    pub fn signal<T: DeserializeOwned>(&self, name: impl Into<String>) -> Signal<T> {
        let kind = Kind::Signal(name.into());
        Signal(Wait::new(&self.scope, Ok(kind)), PhantomData)
    }

    /// Awaits `future` for at most `duration`. After that, it drops the future and fails with `timeout`.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use granary_sdk::{prelude::*, tasks::{Task, WaitError}};
    /// async fn approver<G: Grain>(task: &Task<G>) -> Result<Option<String>, WaitError> {
    ///     match task.timeout(Duration::from_secs(900), task.signal("approve")).await {
    ///         Err(error) if error.is_timeout() => Ok(None),
    ///         other => other?.map(Some),
    ///     }
    /// }
    /// ```
    ///
    /// Cancellation affects only the inner future. A call that has timed out may still take effect.
    #[track_caller]
    pub fn timeout<F: IntoFuture>(&self, duration: Duration, future: F) -> Timeout<F::IntoFuture> {
        Timeout {
            future: Some(Box::pin(future.into_future())),
            timer: self.shield(self.sleep(duration)),
        }
    }

    /// Returns a typed client whose methods return futures. It has all methods of `H`, and a call of a task method
    /// waits for that task's outcome.
    ///
    /// A call is a message with a reply: it is sent when the step commits, takes effect once, and cannot deadlock.
    /// Dropping its future after that step does not recall it.
    ///
    /// ```
    /// # use granary_sdk::{prelude::*, tasks::Task};
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # pub struct Counter { value: i64 }
    /// # #[grain]
    /// # impl Counter {
    /// #     pub fn add(&mut self, n: i64) -> i64 { self.value += n; self.value }
    /// # }
    /// async fn count_visit<G: Grain>(task: &Task<G>) -> Result<i64, CallError> {
    ///     task.grain::<Counter>("visits").add(1).await
    /// }
    /// ```
    #[track_caller]
    pub fn grain<H: Grain>(&self, key: impl Into<String>) -> H::TaskClient {
        self.scope.assert_running();
        From::from(TaskTarget {
            scope: Rc::clone(&self.scope),
            to: CallTo::new::<H>(key.into()),
        })
    }

    /// Makes a prepared or untyped call, like [`Task::grain`].
    ///
    /// ```
    /// # use granary_sdk::{prelude::*, tasks::Task};
    /// async fn add_five<G: Grain>(task: &Task<G>) -> Result<i64, CallError> {
    ///     task.run(Call::new("counter", "alice", "add", &(5,))).await
    /// }
    /// ```
    #[track_caller]
    pub fn run<T, E>(&self, call: Call<T, E>) -> PendingCall<T, E> {
        pending_call(&self.scope, call)
    }

    /// Sends an HTTP request and waits for the response, whatever its status.
    ///
    /// After a crash the request is sent again with the same `Idempotency-Key` header, unless it is
    /// [`at_most_once`](Request::at_most_once). Dropping the future cancels the request.
    ///
    /// ```
    /// # use granary_sdk::{effects::Request, prelude::*, tasks::{Task, WaitError}};
    /// async fn charge<G: Grain>(task: &Task<G>, cents: u64) -> Result<bool, WaitError> {
    ///     let request = Request::post("https://payments.example/charges").json(&cents);
    ///     Ok(task.fetch(request).await?.is_success())
    /// }
    /// ```
    ///
    /// The error has the code of a [`FetchError`](crate::effects::FetchError), or `bad_request` for an invalid request.
    /// A type can reach only the origins that an operator has allowed with `granary origin allow`.
    #[track_caller]
    pub fn fetch(&self, request: Request) -> PendingFetch {
        PendingFetch(self.request(request, false))
    }

    /// Like [`Task::fetch`], but waits only for the response's head, so that the task reads the body while it arrives.
    ///
    /// Once the head has arrived, the request is never sent again. If the host crashes after that, the next read fails.
    ///
    /// ```
    /// # use granary_sdk::{effects::{Request, Response}, prelude::*, tasks::{Task, WaitError}};
    /// #[derive(Default, Serialize, Deserialize)]
    /// pub struct Story {
    ///     text: String,
    /// }
    ///
    /// #[grain]
    /// impl Story {
    ///     #[task]
    ///     pub async fn write(task: Task<Self>) -> Result<(), WaitError> {
    ///         let mut response = task.fetch_stream(Request::post("https://model.example/stories")).await?;
    ///         while let Some(event) = response.next_event().await? {
    ///             task.with(|story| story.text += &event.data);
    ///         }
    ///         Ok(())
    ///     }
    /// }
    ///
    /// let host = granary_sdk::testing::Host::new().with::<Story>();
    /// let task = host.start(host.prepare::<Story>("s").write()).unwrap();
    /// let body = host.respond_stream(Response::new(200, ""));
    /// body.write("data: Once\n\n");
    /// assert_eq!(host.state("s", |story: &Story| story.text.clone()).unwrap(), "Once");
    /// body.end();
    /// assert_eq!(task.result(), Some(Ok(())));
    /// ```
    #[track_caller]
    pub fn fetch_stream(&self, request: Request) -> PendingStream {
        PendingStream {
            wait: self.request(request, true),
            scope: Rc::clone(&self.scope),
        }
    }

    #[track_caller]
    fn request(&self, mut request: Request, is_streamed: bool) -> Wait {
        request.is_streamed = is_streamed;
        let checked = request.check().map_err(|error| failure(&error.code, error.message));
        let kind = checked.map(|()| {
            Kind::Fetch(TaskRequest {
                head: serde_json::to_string(&request).expect("a request is made of strings and numbers"),
                body: request.body,
            })
        });
        Wait::new(&self.scope, kind)
    }

    /// Protects the waits that `future` begins from [cancellation](super#cancellation). The cancellation stays pending
    /// for the first wait outside a shield.
    ///
    /// ```
    /// # use granary_sdk::{effects::Request, prelude::*, tasks::{Task, WaitError}};
    /// async fn refund<G: Grain>(task: &Task<G>) -> Result<(), WaitError> {
    ///     task.shield(task.fetch(Request::post("https://payments.example/refunds"))).await?;
    ///     Ok(())
    /// }
    /// ```
    #[track_caller]
    pub fn shield<F: IntoFuture>(&self, future: F) -> Shield<F::IntoFuture> {
        self.scope.assert_running();
        Shield {
            scope: Rc::clone(&self.scope),
            future: Box::pin(future.into_future()),
        }
    }

    /// Returns whether the task has ever been asked to cancel, even if no wait has failed yet. In that case the next
    /// wait still fails, so one that compensates needs [`shield`](Self::shield).
    ///
    /// ```
    /// # use granary_sdk::{prelude::*, tasks::Task};
    /// fn reason<G: Grain>(task: &Task<G>) -> &'static str {
    ///     if task.is_cancelled() { "cancelled" } else { "failed" }
    /// }
    /// ```
    #[track_caller]
    pub fn is_cancelled(&self) -> bool {
        self.scope.assert_running();
        self.scope.is_cancelled()
    }
}

impl<G: Grain> Deref for Task<G> {
    type Target = Context;

    #[track_caller]
    fn deref(&self) -> &Context {
        self.context()
    }
}

impl<G> Clone for Task<G> {
    fn clone(&self) -> Self {
        Self {
            scope: Rc::clone(&self.scope),
            state: Rc::clone(&self.state),
        }
    }
}

impl<G> fmt::Debug for Task<G> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Task").field(&self.scope.id).finish()
    }
}

/// The calling task and the callee of a generated [`Grain::TaskClient`].
#[derive(Debug, Clone)]
pub struct TaskTarget {
    scope: Rc<Scope>,
    to: CallTo,
}

impl TaskTarget {
    /// The callee.
    pub fn to(&self) -> &CallTo {
        &self.to
    }

    /// The future of a call.
    pub fn run<T, E>(&self, call: Call<T, E>) -> PendingCall<T, E> {
        pending_call(&self.scope, call)
    }
}

#[track_caller]
fn pending_call<T, E>(scope: &Rc<Scope>, call: Call<T, E>) -> PendingCall<T, E> {
    let kind = call.into_raw().and_then(|call| {
        Ok(Kind::Call(TaskCall {
            grain_type: call.grain_type,
            key: call.key,
            method: call.method,
            args: String::from_utf8(call.args).map_err(|_| "the arguments must be UTF-8 JSON")?,
        }))
    });
    let kind = kind.map_err(|why| failure("bad_arguments", why));
    PendingCall(Wait::new(scope, kind), PhantomData)
}

fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}
