//! The host's [`DueIndex`], kept next to the log so that no kind of append can bypass it.
//!
//! **Not here:** waking the grains (`granary_runtime`).

use std::sync::{Mutex, MutexGuard, OnceLock};

use granary_base::clock::wall_millis;
use granary_core::commit::{COMMIT_FORMAT, Commit, CommitChange};
use granary_core::id::GrainName;
use granary_core::system::{Agenda, DueIndex};

/// The due index, shared between the threads that append and the task that wakes grains.
#[derive(Default)]
pub struct DueGrains {
    index: Mutex<DueIndex>,
    listener: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl DueGrains {
    /// Sets the function to call when the first due time becomes earlier. It must not block.
    pub fn listen(&self, listener: impl Fn() + Send + Sync + 'static) {
        self.listener.get_or_init(|| Box::new(listener));
    }

    /// Locks the index. Read the clock only afterwards, or the index would see it jump back.
    pub fn lock(&self) -> MutexGuard<'_, DueIndex> {
        self.index.lock().expect("no panic under this lock")
    }

    /// Adds an agenda that a newer commit may already have replaced.
    pub fn hint(&self, grain: &GrainName, agenda: Agenda) {
        let is_first = self.lock().hint(grain, agenda, wall_millis());
        self.notify(is_first);
    }

    pub(crate) fn appended(&self, commit: &Commit) {
        let agenda = match (commit.system.header(), &commit.change) {
            (Some(header), _) => header.agenda,
            // Effects end only with the whole grain, so a grain with such a commit is not in the index.
            (None, CommitChange::Delta(_)) => return,
            (None, _) => Agenda::default(),
        };
        let is_first = self.lock().set(&commit.grain, agenda, wall_millis());
        self.notify(is_first);
    }

    /// Records an encoded commit that goes to a shared store instead of the log.
    pub fn proposed(&self, encoded: &[u8], deletes: bool) {
        // Only this format has effects, so other commits need not be parsed.
        if (deletes || encoded.first() == Some(&COMMIT_FORMAT))
            && let Ok(summary) = Commit::summary(encoded)
        {
            let agenda = summary.header.map(|header| header.agenda).unwrap_or_default();
            let is_first = self.lock().set(&summary.grain, agenda, wall_millis());
            self.notify(is_first);
        }
    }

    fn notify(&self, is_first: bool) {
        if let Some(listener) = self.listener.get().filter(|_| is_first) {
            listener();
        }
    }
}
