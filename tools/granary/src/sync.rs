//! `granary sync`: applies a type's change feed to a PostgreSQL table. `docs/guides/sync.md` is its manual.
//!
//! All progress is in the database, so every failure is handled as a restart would be: connect, read the type's
//! description, bring the table's columns in line with it, and continue from the stored cursor.

mod batch;
mod column_type;
mod database;
mod layout;
mod table;
mod takeover;
mod values;

use std::time::{Duration, Instant};

use clap::Args;
use granary_api::rows::{Changes, Indexes};
use granary_postgres::Config;
use serde_json::json;
use ureq::http::Method;

use self::batch::Batch;
use self::column_type::ColumnType;
use self::database::Database;
use self::layout::Properties;
use self::table::{Table, TableName};
use self::takeover::{LEASE, Takeover};
use crate::address::segment;
use crate::client::Client;
use crate::feed::{self, Retries};
use crate::output::{Format, counted, note};
use crate::row_schema::Described;
use crate::row_upgrades::{RowUpgrades, Stage};
use crate::{Failure, Target, escape};

/// The longest wait for changes, and so how often an idle sync records that it is current.
const WAIT: Duration = Duration::from_secs(5);
/// The same while the hosts upgrade grains, whose end the feed does not announce.
const UPGRADE_WAIT: Duration = Duration::from_secs(1);
/// How long `--once` waits for a host that is down, before it reads all rows from the other replicas.
const ABSENCE_WAIT: Duration = Duration::from_secs(5);
const TAKEOVER_POLL: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Keep a PostgreSQL table current with the rows of a type
#[derive(Args, Debug)]
pub(crate) struct SyncTable {
    /// Grain type
    #[arg(value_name = "TYPE")]
    kind: String,
    /// Database URL, such as `postgres://USER@HOST/DATABASE`. The `PG*` variables supply what it leaves out
    #[arg(value_name = "URL", env = "GRANARY_SYNC_URL", hide_env_values = true)]
    url: String,
    /// Table to create and fill, as NAME or SCHEMA.NAME [default: the type's name, with `_` for `-`]
    #[arg(long, value_name = "NAME")]
    table: Option<String>,
    /// Exit when the table is current; fail after 30 seconds of errors, or if grains are stuck on an earlier revision
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

/// A running sync.
struct Syncer<'a> {
    command: &'a SyncTable,
    client: Client,
    name: TableName,
    retries: Retries,
    /// Rows written and deleted since the last report.
    unreported: (u64, u64),
    /// When that was, and whether the table was current.
    reported: Option<(Instant, bool)>,
    /// When values without a column were last mentioned.
    warned: Option<Instant>,
    /// The revision whose upgrades are awaited, and that wait until it has ended. Both outlast a batch that another sync wins.
    upgrades: Option<(Revision, Option<RowUpgrades>)>,
    /// Why `--once` fails after it has written all other rows.
    stuck: Option<String>,
    /// The cursor of this sync's last batch.
    own_cursor: Option<String>,
    /// The number and the start of the last scan that this sync has begun, after the revision's upgrades.
    own_scan: Option<(i64, Instant)>,
    /// The warnings about retired columns that have been logged.
    left_behind: Vec<String>,
}

/// What the table is built from.
#[derive(PartialEq)]
struct Revision {
    number: u32,
    properties: Properties,
    /// When each of the type's revisions was deployed, oldest first.
    deploys: Vec<u64>,
}

impl SyncTable {
    pub(crate) fn run(self) -> Result<(), Failure> {
        // With the arguments swapped, the password would go to the host and into its error.
        if self.kind.contains("://") {
            return Err(Failure::Usage(
                "expected the type first, and then the database URL".to_owned(),
            ));
        }
        let config = Config::parse(&self.url, |name| std::env::var(name).ok());
        let config = config.map_err(|why| Failure::Usage(format!("invalid database URL: {why}")))?;
        let name = self.table.clone().unwrap_or_else(|| self.kind.replace('-', "_"));
        let mut syncer = Syncer {
            command: &self,
            client: Client::new(&self.target),
            name: TableName::parse(&name).map_err(Failure::Usage)?,
            retries: Retries::new(self.once),
            unreported: (0, 0),
            reported: None,
            warned: None,
            upgrades: None,
            stuck: None,
            own_cursor: None,
            own_scan: None,
            left_behind: Vec::new(),
        };
        let mut has_connected = false;
        loop {
            let result = Database::connect(&config, has_connected).and_then(|database| {
                has_connected = true;
                syncer.run(&database)
            });
            let Err(failure) = result else { return Ok(()) };
            syncer.retries.wait(failure)?;
            syncer.reported = None;
        }
    }
}

