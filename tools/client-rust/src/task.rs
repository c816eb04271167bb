//! The handle of a task, which waits for its outcome by long polling.

use std::marker::PhantomData;
use std::time::Duration;

use granary_sdk::{AnyError, CalleeError, Committed};
use hyper::body::Bytes;
use hyper::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until};

use crate::error::Problem;
use crate::exchange::{Effect, Exchange};
use crate::request::decode;
use crate::{Client, Error};

/// How long a host may hold a request. Below the idle timeouts of common proxies.
const POLL_TIMEOUT: Duration = Duration::from_secs(25);
/// A host that does not wait, such as one that is stopping, is not polled in a busy loop.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A task that returns `T` or fails with `E`. Dropping the handle leaves the task running.
#[derive(Debug)]
pub struct Task<T, E = AnyError> {
    client: Client,
    /// The type, the key and the task's ID.
    name: [String; 3],
    /// Set if the task had ended when its start was acknowledged.
    outcome: Option<Result<Bytes, Problem>>,
    types: PhantomData<fn() -> Result<T, E>>,
}

/// A task as its host lists it.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct TaskStatus {
    /// The task's ID.
    pub id: String,
    /// The method that it runs.
    pub method: String,
    /// `queued`, `running`, `waiting`, `paused`, `completed` or `failed`.
    pub state: String,
    /// The revision of its last step.
    pub revision: u64,
    /// The number of its turns so far.
    pub steps: u64,
    /// The first things that it waits for.
    pub waits: Vec<Wait>,
    /// Since when it is paused, or waits for a call or request that keeps failing.
    pub stalled_since: Option<String>,
    /// The group whose limit applies to it.
    pub group: Option<String>,
}

/// Something that a task waits for.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct Wait {
    /// Such as `sleep`, `signal`, `call` or `fetch`.
    pub kind: String,
    /// Such as a signal's name. End users see only those.
    pub label: Option<String>,
    /// How many attempts of a call or request have begun, once one has failed.
    pub attempts: Option<u32>,
    /// Why the last attempt has failed. End users do not see it.
    pub error: Option<String>,
    /// When the next attempt is due.
    pub next_attempt: Option<String>,
}

impl<T, E> Task<T, E> {
    pub(crate) fn new(client: &Client, name: [&str; 3], outcome: Option<Result<Bytes, Problem>>) -> Self {
        Self {
            client: client.clone(),
            name: name.map(str::to_owned),
            outcome,
            types: PhantomData,
        }
    }

    /// The ID, with which [`Client::task`] attaches to the task for as long as the host keeps its result.
    pub fn id(&self) -> &str {
        &self.name[2]
    }

    /// Waits until the task has ended, without a time limit and through restarts and failovers.
    ///
    /// # Errors
    /// The task's own error, `cancelled`, `killed`, or `unknown_task` once its result has expired.
    pub async fn result(&self) -> Result<T, Error<E>>
    where
        T: DeserializeOwned,
        E: CalleeError,
    {
        let json = self.wait(Duration::MAX).await.map_err(Problem::typed)?;
        decode(&json).map_err(|problem| self.named(problem.committed(Committed::Yes)).typed())
    }

    /// Returns what the task is doing.
    ///
    /// # Errors
    /// `unknown_task` once its result has expired.
    pub async fn status(&self) -> Result<TaskStatus, Error> {
        self.ask(self.exchange(Method::GET, None)).await
    }

    /// Asks the task to cancel. It may run its compensation before it ends, which [`result`](Self::result) awaits.
    ///
    /// # Errors
    /// `precondition_failed` if it has ended.
    pub async fn cancel(&self) -> Result<TaskStatus, Error> {
        let mut exchange = self.exchange(Method::POST, Some("cancel"));
        exchange.effect = Effect::Unkeyed;
        self.ask(exchange).await
    }

    async fn ask(&self, exchange: Exchange) -> Result<TaskStatus, Error> {
        let status = exchange.run(&self.client).await.and_then(|reply| decode(&reply.body));
        status.map_err(|problem| self.named(problem).untyped())
    }

    pub(crate) async fn wait(&self, timeout: Duration) -> Result<Bytes, Problem> {
        if let Some(outcome) = &self.outcome {
            return outcome.clone();
        }
        let (began, mut exchange) = (Instant::now(), self.exchange(Method::GET, Some("result")));
        exchange.attempt_timeout = POLL_TIMEOUT;
        loop {
            let polled = Instant::now();
            exchange.timeout = timeout.saturating_sub(began.elapsed());
            let problem = match exchange.run(&self.client).await {
                Ok(reply) if reply.status != StatusCode::ACCEPTED => return Ok(reply.body),
                Err(own) if own.task.is_some() => return Err(own),
                Ok(_) if began.elapsed() < timeout => {
                    sleep_until(polled + POLL_INTERVAL.min(exchange.timeout)).await;
                    continue;
                }
                Err(problem) if &*problem.code != "deadline" => problem,
                _ => Problem::transient(
                    "deadline",
                    "the task has not ended within the timeout, and keeps running",
                ),
            };
            // Only the wait has failed, which says nothing about the task.
            return Err(self.named(problem.committed(Committed::Unknown)));
        }
    }

    fn exchange(&self, method: Method, action: Option<&str>) -> Exchange {
        let [grain_type, key, id] = &self.name;
        let mut exchange = Exchange::new(&self.client, method, &["tasks", grain_type, key, id]);
        exchange.path.extend(action.map(str::to_owned));
        exchange
    }

    fn named(&self, mut problem: Problem) -> Problem {
        problem.task = Some(self.id().to_owned());
        problem
    }
}

impl<T, E> Clone for Task<T, E> {
    fn clone(&self) -> Self {
        let [grain_type, key, id] = &self.name;
        Self::new(&self.client, [grain_type, key, id], self.outcome.clone())
    }
}
