//! A queue whose length stays the same, because each job adds another.

use std::time::Duration;

use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;
use granary_sdk::tasks::Task;

/// Runs three jobs at a time.
#[derive(Default, Serialize, Deserialize)]
pub struct Queue;

#[grain]
impl Queue {
    /// Adds jobs.
    pub fn fill(&mut self, ctx: &Context, count: u32) -> Result<(), EffectError> {
        (0..count).try_for_each(|_| ctx.send::<Self>(ctx.key()).job())
    }

    /// A job of two steps.
    #[task(group = "jobs", limit = 3)]
    pub async fn job(task: Task<Self>) -> Result<(), String> {
        task.sleep(Duration::ZERO).await?;
        let ctx = task.context();
        Ok(ctx.send::<Self>(ctx.key()).job()?)
    }
}

granary_sdk::export!(Queue);