impl Syncer<'_> {
    /// Returns only on a failure, or when `--once` is done.
    fn run(&mut self, database: &Database) -> Result<(), Failure> {
        let name = self.name.clone();
        loop {
            let revision = self.describe()?;
            self.await_takeover(database, &revision)?;
            let table = Table::prepare(database, &name, &self.command.kind, &revision)?;
            self.name_left_behind(&table)?;
            let earlier = self.upgrades.take().filter(|(of, _)| *of == revision);
            self.own_scan.take_if(|_| earlier.is_none());
            let mut upgrades = earlier.map_or(Some(RowUpgrades::default()), |(_, upgrades)| upgrades);
            let is_done = self.fill(table, &revision, &mut upgrades);
            self.upgrades = Some((revision, upgrades));
            if is_done? {
                return Ok(());
            }
        }
    }

    /// Returns once this sync may write the table. That includes its columns, for a restored copy may run another revision.
    fn await_takeover(&self, database: &Database, revision: &Revision) -> Result<(), Failure> {
        let (name, kind, mut since) = (&self.name, &self.command.kind, None::<Instant>);
        loop {
            let waited = since.map(|it| it.elapsed()).unwrap_or_default();
            let last = Table::last_batch(database, name, kind, revision)?;
            let Some((cursor, idle)) = last.filter(|(cursor, _)| self.own_cursor.as_ref() != Some(cursor)) else {
                return Ok(());
            };
            let takeover = Takeover::decide(idle, waited);
            if takeover == Takeover::Now || !feed::would_reset(&self.client, kind, &cursor)? {
                return Ok(());
            }
            if takeover == Takeover::Refuse {
                return Err(Failure::Refused(format!(
                    "another sync keeps the table {name} current from another cluster, such as a restored copy or its \
                     original: check --host, stop that sync, or choose another name with --table"
                )));
            }
            if since.is_none() {
                note!(
                    "granary: {name}: the host cannot continue the table's cursor; waiting until no sync has written it for {LEASE:?}"
                );
                since = Some(Instant::now());
            }
            std::thread::sleep(TAKEOVER_POLL);
        }
    }

    /// Applies batches until `--once` is done (true), or the table has to be prepared again (false).
    fn fill(
        &mut self,
        mut table: Table<'_>,
        revision: &Revision,
        upgrades: &mut Option<RowUpgrades>,
    ) -> Result<bool, Failure> {
        let (mut wait, mut next_check) = (Duration::ZERO, Instant::now());
        loop {
            // Before the read, so that a current response has the rows of all upgrades.
            if let Some(running) = upgrades.as_mut().filter(|_| Instant::now() >= next_check) {
                if self.have_ended(running, revision)? {
                    (*upgrades, wait) = (None, Duration::ZERO);
                }
                next_check = Instant::now() + UPGRADE_WAIT;
            }
            let (mut changes, requested) = self.next(&table, wait, upgrades.is_none())?;
            // A restored cluster reuses revision numbers, as does another one, but both reset the feed.
            if (changes.revision != revision.number || changes.reset) && self.describe()? != *revision {
                return Ok(false);
            }
            let ends_scan = (changes.reset || table.is_scanning()) && !changes.scanning;
            let is_upgrading = upgrades.is_some() && std::mem::take(&mut changes.current);
            let batch = Batch::new(table.columns(), &changes.changes);
            let Some(deleted) = table.apply(&changes, &batch, requested)? else {
                return Ok(false);
            };
            self.own_cursor = Some(changes.cursor.clone());
            if changes.reset {
                self.own_scan = upgrades.is_none().then(|| (table.scan(), requested));
            }
            self.unreported = (self.unreported.0 + batch.written(), self.unreported.1 + deleted);
            self.warn(&batch);
            if table.is_ready_to_rename() {
                return Ok(false);
            }
            let is_current = changes.current && !changes.scanning;
            // The end of a scan has no lag to report, and the next response follows at once.
            if is_current || !ends_scan {
                self.report(&changes, is_current, is_upgrading);
            }
            if is_current && self.command.once {
                return self.stuck.take().map_or(Ok(true), |why| Err(Failure::Refused(why)));
            }
            changes.current |= is_upgrading;
            self.retries.succeed(&changes)?;
            wait = match changes.current && !changes.scanning {
                true if is_upgrading => UPGRADE_WAIT,
                true => WAIT,
                false => Duration::ZERO,
            };
        }
    }

    /// Whether the hosts have rewritten all the rows that they can after a deploy.
    fn have_ended(&mut self, upgrades: &mut RowUpgrades, revision: &Revision) -> Result<bool, Failure> {
        let path = format!("/v1/indexes/{}", segment(&self.command.kind));
        let status: Indexes = feed::accepted(self.client.answer(Method::GET, &path, Vec::new())?)?.read()?;
        self.stuck = None;
        match upgrades.stage(&self.client, &status) {
            // Behind a load balancer, this host may not know of the deploy yet.
            _ if status.revision != revision.number => return Ok(false),
            Stage::Running => return Ok(false),
            Stage::Done => {}
            Stage::Failed(why) if self.command.once => self.stuck = Some(why),
            Stage::Failed(why) | Stage::HeldBack(why) => note!("granary: warning: {why}"),
        }
        Ok(true)
    }

    fn describe(&self) -> Result<Revision, Failure> {
        let kind = &self.command.kind;
        let path = format!("/v1/modules/{}", segment(kind));
        let described: Described = feed::accepted(self.client.answer(Method::GET, &path, Vec::new())?)?.read()?;
        let properties = described.properties();
        let properties = properties.ok_or_else(|| {
            Failure::Refused(format!(
                "the type `{kind}` has no row to sync: declare one, and deploy it"
            ))
        })?;
        let typed = properties
            .into_iter()
            .map(|(name, schema)| (values::storable(name), ColumnType::of(schema)));
        Ok(Revision {
            number: described.details.module.revision,
            properties: typed.collect(),
            deploys: Vec::from_iter(described.details.revisions.iter().map(|it| it.deployed_at_ms)),
        })
    }

    /// The next response, and the time as of which it makes the table current, if it does.
    ///
    /// While a host is down, the feed cannot confirm that, because a change may be in that host's list alone. A scan
    /// reads quorums instead, and so finds every write from before its start, which is all that `--once` needs.
    fn next(&self, table: &Table<'_>, wait: Duration, is_upgraded: bool) -> Result<(Changes, Instant), Failure> {
        let (requested, may_settle) = (Instant::now(), self.command.once && is_upgraded && !table.is_scanning());
        let own_scan = self.own_scan.filter(|(number, _)| table.scan() >= *number);
        if may_settle && own_scan.is_none() && self.retries.unconfirmed_for() >= ABSENCE_WAIT {
            note!(
                "granary: {}: the feed cannot confirm that it is current, as while a host is down, so all rows are read again",
                self.name
            );
            return Ok((self.read(None, wait)?, requested));
        }
        let mut changes = self.read(table.cursor(), wait)?;
        if changes.reset && table.cursor().is_some() {
            note!(
                "granary: {}: the host cannot continue the table's cursor, as after a restore, so all rows are read again",
                self.name
            );
        }
        match own_scan.filter(|_| may_settle && !changes.reset && feed::is_unconfirmed(&changes)) {
            Some((_, began)) => {
                changes.current = true;
                Ok((changes, began))
            }
            None => Ok((changes, requested)),
        }
    }

    fn read(&self, cursor: Option<&str>, wait: Duration) -> Result<Changes, Failure> {
        let answer = feed::read(&self.client, &self.command.kind, cursor, wait)?;
        if !answer.status.is_success() && answer.code() == "bad_cursor" {
            // Starting over would replace the table's rows, and the cause may be a wrong --host.
            return Err(Failure::Refused(format!(
                "the host refuses the stored cursor: {}\nCheck --host, or truncate the table {} to fill it again",
                answer.refusal(),
                self.name
            )));
        }
        feed::accepted(answer)?.read()
    }

    /// PostgreSQL ties a view to a column and not to its name. Every run says so, until the view has been replaced.
    fn name_left_behind(&mut self, table: &Table<'_>) -> Result<(), Failure> {
        let warnings = table.left_behind()?;
        for warning in warnings.iter().filter(|it| !self.left_behind.contains(it)) {
            note!("granary: warning: {}: {}", self.name, escape::line(warning));
        }
        self.left_behind = warnings;
        Ok(())
    }

    fn warn(&mut self, batch: &Batch) {
        let Some((key, property)) = batch.example_of_extra() else {
            return;
        };
        if self.warned.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            let (key, property) = (escape::key(key), escape::line(property));
            note!("granary: warning: `{property}` of {key} fits no column exactly; such values are kept in `_extra`");
            self.warned = Some(Instant::now());
        }
    }

    /// Reports at once that the table has first become current, and then now and then unless nothing happens.
    fn report(&mut self, changes: &Changes, is_current: bool, is_upgrading: bool) {
        let (written, deleted) = self.unreported;
        let (at, was_current) = *self.reported.get_or_insert((Instant::now(), false));
        let is_idle = is_current && was_current && written + deleted == 0;
        let has_caught_up = is_current && !was_current;
        if !has_caught_up && (is_idle || at.elapsed() < REPORT_INTERVAL) {
            return;
        }
        let json = json!({
            "written": written,
            "deleted": deleted,
            "current": is_current,
            "scanning": changes.scanning,
            "lag_ms": changes.lag_ms,
        });
        let state = match changes.lag_ms {
            _ if changes.scanning => "scanning all rows".to_owned(),
            _ if is_upgrading => "waiting for the hosts to upgrade the grains".to_owned(),
            _ if feed::is_unconfirmed(changes) => "changes may be missing; see `granary status`".to_owned(),
            Some(lag) if is_current => format!("current, lag {lag} ms"),
            Some(lag) => format!("behind, lag {lag} ms"),
            None => "current".to_owned(),
        };
        let rows = counted(written, "row");
        (self.command.format).print(json, || {
            format!("{}: {rows} written, {deleted} deleted; {state}", self.name)
        });
        (self.unreported, self.reported) = ((0, 0), Some((Instant::now(), is_current)));
    }
}
