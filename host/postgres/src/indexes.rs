//! Grains' rows and indexes in the database: which layouts this host knows, and whether the tables exist.
//!
//! The database decides which types have rows, not the host. A commit's row edit is stored if its type has a table,
//! with the entries that the committing host knows. A new table is loaded from the grains' system states, and each row
//! names the indexes that it is in. So a host that is behind a deploy can leave an index unbuilt for a moment, but
//! never wrong.
//!
//! The tables are created when the first type gets a row, so a cluster without rows pays nothing. They are in
//! `schema/row_tables.sql`.
//!
//! **Not here:** encoding entries and merging pages (`granary_protocol::rows`).

mod edits;
mod reads;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use std::time::{Duration, Instant};

use granary_core::id::GrainType;
use granary_protocol::rows::layout::{IndexId, Layout};
use tokio::sync::Notify;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

pub(crate) use self::edits::Edits;
use crate::error::Error;
use crate::pool::{Class, Pool};
use crate::schema;
use crate::statement::{Argument, argument, query};

/// How long a host must have had a layout before it drops what others have used. One that has just started may have
/// an old layout from its cache, and after an outage everything looks unused.
const SETTLED_AFTER: Duration = Duration::from_secs(20);
/// Between two attempts to create the tables, each of which may hold up commits for a moment.
const INSTALL_PAUSE: Duration = Duration::from_secs(5);
const UNPOISONED: &str = "no panic under this lock";

/// This host's view of the types that have rows.
#[derive(Default)]
pub(crate) struct Indexes {
    definitions: RwLock<BTreeMap<GrainType, Definition>>,
    /// Set once the tables are known to exist.
    is_installed: AtomicBool,
    /// Held while a definition is announced, so that the database gets them in order. Holds the last failure to create
    /// the tables.
    announcing: tokio::sync::Mutex<Option<(Instant, String)>>,
    /// The types that need upkeep before their next regular turn.
    urgent: Mutex<BTreeSet<GrainType>>,
    wake: Notify,
}

#[derive(Clone)]
struct Definition {
    /// `None` for a type without a row.
    layout: Option<Arc<Layout>>,
    made: Instant,
    is_announced: bool,
}

impl Indexes {
    pub(crate) fn is_installed(&self) -> bool {
        self.is_installed.load(Ordering::Acquire)
    }

    /// Whether the tables exist. Asks the database unless they are known to.
    pub(crate) async fn probe(&self, client: &Client) -> Result<bool, Error> {
        if !self.is_installed() && schema::has_rows(client).await? {
            self.is_installed.store(true, Ordering::Release);
        }
        Ok(self.is_installed())
    }

    fn layout(&self, kind: &GrainType) -> Option<Arc<Layout>> {
        self.definitions.read().expect(UNPOISONED).get(kind)?.layout.clone()
    }

    fn definition(&self, kind: &GrainType) -> Option<Definition> {
        self.definitions.read().expect(UNPOISONED).get(kind).cloned()
    }

    /// Takes effect for this host's commits at once, before it is announced.
    fn define(&self, kind: &GrainType, layout: Option<Arc<Layout>>) {
        let mut definitions = self.definitions.write().expect(UNPOISONED);
        if definitions.get(kind).is_some_and(|old| old.layout == layout) {
            return;
        }
        let definition = Definition {
            layout,
            made: Instant::now(),
            is_announced: false,
        };
        definitions.insert(kind.clone(), definition);
    }

    /// Tells the database of a type's definition, unless that has been done.
    async fn announce(self: &Arc<Self>, pool: &Arc<Pool>, kind: &GrainType) -> Result<(), Error> {
        if self.definition(kind).is_none_or(|it| it.is_announced) {
            return Ok(());
        }
        let mut failure = self.announcing.lock().await;
        let Some(definition) = self.definition(kind).filter(|it| !it.is_announced) else {
            return Ok(());
        };
        if let Some(layout) = &definition.layout {
            self.install(pool, &mut failure).await?;
            let mut arguments = table_of(kind, layout);
            arguments.push(ids(index_ids(layout)));
            request(pool, "SELECT granary.use_rows_v2($1, $2, $3, false)", arguments).await?;
            self.hurry(kind);
        }
        let mut definitions = self.definitions.write().expect(UNPOISONED);
        if let Some(current) = definitions.get_mut(kind).filter(|it| it.made == definition.made) {
            current.is_announced = true;
        }
        Ok(())
    }

    /// Forgets an index's checks with a number below `first`, even if the type has no row on this host.
    async fn void_checks(
        self: &Arc<Self>,
        pool: &Arc<Pool>,
        kind: &GrainType,
        index: IndexId,
        first: u64,
    ) -> Result<(), Error> {
        if self.probe_in(pool).await? {
            let [index, first] = [index.0, first].map(|it| number(it.cast_signed()));
            let arguments = vec![argument(kind.to_string(), Type::TEXT), index, first];
            request(pool, "SELECT granary.void_checks_v2($1, $2, $3)", arguments).await?;
        }
        Ok(())
    }

    async fn install(self: &Arc<Self>, pool: &Arc<Pool>, failure: &mut Option<(Instant, String)>) -> Result<(), Error> {
        if self.probe_in(pool).await? {
            return Ok(());
        }
        if let Some((_, why)) = failure.as_ref().filter(|(at, _)| at.elapsed() < INSTALL_PAUSE) {
            return Err(Error::Refused(why.clone()));
        }
        let create = |client: Arc<Client>| async move { schema::create_rows(&client).await };
        let created = pool.run(Class::Other, create).await;
        // It fails if another host was faster.
        if self.probe_in(pool).await? {
            return Ok(());
        }
        created.inspect_err(|error| *failure = Some((Instant::now(), error.to_string())))
    }

    async fn probe_in(self: &Arc<Self>, pool: &Arc<Pool>) -> Result<bool, Error> {
        if self.is_installed() {
            return Ok(true);
        }
        let indexes = self.clone();
        let probe = move |client: Arc<Client>| async move { indexes.probe(&client).await };
        pool.run(Class::Other, probe).await
    }

    /// Has the background task look at a type now.
    fn hurry(&self, kind: &GrainType) {
        self.urgent().insert(kind.clone());
        self.wake.notify_one();
    }

    fn urgent(&self) -> MutexGuard<'_, BTreeSet<GrainType>> {
        self.urgent.lock().expect(UNPOISONED)
    }
}

impl Definition {
    fn is_settled(&self) -> bool {
        self.made.elapsed() >= SETTLED_AFTER
    }
}

/// In the order of the column `indexes`.
fn index_ids(layout: &Layout) -> Vec<i64> {
    let mut ids = Vec::from_iter(layout.indexes.iter().map(|index| index.id.0.cast_signed()));
    ids.sort_unstable();
    ids
}

fn ids(ids: Vec<i64>) -> Argument {
    argument(ids, Type::INT8_ARRAY)
}

fn number(value: i64) -> Argument {
    argument(value, Type::INT8)
}

/// The first two arguments of most functions.
fn table_of(kind: &GrainType, layout: &Layout) -> Vec<Argument> {
    vec![argument(kind.to_string(), Type::TEXT), number(layout.since.0.into())]
}

async fn request(
    pool: &Arc<Pool>,
    statement: &'static str,
    arguments: Vec<Argument>,
) -> Result<Vec<tokio_postgres::Row>, Error> {
    let work = move |client| query(client, statement, arguments);
    pool.run(Class::Other, work).await
}
