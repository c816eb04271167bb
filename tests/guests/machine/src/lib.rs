//! The type `machine`, whose tasks run scripts. With the feature `second`, this is its revision `machine-2`,
//! which has a bug, and with `workflow` it is the type `saga`.

use std::time::Duration;

use futures_util::future::{self, LocalBoxFuture};
use granary_sdk::effects::Request;
use granary_sdk::prelude::*;
use granary_sdk::serde_json::{Value, json};
use granary_sdk::tasks::Task;

const VERSION: u32 = if cfg!(feature = "second") { 2 } else { 1 };

/// An account that also runs scripts.
#[derive(Default, Serialize, Deserialize)]
pub struct Machine {
    /// What charges and scripts have noted.
    notes: Vec<i64>,
    is_open: bool,
    is_broken: bool,
}

/// One step of a script. Most add a value to its output, or the code of their failure.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Calls a method by its type, key and name, with arguments and perhaps a `retry_for` in milliseconds.
    Call(String, String, String, Value, Option<u64>),
    /// Posts to a URL, perhaps with a `retry_for`, and outputs the status.
    Post(String, Option<u64>),
    /// Sleeps for so many milliseconds.
    Sleep(u64),
    /// Outputs the value of the next signal `paid`.
    Signal,
    /// Waits until the machine is open, and closes it.
    Pass,
    /// Adds to the notes.
    Note(i64),
    /// Runs scripts concurrently.
    All(Vec<Vec<Step>>),
    /// Runs the first script up to a failure, and in that case the second.
    Saga(Vec<Step>, Vec<Step>),
    /// Makes the wait of a `sleep` or `signal` a restart point, whose script is this one.
    Restart(Box<Step>, Vec<Step>),
    /// Races a signal with a sleep that is such a restart point.
    RestartOnTimeout(u64, Vec<Step>),
    /// Like that, but the signal is the restart point.
    RestartInRace(u64, Vec<Step>),
    /// Cancels the workflow of a `saga`, if this is one too.
    Cancel(String),
    /// Outputs so many bytes.
    Pad(usize),
    /// Outputs which code runs.
    Version,
    /// Panics while the machine is broken.
    Check,
    /// Ends the task with the code of a wait's failure.
    Fail,
}

#[cfg_attr(feature = "workflow", grain(name = "saga", workflow, task_retention = "2s"))]
#[cfg_attr(not(feature = "workflow"), grain(name = "machine", task_drain = "1s"))]
impl Machine {
    /// Runs a script, and returns its output.
    #[task]
    pub async fn run(task: Task<Self>, script: Vec<Step>) -> Result<Vec<Value>, CallError> {
        run(&task, script).await
    }

    /// Like `run`, one at a time.
    #[task(group = "power")]
    pub async fn exclusive(task: Task<Self>, script: Vec<Step>) -> Result<Vec<Value>, CallError> {
        run(&task, script).await
    }

    /// Like `run`, three at a time.
    #[task(group = "pool", limit = 3)]
    pub async fn pooled(task: Task<Self>, script: Vec<Step>) -> Result<Vec<Value>, CallError> {
        run(&task, script).await
    }

    /// Charges the machine with this grain's key and posts to `url`, once in each of the periods from `period` to `last`.
    #[task]
    pub async fn bill(task: Task<Self>, period: i64, last: i64, url: String, ms: u64) -> Result<(), CallError> {
        let key = task.context().key().to_owned();
        for period in period..=last {
            task.run(Call::<()>::new("machine", &key, "charge", &(period,))).await?;
            let receipt = task.fetch(Request::post(&url).body(format!("{key} {period}")));
            let status = receipt.retry_for(Duration::from_secs(3600)).await?.status;
            assert_eq!(status, 200);
            let pause = task.sleep(Duration::from_millis(ms));
            pause.restart_with((period + 1, last, &url, ms)).await?;
        }
        Ok(())
    }

    /// Notes a charge, and declines one of 0. It panics in `machine-2`, and if it is positive and the machine broken.
    pub fn charge(&mut self, cents: i64) -> Result<(), String> {
        self.notes.push(cents);
        assert!(VERSION == 1 && (cents < 0 || !self.is_broken), "cannot charge");
        if cents == 0 { Err("declined".into()) } else { Ok(()) }
    }

