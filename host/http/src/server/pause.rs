//! Pauses HTTP for a planned restart without making callers wait for somebody else's slow request.
//!
//! An attempt stops accepting, suspends idle connections and gives the work in progress a short grace period. If some
//! of it is slow, the host resumes serving until that work has ended, and then tries again. Only work that outlasts
//! the drain timeout is aborted.
//!
//! **Not here:** what happens during the pause (`granary_runtime::restart`).

use std::pin::pin;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};

use super::connections::Connections;
use crate::connection::Ending;
use crate::connection::listener::Listener;

/// The first attempt's grace period, which is what one slow request costs other callers. It doubles with each attempt,
/// so that a host on which all requests are slow soon succeeds as well.
const FIRST_GRACE: Duration = Duration::from_millis(100);
/// The longest grace period. The last attempt uses it, because that one aborts whatever does not finish.
const LAST_GRACE: Duration = Duration::from_secs(1);

/// Returns when all connections are suspended, closed, or to be aborted. `running_work` notes the work that is in
/// progress without a connection, and its future completes when that work has ended.
pub(super) async fn pause<L: Listener, W: Future<Output = ()>>(
    connections: &mut Connections<L::Stream>,
    listener: &mut L,
    running_work: impl Fn() -> W,
    drain_timeout: Duration,
) {
    let deadline = Instant::now() + drain_timeout;
    let mut grace = FIRST_GRACE;
    loop {
        let mut requests = pin!(connections.end(Ending::Restart));
        let mut has_requests = true;
        let idle = async {
            requests.as_mut().await;
            has_requests = false;
            running_work().await;
        };
        if timeout(grace, idle).await.is_ok() {
            return;
        }
        tracing::info!("the restart is waiting for slow requests or turns; the host keeps serving");
        // Noted before serving resumes: a busy grain might never be seen idle afterwards.
        let work = running_work();
        let slow = async {
            if has_requests {
                requests.await;
            }
            work.await;
        };
        let ended = connections.accept_until(listener, timeout_at(deadline, slow)).await;
        if ended.is_err() || Instant::now() >= deadline {
            tracing::warn!("the restart has stopped waiting for slow requests or turns");
            break;
        }
        grace = LAST_GRACE.min(2 * grace);
    }
    // This does not wait for the slow requests of earlier attempts, only for those that began since.
    let _ = timeout(LAST_GRACE, connections.end(Ending::Restart)).await;
}
