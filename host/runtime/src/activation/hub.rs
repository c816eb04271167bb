//! Where this host's activations leave notices for the hosts that follow their grains, including this one.
//!
//! It outlives activations, so a follower needs no grain in memory. **Not here:** the rules (`granary_grain::events::stream`).

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_base::clock::Clock;
use granary_core::id::GrainId;
use granary_core::time::Time;
use granary_grain::events::stream::{Notice, SessionId, SessionRequest, Sessions};
use tokio::sync::Notify;

/// How long a poll waits for a notice.
const POLL_WAIT: Duration = Duration::from_secs(1);
/// The same on a host that is stopping, which waits for open polls.
const STOPPING_POLL_WAIT: Duration = Duration::from_millis(20);

/// The sessions of the hosts that follow grains through this one.
#[derive(Debug, Default)]
pub struct Hub {
    /// Lets commits skip the lock while nobody follows anything.
    has_interests: AtomicBool,
    state: Mutex<State>,
    /// Each request of another host holds a clone while it is served.
    peer_requests: Arc<()>,
}

#[derive(Debug, Default)]
struct State {
    sessions: Sessions,
    polls: HashMap<SessionId, Arc<Notify>>,
    is_stopping: bool,
}

impl Hub {
    /// Passes a notice to the grain's followers. Never blocks, and may be called under a driver's lock.
    pub fn notify(&self, grain: GrainId, notice: &Notice) {
        if self.has_interests.load(Ordering::Acquire) {
            let State { sessions, polls, .. } = &mut *self.lock();
            sessions.notify(grain, notice, |id| {
                polls.get(&id).iter().for_each(|poll| poll.notify_one())
            });
        }
    }

    /// Answers a following host.
    pub async fn serve(&self, clock: Clock, request: &SessionRequest) -> Option<Vec<(GrainId, Notice)>> {
        let (poll, wait) = {
            let mut state = self.lock();
            let notices = state.sessions.handle(clock.time(), request)?;
            self.note_interests(&state);
            if !notices.is_empty() || !matches!(request, SessionRequest::Poll(_)) {
                return Some(notices);
            }
            let wait = if state.is_stopping {
                STOPPING_POLL_WAIT
            } else {
                POLL_WAIT
            };
            (state.polls.entry(request.session()).or_default().clone(), wait)
        };
        let _ = tokio::time::timeout(wait, poll.notified()).await;
        self.lock().sessions.handle(clock.time(), request)
    }

    /// [`Hub::serve`] for another host.
    pub async fn serve_peer(&self, clock: Clock, request: &SessionRequest) -> Option<Vec<(GrainId, Notice)>> {
        let _counted = self.peer_requests.clone();
        self.serve(clock, request).await
    }

    /// The requests of other hosts that are being served. A follower always has a poll open.
    pub fn peer_requests(&self) -> usize {
        Arc::strong_count(&self.peer_requests) - 1
    }

    /// Ends the sessions whose leases have run out.
    pub fn expire(&self, now: Time) {
        let state = &mut *self.lock();
        state.sessions.expire(now);
        state.polls.retain(|id, _| state.sessions.has(*id));
        self.note_interests(state);
    }

    /// Keeps polls from delaying the host's stop. Sessions go on until then, since grains still commit.
    pub(crate) fn hurry(&self) {
        let mut state = self.lock();
        state.is_stopping = true;
        state.polls.values().for_each(|poll| poll.notify_one());
    }

    fn note_interests(&self, state: &State) {
        let has_interests = state.sessions.has_interests();
        self.has_interests.store(has_interests, Ordering::Release);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }
}
