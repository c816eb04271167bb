//! The type `worker`, with every kind of task and wait. With the feature `second`, this is its revision `worker-2`.

use std::time::Duration;

use granary_sdk::effects::{EffectError, Request};
use granary_sdk::prelude::*;
use granary_sdk::serde_json::Value;
use granary_sdk::tasks::{Task, WaitError};

const VERSION: u32 = if cfg!(feature = "second") { 2 } else { 1 };
const DAY: Duration = Duration::from_secs(86_400);

/// A counter that tasks change.
#[derive(Default, Serialize, Deserialize)]
pub struct Worker {
    total: i64,
    open: bool,
    broken: bool,
}

/// The errors of a worker's methods.
#[derive(Debug, Serialize, Deserialize, JsonSchema, GrainError)]
#[serde(rename_all = "lowercase")]
pub enum Refusal {
    /// no
    #[status(409)]
    No,
    /// A wait has failed.
    #[from]
    Wait(WaitError),
}

/// Subtracts 1 when it is dropped, and then panics if the worker is broken.
struct Lease(Task<Worker>);

impl Drop for Lease {
    fn drop(&mut self) {
        self.0.with(|worker| {
            worker.total -= 1;
            assert!(!worker.broken, "the worker is broken");
        });
    }
}

#[grain(name = "worker", task_drain = "3s")]
impl Worker {
    /// Adds `n` and returns the total.
    pub fn add(&mut self, n: i64) -> i64 {
        self.total += n;
        self.total
    }

    /// Returns the total.
    #[read]
    pub fn get(&self) -> i64 {
        self.total
    }

    /// Returns which code answers.
    #[read]
    pub fn version(&self) -> u32 {
        VERSION
    }

    /// Lets `gate` continue.
    pub fn open(&mut self) {
        self.open = true;
    }

    /// Sets whether `fragile` panics.
    pub fn set_broken(&mut self, broken: bool) {
        self.broken = broken;
    }

    /// Returns an error of its own.
    pub fn refuse(&mut self) -> Result<(), Refusal> {
        Err(Refusal::No)
    }

    /// Starts `nap` of another worker by a message.
    pub fn launch(&mut self, ctx: &Context, key: String, ms: u64) -> Result<(), EffectError> {
        ctx.send::<Self>(key).nap(ms)
    }

    /// Calls a task synchronously, which the host must refuse.
    pub fn call_task(&mut self, ctx: &Context, key: String) -> Result<(), CallError> {
        ctx.call_raw("worker", &key, "nap", b"[0]").map(drop)
    }

    /// Passes `value` to `approval`.
    #[signal]
    #[users(key = "sub")]
    pub fn approve(&mut self, _value: String, _task: Option<String>) {}

    /// Adds 1, sleeps, adds 10, and returns which code has run.
    #[task]
    #[users(key = "sub")]
    pub async fn nap(task: Task<Self>, ms: u64) -> Result<u32, WaitError> {
        task.with(|worker| worker.total += 1);
        task.sleep(Duration::from_millis(ms)).await?;
        task.with(|worker| worker.total += 10);
        Ok(VERSION)
    }

    /// Returns the results of a worker's `add` and `get`.
    #[task]
    pub async fn relay(task: Task<Self>, key: String, n: i64) -> Result<[i64; 2], CallError> {
        let callee = task.grain::<Self>(key);
        Ok([callee.add(n).await?, callee.get().await?])
    }

    /// Calls a worker's method without arguments, and returns the code of the error, or `ok`.
    #[task]
    pub async fn relay_error(task: Task<Self>, key: String, method: String) -> String {
        let call: Call<Value> = Call::new("worker", &key, &method, &[(); 0]);
        let reply = task.run(call).await;
        reply.as_ref().map_or_else(CallError::code, |_| "ok").to_owned()
    }

    /// Calls any grain, and returns the result or the code of the error.
    #[task]
    pub async fn forward(
        task: Task<Self>,
        kind: String,
        key: String,
        method: String,
        args: Vec<Value>,
        retry_for_ms: Option<u64>,
    ) -> Value {
        let call = task.run(Call::<Value>::new(&kind, &key, &method, &args));
        let reply = match retry_for_ms {
            Some(ms) => call.retry_for(Duration::from_millis(ms)).await,
            None => call.await,
        };
        reply.unwrap_or_else(|error| error.code().into())
    }

    /// Awaits a worker's `nap`.
    #[task]
    pub async fn child(task: Task<Self>, key: String, ms: u64) -> Result<u32, CallError> {
        task.grain::<Self>(key).nap(ms).await
    }

