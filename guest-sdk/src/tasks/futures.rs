//! The futures that [`Task`] returns. All of them are `Unpin`, and none borrows the handle.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::effects::{FetchResult, Response, millis};
use crate::{AnyError, Call, CallError, CalleeError, Grain};

use super::scope::{Condition, Restore, Scope};
use super::wait::Wait;
use super::{Task, WaitError};

/// The future of [`Task::sleep`] and [`Task::sleep_until`], which have examples.
#[derive(Debug)]
#[must_use = "a task's future does nothing unless it is awaited"]
pub struct Sleep(pub(super) Wait);

/// The future of [`Task::signal`], which has an example.
#[derive(Debug)]
#[must_use = "a task's future does nothing unless it is awaited"]
pub struct Signal<T>(pub(super) Wait, pub(super) PhantomData<fn() -> T>);

/// The future of [`Task::until`], which has an example.
#[must_use = "a task's future does nothing unless it is awaited"]
pub struct Until<G> {
    pub(super) wait: Wait,
    pub(super) task: Task<G>,
    pub(super) condition: Condition,
}

/// The future of a call through [`Task::grain`] or [`Task::run`], which have examples.
#[derive(Debug)]
#[must_use = "a task's call is not made unless it is awaited"]
pub struct PendingCall<T, E = AnyError>(pub(super) Wait, pub(super) PhantomData<fn() -> (T, E)>);

/// The future of [`Task::fetch`], which has an example.
#[derive(Debug)]
#[must_use = "a task's request is not sent unless it is awaited"]
pub struct PendingFetch(pub(super) Wait);

/// The future of [`Task::timeout`], which has an example.
#[derive(Debug)]
#[must_use = "a task's future does nothing unless it is awaited"]
pub struct Timeout<F> {
    /// `None` once it has completed or the time has run out.
    pub(super) future: Option<Pin<Box<F>>>,
    pub(super) timer: Shield<Sleep>,
}

/// The future of [`Task::shield`], which has an example.
#[derive(Debug)]
#[must_use = "a task's future does nothing unless it is awaited"]
pub struct Shield<F> {
    pub(super) scope: Rc<Scope>,
    pub(super) future: Pin<Box<F>>,
}

impl Sleep {
    /// Makes this wait a [restart point](super#deploys): an upgrade may drop the task here, and start its method again
    /// on the new code with `args`. `args` is a tuple with one value per parameter, or `()`.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use granary_sdk::{prelude::*, tasks::{Task, WaitError}};
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # pub struct Subscription;
    /// #[grain]
    /// impl Subscription {
    ///     #[task]
    ///     pub async fn bill(task: Task<Self>, mut month: u32) -> Result<(), WaitError> {
    ///         loop {
    ///             month += 1;
    ///             task.sleep(Duration::from_secs(30 * 86_400)).restart_with((month,)).await?;
    ///         }
    ///     }
    /// }
    /// ```
    ///
    /// The task starts again when the sleep would have ended. If another wait could end before it, the sleep counts only
    /// once it has won that race. No restart point counts while the task waits for a call or a request, or once it has been
    /// cancelled.
    ///
    /// The wait fails with `bad_arguments` if `args` is not a tuple.
    ///
    /// # Panics
    /// If the future has already been polled.
    #[track_caller]
    pub fn restart_with(mut self, args: impl Serialize) -> Self {
        self.0.restart_with(&args);
        self
    }
}

impl<T> Signal<T> {
    /// Makes this wait a restart point, like [`Sleep::restart_with`]. The task starts again at once, and its other
    /// sleeps, signals and conditions need no mark. It is paused if it then acts before it waits again.
    #[track_caller]
    pub fn restart_with(mut self, args: impl Serialize) -> Self {
        self.0.restart_with(&args);
        self
    }
}

impl<G> Until<G> {
    /// Makes this wait a restart point, like [`Signal::restart_with`].
    #[track_caller]
    pub fn restart_with(mut self, args: impl Serialize) -> Self {
        self.wait.restart_with(&args);
        self
    }
}

