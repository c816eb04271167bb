//! Ends vacancies: what is left of deleted grains, once nobody needs the replies any more that they keep.
//!
//! **Not here:** when a vacancy is due ([`AbsentTables`]), and whether it's still due when the request arrives (the
//! machine).

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_base::boxed;
use granary_core::message::Work;
use granary_core::reply_table::absent::{AbsentTables, LIMIT};
use granary_runtime::activation::GrainStore;
use granary_runtime::modules::Modules;

use crate::local_host::LocalHost;

/// How often the host looks for vacancies that are due.
const PAUSE: Duration = Duration::from_secs(1);
/// How many vacancies are ended in one go, one after the other: a host that starts with many has other work, too.
const AT_A_TIME: usize = 64;
/// How long the end of one vacancy may take; a late one is due again.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct VacancyService {
    host: Arc<LocalHost>,
    store: GrainStore,
    modules: Modules,
    absent: Arc<Mutex<AbsentTables>>,
}

impl VacancyService {
    pub(crate) fn new(
        host: &Arc<LocalHost>,
        store: &GrainStore,
        modules: &Modules,
        absent: &Arc<Mutex<AbsentTables>>,
    ) -> Arc<VacancyService> {
        Arc::new(VacancyService {
            host: host.clone(),
            store: store.clone(),
            modules: modules.clone(),
            absent: absent.clone(),
        })
    }

    /// Ends due vacancies until the task is dropped.
    #[boxed]
    pub async fn run(self: Arc<Self>) {
        let mut pause = tokio::time::interval(PAUSE);
        pause.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            pause.tick().await;
            let wants_search = self.absent().wants_search();
            if wants_search {
                self.search_vacancies().await;
            }
            self.end_due_vacancies().await;
        }
    }

    /// Ends some of the vacancies that are due.
    #[boxed]
    pub async fn end_due_vacancies(self: &Arc<Self>) {
        for _ in 0..AT_A_TIME {
            let due = self.absent().due(self.host.now());
            let Some((grain, number)) = due else { return };
            // A type that isn't deployed has no calls that could be repeated. Its vacancies are due again when it has.
            if self.modules.revisions(&grain.kind).is_err() {
                continue;
            }
            match self.host.calls.ask(&grain, Work::Expire, TIMEOUT).await {
                // The vacancy is gone. Or its grain is needed after all, and its host notes that when the grain leaves
                // memory.
                Ok(()) => self.absent().end(grain.id(), number),
                Err(failure) => tracing::debug!(%grain, %failure, "postponed cleanup of a deleted grain"),
            }
        }
    }

    /// Takes note of the vacancies that storage has.
    async fn search_vacancies(self: &Arc<Self>) {
        match self.store.read_grains(|grains| grains.vacancies(LIMIT + 1)).await {
            Ok(mut found) => {
                let more = found.len() > LIMIT;
                found.truncate(LIMIT);
                let now = self.host.now();
                let mut absent = self.absent();
                found.iter().for_each(|(grain, state)| absent.find(grain, *state, now));
                if more {
                    absent.search_again();
                }
            }
            Err(error) => {
                // An outage of the database is reported once, elsewhere.
                if !matches!(error, granary_storage::StorageError::Unavailable(_)) {
                    tracing::error!(%error, "cannot scan storage for deleted grains to clean up");
                }
                self.absent().search_again();
            }
        }
    }

    fn absent(&self) -> MutexGuard<'_, AbsentTables> {
        self.absent.lock().expect("no panic under this lock")
    }
}
