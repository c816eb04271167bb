//! The workflow type `job`, whose grains are deleted two seconds after their task has ended.

use std::time::Duration;

use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;
use granary_sdk::tasks::Task;

/// One run for each key.
#[derive(Default, Serialize, Deserialize)]
pub struct Job {
    stage: u32,
}

#[grain(workflow, delete_after = "2s")]
impl Job {
    /// Adds 1 to a `worker`, sleeps, and returns the worker's total.
    #[task]
    pub async fn run(task: Task<Self>, key: String, ms: u64) -> Result<i64, CallError> {
        task.with(|job| job.stage = 1);
        task.sleep(Duration::ZERO).await?;
        let add: Call<i64> = Call::new("worker", &key, "add", &(1,));
        let total = task.run(add).await?;
        task.with(|job| job.stage = 2);
        task.sleep(Duration::from_millis(ms)).await?;
        task.with(|job| job.stage = 3);
        Ok(total)
    }

    /// Starts `run` without waiting for it.
    pub fn launch(&mut self, ctx: &Context, key: String, ms: u64) -> Result<(), EffectError> {
        ctx.send::<Self>(ctx.key()).run(key, ms)
    }

    /// Returns 0 before the run, 1 once it has started, 2 after its call, and 3 when it has ended.
    #[read]
    pub fn stage(&self) -> u32 {
        self.stage
    }
}
