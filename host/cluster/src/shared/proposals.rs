//! Commits on their way to the cluster task.
//!
//! While an append is in flight, further commits can only wait for it. Waking the task for each would cost two context
//! switches per call, so they gather here until it runs anyway. It takes them before the commands of each round, so no
//! later command of their activation overtakes them.

use std::sync::{Mutex, MutexGuard};

use granary_protocol::cluster::Input;
use granary_protocol::shared::FULL_BATCH;

#[derive(Default)]
pub(crate) struct Proposals(Mutex<State>);

#[derive(Default)]
struct State {
    queue: Vec<Input>,
    /// Whether the task is going to run without being woken again.
    is_coming: bool,
}

impl Proposals {
    /// Adds a proposal, and returns whether the task has to be woken.
    pub(crate) fn push(&self, proposal: Input) -> bool {
        let mut state = self.lock();
        state.queue.push(proposal);
        !std::mem::replace(&mut state.is_coming, true) || state.queue.len() == FULL_BATCH
    }

    /// Swaps the waiting proposals with an empty vector.
    pub(crate) fn take(&self, empty: &mut Vec<Input>) {
        std::mem::swap(&mut self.lock().queue, empty);
    }

    /// Called when a round ends. Returns whether another must follow at once, for proposals that woke nobody.
    pub(crate) fn end_round(&self, has_timer: bool) -> bool {
        let mut state = self.lock();
        let is_urgent = state.queue.len() >= if has_timer { FULL_BATCH } else { 1 };
        state.is_coming = has_timer || is_urgent;
        is_urgent
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic under this lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_task_is_woken_once_and_misses_nothing_that_comes_during_its_round() {
        let (proposals, mut taken) = (Proposals::default(), Vec::new());
        assert_eq!([(); 2].map(|()| proposals.push(Input::Wake)), [true, false]);
        proposals.take(&mut taken);
        assert_eq!(taken.len(), 2);
        assert!(!proposals.push(Input::Wake) && proposals.end_round(false));
        proposals.take(&mut Vec::new());
        assert!(!proposals.end_round(false) && proposals.push(Input::Wake));
    }

    #[test]
    fn a_task_with_a_timer_is_woken_only_for_a_full_batch() {
        let proposals = Proposals::default();
        assert!(!proposals.end_round(true));
        assert!((1..FULL_BATCH).all(|_| !proposals.push(Input::Wake)));
        assert!(!proposals.end_round(true) && proposals.push(Input::Wake) && proposals.end_round(true));
    }
}