impl<T, E> PendingCall<T, E> {
    /// Gives up after `duration`. The task then gets the last failure, and the call never runs afterwards. Without this, a
    /// task repeats a call [until it is repaired](super#failures). Zero allows one attempt.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use granary_sdk::{prelude::*, tasks::Task};
    /// async fn notify<G: Grain>(task: &Task<G>) -> Result<(), CallError> {
    ///     let call = Call::new("inbox", "alice", "add", &("Your order has shipped",));
    ///     task.run(call).retry_for(Duration::from_secs(3600)).await
    /// }
    /// ```
    ///
    /// # Panics
    /// If the future has already been polled.
    #[track_caller]
    pub fn retry_for(mut self, duration: Duration) -> Self {
        self.0.retry_for(millis(duration));
        self
    }
}

impl PendingFetch {
    /// Repeats the request under the same `Idempotency-Key` after a network error or a status of 408, 429 or 5xx, for at most
    /// twelve hours. The task then gets the last result. With zero, a missing origin or secret fails at once instead of
    /// waiting for an operator.
    ///
    /// # Panics
    /// If the future has already been polled.
    #[track_caller]
    pub fn retry_for(mut self, duration: Duration) -> Self {
        self.0.retry_for(millis(duration));
        self
    }
}

impl<F> Timeout<F> {
    /// Makes the timer a restart point, like [`Sleep::restart_with`]. It counts only if no other wait could end before
    /// it, so it has no effect while the inner future waits for a signal or a condition.
    ///
    /// Mark that signal or condition instead, which is enough: `task.timeout(left, signal.restart_with((due,)))`. The
    /// task then starts again at once, so pass the deadline as an argument.
    #[track_caller]
    pub fn restart_with(mut self, args: impl Serialize) -> Self {
        self.timer.future.0.restart_with(&args);
        self
    }
}

impl Future for Sleep {
    type Output = Result<(), WaitError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll(cx.waker(), None).map_ok(drop).map_err(WaitError::of)
    }
}

impl<T: DeserializeOwned> Future for Signal<T> {
    type Output = Result<T, WaitError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let json = ready!(self.0.poll(cx.waker(), None)).map_err(WaitError::of)?;
        Poll::Ready(decode(&json, "the signal's value"))
    }
}

impl<G: Grain> Future for Until<G> {
    type Output = Result<(), WaitError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { wait, task, condition } = &mut *self;
        if let Poll::Ready(ending) = wait.poll(cx.waker(), Some(condition)) {
            return Poll::Ready(ending.map(drop).map_err(WaitError::of));
        }
        // Evaluated again here, because another turn may have changed the state since the condition woke the task.
        if !task.with(|state| task.scope.holds(condition, state)) {
            return Poll::Pending;
        }
        wait.withdraw();
        task.scope.has_passed_condition.set(true);
        Poll::Ready(Ok(()))
    }
}

impl<G> fmt::Debug for Until<G> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Until").field(&self.wait).finish()
    }
}

impl<T: DeserializeOwned, E: CalleeError> Future for PendingCall<T, E> {
    type Output = Result<T, CallError<E>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let ending = ready!(self.0.poll(cx.waker(), None));
        Poll::Ready(Call::read(ending.map(String::into_bytes)))
    }
}

impl Future for PendingFetch {
    type Output = Result<Response, WaitError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let json = ready!(self.0.poll(cx.waker(), None)).map_err(WaitError::of)?;
        let result: FetchResult = decode(&json, "the HTTP response")?;
        Poll::Ready(result.map_err(WaitError::from))
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, WaitError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let future = self
            .future
            .as_mut()
            .expect("a timeout is not polled after it has completed");
        let result = match future.as_mut().poll(cx) {
            Poll::Ready(output) => Ok(output),
            Poll::Pending => ready!(Pin::new(&mut self.timer).poll(cx)).and_then(|()| Err(WaitError::timeout())),
        };
        // At once, because a loser that stays pending would take the next signal.
        self.future = None;
        self.timer.future.0.withdraw();
        Poll::Ready(result)
    }
}

impl<F: Future> Future for Shield<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { scope, future } = &mut *self;
        scope.assert_running();
        let _shielded = Restore::set(&scope.is_shielded, true);
        future.as_mut().poll(cx)
    }
}

pub(super) fn decode<T: DeserializeOwned>(json: &str, what: &str) -> Result<T, WaitError> {
    serde_json::from_str(json).map_err(|error| {
        let why = format!("{what} does not match the type that the task expects: {error}");
        WaitError::new(CallError::<AnyError>::BAD_REPLY, why)
    })
}
