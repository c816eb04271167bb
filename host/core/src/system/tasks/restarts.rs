//! When a restart point counts.

use super::{TaskId, Tasks, Wait, WaitKind};

impl Tasks {
    /// The wait at which an upgrade may drop a task's function.
    pub fn restart_point(&self, task: TaskId) -> Option<&Wait> {
        let mut waits = self.awaited(task);
        let counts = restart_obstacle(waits.clone()).is_none() && waits.all(|wait| wait.end.is_none());
        self.marked_wait(task).filter(|_| counts)
    }

    /// The wait whose arguments a restart would use, if the task waits for nothing outside its grain.
    pub fn marked_wait(&self, task: TaskId) -> Option<&Wait> {
        let point = first_marked(self.awaited(task))?;
        self.awaited(task).all(Wait::is_passive).then_some(point)
    }

    /// Whether an operator holds new tasks back, and the upgrade can come.
    pub fn is_drained(&self) -> bool {
        let standings = || {
            self.pinning
                .iter()
                .filter_map(|id| Some(&self.progress.get(id)?.standing))
        };
        standings().any(|it| it.is_drained) && !standings().any(|it| it.is_streaming)
    }

    /// The waits that a task has not given up, and those that its steps may have to repeat.
    pub fn awaited(&self, task: TaskId) -> impl Iterator<Item = &Wait> + Clone {
        self.waits_of(task)
            .map(|(_, it)| &**it)
            .filter(|it| !it.is_withdrawn || it.repeats.is_some())
    }
}

/// Why a task with these waits cannot be restarted now, although it has a restart point.
pub fn restart_obstacle<'a>(mut waits: impl Iterator<Item = &'a Wait> + Clone) -> Option<&'static str> {
    let point = first_marked(waits.clone())?;
    if !waits.clone().all(Wait::is_passive) {
        return Some("its restart point does not count while it waits for a call or a request");
    }
    let is_later_sleep = |wait: &Wait| wait.kind == WaitKind::Sleep && wait.number >= point.number;
    (point.kind == WaitKind::Sleep && !waits.all(is_later_sleep)).then_some(
        "its restart point is a sleep that races with another wait, which counts only when the sleep ends, and not in a module with earlier rules",
    )
}

fn first_marked<'a>(waits: impl Iterator<Item = &'a Wait>) -> Option<&'a Wait> {
    let points = waits.filter(|wait| wait.restart.is_some());
    points.min_by_key(|wait| (wait.kind == WaitKind::Sleep, wait.number))
}