    /// Returns the value of `approve`, or `null` after the timeout.
    #[task]
    #[users(key = "sub")]
    pub async fn approval(task: Task<Self>, timeout_ms: u64) -> Result<Option<String>, WaitError> {
        match task
            .timeout(Duration::from_millis(timeout_ms), task.signal("approve"))
            .await
        {
            Err(error) if error.is_timeout() => Ok(None),
            approval => approval?.map(Some),
        }
    }

    /// Waits for `open`, and returns the total.
    #[task]
    pub async fn gate(task: Task<Self>) -> Result<i64, WaitError> {
        task.until(|worker| worker.open).await?;
        Ok(task.with(|worker| worker.total))
    }

    /// Returns the body at a URL.
    #[task]
    pub async fn download(task: Task<Self>, url: String) -> Result<String, WaitError> {
        Ok(task.fetch(Request::get(url)).await?.text().into_owned())
    }

    /// Adds 1 in its second step, which panics while the worker is broken.
    #[task]
    pub async fn fragile(task: Task<Self>) -> Result<String, WaitError> {
        task.sleep(Duration::ZERO).await?;
        task.with(|worker| {
            worker.total += 1;
            assert!(!worker.broken, "the worker is broken");
        });
        Ok("done".to_owned())
    }

    /// Awaits what the host cannot see, as a task behind a lock does.
    #[task]
    pub async fn stalled(_task: Task<Self>) {
        std::future::pending().await
    }

    /// Returns an error of its own in its second step.
    #[task]
    pub async fn failing(task: Task<Self>) -> Result<(), Refusal> {
        task.sleep(Duration::ZERO).await?;
        Err(Refusal::No)
    }

    /// Adds 5 to a worker, and takes it back if it is cancelled within a day.
    #[task]
    pub async fn saga(task: Task<Self>, key: String) -> Result<(), CallError> {
        let callee = task.grain::<Self>(key);
        callee.add(5).await?;
        if let Err(error) = task.sleep(DAY).await {
            callee.add(-5).await?;
            return Err(error.into());
        }
        Ok(())
    }

    /// Adds the code's version every 100 ms, with a restart point.
    #[task]
    pub async fn ticker(task: Task<Self>, mut count: u64) -> Result<(), WaitError> {
        loop {
            task.with(|worker| worker.total += i64::from(VERSION));
            count += 1;
            task.sleep(Duration::from_millis(100)).restart_with((count,)).await?;
        }
    }

    /// Waits at a restart point, and subtracts the code's version if it is cancelled.
    #[task]
    pub async fn hold(task: Task<Self>) -> Result<(), WaitError> {
        let slept = task.sleep(DAY).restart_with([(); 0]).await;
        slept.inspect_err(|_| task.with(|worker| worker.total -= i64::from(VERSION)))
    }

    /// Adds 1 for as long as it waits for `open`, and holds a mebibyte meanwhile.
    #[task]
    pub async fn lease(task: Task<Self>) -> Result<usize, WaitError> {
        task.with(|worker| worker.total += 1);
        let (_lease, ballast) = (Lease(task.clone()), std::hint::black_box(vec![1_u8; 1 << 20]));
        task.until(|worker| worker.open).await?;
        Ok(ballast.len())
    }

    /// Adds 1 in each of `n` steps, and returns `n`.
    #[task]
    pub async fn steps(task: Task<Self>, n: u64) -> Result<u64, WaitError> {
        for _ in 0..n {
            task.with(|worker| worker.total += 1);
            task.sleep(Duration::ZERO).await?;
        }
        Ok(n)
    }

    /// Returns 1. End users may not start it.
    #[cfg(not(feature = "second"))]
    #[task]
    pub async fn opened(_task: Task<Self>) -> u32 {
        VERSION
    }

    /// Returns 2. End users may start it.
    #[cfg(feature = "second")]
    #[task]
    #[users(key = "sub")]
    pub async fn opened(_task: Task<Self>) -> u32 {
        VERSION
    }

    /// Waits for `approve`, and then awaits a call of `method` that another worker's task makes back to this one.
    #[task]
    pub async fn boomerang(task: Task<Self>, own: String, other: String, method: String) -> Result<String, CallError> {
        task.signal::<String>("approve").await?;
        task.grain::<Self>(other).relay_error(own, method).await
    }

    /// A method of the second revision only.
    #[cfg(feature = "second")]
    pub fn recent(&mut self) {}

    /// Exists only in the second revision, and returns 2.
    #[cfg(feature = "second")]
    #[task]
    pub async fn novel(_task: Task<Self>) -> u32 {
        VERSION
    }
}

granary_sdk::export!(Worker);