    /// Charges another machine, and panics.
    #[non_atomic]
    pub fn charge_loosely(&mut self, ctx: &Context, cents: i64) {
        ctx.grain::<Self>("other").charge(cents).expect("the other one works");
        panic!("cannot charge");
    }

    /// Exists only in `machine-2`.
    #[cfg(feature = "second")]
    pub fn novelty(&mut self) {}

    /// Notes a payment, and passes it on.
    #[signal]
    pub fn paid(&mut self, cents: i64) {
        self.notes.push(cents);
    }

    /// Lets one task pass.
    pub fn open(&mut self) {
        self.is_open = true;
    }

    /// Breaks or repairs the machine.
    pub fn set_broken(&mut self, is_broken: bool) {
        self.is_broken = is_broken;
    }

    /// Returns the notes.
    #[read]
    pub fn notes(&self) -> Vec<i64> {
        self.notes.clone()
    }
}

fn run(task: &Task<Machine>, script: Vec<Step>) -> LocalBoxFuture<'_, Result<Vec<Value>, CallError>> {
    Box::pin(async move {
        let mut output = Vec::new();
        for step in script {
            let is_caught = !matches!(step, Step::Fail);
            match take(task, step).await {
                Err(error) if is_caught => output.push(json!(error.code())),
                result => output.extend(result?),
            }
        }
        Ok(output)
    })
}

async fn take(task: &Task<Machine>, step: Step) -> Result<Option<Value>, CallError> {
    let ms = Duration::from_millis;
    match step {
        Step::Call(kind, key, method, args, retry_for) => {
            let call = task.run(Call::<Value>::new(&kind, &key, &method, &args));
            let call = retry_for.into_iter().fold(call, |call, it| call.retry_for(ms(it)));
            return call.await.map(Some);
        }
        Step::Post(url, retry_for) => {
            let fetch = task.fetch(Request::post(url));
            let fetch = retry_for.into_iter().fold(fetch, |fetch, it| fetch.retry_for(ms(it)));
            return Ok(Some(json!(fetch.await?.status)));
        }
        Step::Sleep(time) => task.sleep(ms(time)).await?,
        Step::Signal => return Ok(Some(task.signal("paid").await?)),
        Step::Pass => {
            task.until(|machine| machine.is_open).await?;
            task.with(|machine| machine.is_open = false);
        }
        Step::Note(note) => task.with(|machine| machine.notes.push(note)),
        Step::All(scripts) => {
            let outputs = future::try_join_all(scripts.into_iter().map(|script| run(task, script))).await?;
            return Ok(Some(json!(outputs.concat())));
        }
        Step::Saga(steps, compensation) => {
            for step in steps {
                if let Err(error) = Box::pin(take(task, step)).await {
                    let output = [vec![json!(error.code())], run(task, compensation).await?];
                    return Ok(Some(json!(output.concat())));
                }
            }
        }
        Step::Restart(wait, script) => match *wait {
            Step::Sleep(time) => task.sleep(ms(time)).restart_with((script,)).await?,
            _ => return Ok(Some(task.signal("paid").restart_with((script,)).await?)),
        },
        Step::RestartOnTimeout(time, script) => {
            let race = task.timeout(ms(time), task.signal("paid"));
            return Ok(Some(race.restart_with((script,)).await??));
        }
        Step::RestartInRace(time, script) => {
            return Ok(Some(
                task.timeout(ms(time), task.signal("paid").restart_with((script,)))
                    .await??,
            ));
        }
        Step::Cancel(key) => task.context().cancel::<Machine>(&key).expect("the key is valid"),
        Step::Pad(bytes) => return Ok(Some(json!("x".repeat(bytes)))),
        Step::Version => return Ok(Some(json!(VERSION))),
        Step::Check => assert!(!task.with(|machine| machine.is_broken), "the machine is broken"),
        Step::Fail => task.signal("absent").await?,
    }
    Ok(None)
}

granary_sdk::export!(Machine);
