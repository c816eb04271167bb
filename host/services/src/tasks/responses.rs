//! Waits for the tasks of HTTP handlers, whose clients neither know the task's ID nor can ask again.
//!
//! Anybody can start such a task, so none may stay behind and take up the grain's room for tasks.

use std::sync::Arc;
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_core::system::{Control, SystemWork, TaskFilter, TaskId, TaskRequest, TaskState, TaskView};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::TaskService;

/// How often a waiting request looks whether its task has been paused.
const PAUSE_CHECK: Duration = Duration::from_secs(1);

type Response = Result<Option<Vec<u8>>, CallFailure>;

impl TaskService {
    /// Returns a handler's result and then drops it, or returns `None` if there is none in time. Until then, a task that
    /// traps have paused is killed. Both also happen if this future is dropped.
    pub async fn take_response(self: &Arc<Self>, grain: &GrainName, id: TaskId, timeout: Duration) -> Response {
        let (this, grain, (sender, receiver)) = (self.clone(), grain.clone(), oneshot::channel());
        tokio::spawn(async move {
            let response = this.response(&grain, id, Instant::now() + timeout).await;
            let has_ended = !matches!(response, Ok(None));
            // The client may have left.
            let _ = sender.send(response);
            if has_ended {
                let release = SystemWork::Tasks(request(id, None, Some(Control::Release)));
                if let Err(failure) = this.host.calls.peek::<Vec<TaskView>>(&grain, release).await {
                    tracing::debug!(%grain, %id, %failure, "a handler's response stays until it expires");
                }
            }
        });
        receiver.await.unwrap_or_else(|_| Err(CallFailure::stopped()))
    }

    async fn response(&self, grain: &GrainName, id: TaskId, deadline: Instant) -> Response {
        // The wait goes on beside the checks, because starting it again would abandon a slow read of the result.
        let ended = self.wait(grain, id, deadline - Instant::now());
        let paused = async {
            let look = request(id, Some(TaskState::Paused), None);
            loop {
                tokio::time::sleep(PAUSE_CHECK).await;
                // A failure here is that of the wait too, which reports it.
                if self
                    .request(grain, look.clone())
                    .await
                    .is_ok_and(|found| !found.is_empty())
                {
                    return;
                }
            }
        };
        tokio::select! {
            reply = ended => reply?.map(|reply| reply.result).transpose(),
            () = paused => {
                tracing::warn!(%grain, %id, "killing the task of an HTTP handler, which keeps trapping");
                self.request(grain, request(id, None, Some(Control::Kill))).await?;
                Err(CallFailure::before(Code::Trap, "the handler's task kept trapping, and was killed"))
            }
        }
    }
}

fn request(id: TaskId, state: Option<TaskState>, control: Option<Control>) -> TaskRequest {
    TaskRequest {
        filter: TaskFilter {
            id: Some(id),
            state,
            ..TaskFilter::default()
        },
        control,
        is_brief: true,
    }
}
