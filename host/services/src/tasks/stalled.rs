//! Counts the tasks that are paused or stalled. Each has a dead letter, so only the grains with those are asked.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use granary_base::boxed;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, GrainType};
use granary_core::system::{TaskRequest, TaskState, TaskView};

use super::{PAGE, TaskService};

/// Grains that are asked at a time. Each may have to be loaded.
const AT_ONCE: usize = 8;

/// The paused and stalled tasks of all types.
#[derive(Debug, Default)]
pub struct StalledTasks {
    pub types: BTreeMap<GrainType, Stalled>,
    /// Whether some grains have not been asked, or have not replied.
    pub has_more: bool,
}

/// Those of one type.
#[derive(Debug)]
pub struct Stalled {
    pub count: u64,
    /// The grain of the oldest, since when that has been stalled, and why.
    pub oldest: (GrainName, u64, String),
}

impl TaskService {
    /// Counts in the first page of grains with dead letters.
    #[boxed]
    pub async fn stalled(&self) -> Result<StalledTasks, CallFailure> {
        let grains = self.scheduler.dead_letter_grains(None).await?;
        let mut stalled = StalledTasks {
            has_more: grains.len() >= PAGE,
            ..StalledTasks::default()
        };
        let ask = |grain: GrainName| async move {
            let mut request = TaskRequest::default();
            request.filter.state = Some(TaskState::Stalled);
            (self.request(&grain, request).await, grain)
        };
        let mut replies = stream::iter(grains.into_iter().take(PAGE))
            .map(ask)
            .buffer_unordered(AT_ONCE);
        while let Some((views, grain)) = replies.next().await {
            match views {
                Ok(views) => {
                    stalled.has_more |= views.len() >= TaskRequest::PAGE;
                    views
                        .iter()
                        .filter_map(TaskView::stall)
                        .for_each(|stall| stalled.add(&grain, stall));
                }
                // Dead letters outlast their type, but tasks do not.
                Err(failure) => stalled.has_more |= failure.code != Code::UnknownType,
            }
        }
        Ok(stalled)
    }
}

impl StalledTasks {
    fn add(&mut self, grain: &GrainName, (since_ms, why): (u64, String)) {
        let this = (grain.clone(), since_ms, why);
        let first = || Stalled {
            count: 0,
            oldest: this.clone(),
        };
        let stalled = self.types.entry(grain.kind.clone()).or_insert_with(first);
        stalled.count += 1;
        if since_ms < stalled.oldest.1 {
            stalled.oldest = this;
        }
    }
}
