//! The sync's connection: blocking, with unnamed statements only, and with errors sorted by whether a retry can help.

use std::time::Duration;

use granary_postgres::{Config, Error};
use tokio::runtime::{Builder, Runtime};
use tokio_postgres::error::DbError;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use crate::{Failure, escape};

/// The settings are local to the transaction, for PgBouncer. Without `lock_timeout`, an `ALTER TABLE` that waits for a
/// long report would block all other readers. The idle timeout frees the locks of a sync that is frozen. A sweep takes
/// as long as the table needs, and would never succeed under a role's shorter `statement_timeout`.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '2s'; \
                     SET LOCAL idle_in_transaction_session_timeout = '30s'; SET LOCAL statement_timeout = 0";
const BEGIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The SQLSTATE classes and codes that are retried: connection failures, deadlocks, exhausted resources, shutdowns, I/O
/// errors, a lock or idle timeout, a demoted primary, and a table or column that was dropped, which a retry restores.
const TRANSIENT: [&str; 10] = [
    "08", "40", "53", "57", "58", "55P03", "25P03", "25006", "42P01", "42703",
];
/// PgBouncer reports everything as a protocol violation, so only these texts tell a refusal from an outage.
const POOLER_REFUSALS: [&str; 3] = ["authentication failed", "no such database", "no such user"];

pub(super) type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

/// After a failure it may be inside a transaction, and must be dropped.
pub(super) struct Database {
    client: Client,
    runtime: Runtime,
    /// The URL without its password.
    location: String,
    _driver: Box<dyn Send>,
}

impl Database {
    /// `has_connected` says that the URL is known to work, so that a read-only server means a failover.
    pub(super) fn connect(config: &Config, has_connected: bool) -> Result<Database, Failure> {
        let runtime = Builder::new_current_thread().enable_time().build();
        let runtime = runtime.map_err(|error| Failure::Refused(format!("cannot start a runtime: {error}")))?;
        let location = config.to_string();
        let (client, driver) = runtime.block_on(config.connect()).map_err(|error| match error {
            Error::Refused(why) if has_connected => Failure::NotNow(format!("{location}: {why}")),
            error => failure(&location, &error),
        })?;
        Ok(Database {
            client,
            runtime,
            location,
            _driver: Box::new(driver),
        })
    }

    pub(super) fn transaction<T>(&self, work: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
        // PgBouncer lets a transaction wait for minutes while its server is down. `BEGIN` waits for nothing else.
        let begin = async { tokio::time::timeout(BEGIN_TIMEOUT, self.client.batch_execute(BEGIN)).await };
        let silent = |_| Failure::NotNow(format!("{}: no response within {BEGIN_TIMEOUT:?}", self.location));
        let begun = self.runtime.block_on(begin).map_err(silent)?;
        begun.map_err(|error| failure(&self.location, &error.into()))?;
        let done = work()?;
        self.run("COMMIT")?;
        Ok(done)
    }

    /// Runs statements without parameters.
    pub(super) fn run(&self, statements: &str) -> Result<(), Failure> {
        self.finish(self.client.batch_execute(statements))
    }

    pub(super) fn query(&self, statement: &str, parameters: &[Parameter<'_>]) -> Result<Vec<Row>, Failure> {
        self.finish(self.client.query_typed(statement, parameters))
    }

    /// Returns the number of affected rows.
    pub(super) fn execute(&self, statement: &str, parameters: &[Parameter<'_>]) -> Result<u64, Failure> {
        self.finish(self.client.execute_typed(statement, parameters))
    }

    fn finish<T>(&self, request: impl Future<Output = Result<T, tokio_postgres::Error>>) -> Result<T, Failure> {
        let result = self.runtime.block_on(request);
        result.map_err(|error| failure(&self.location, &error.into()))
    }
}

/// Quotes a name for SQL.
pub(super) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn failure(location: &str, error: &Error) -> Failure {
    let reported = match error {
        Error::Postgres(error) => error.as_db_error(),
        _ => None,
    };
    // The text of `Error` has advice that is meant for `--storage`.
    let (why, is_transient) = match reported {
        Some(it) => {
            let (message, code) = (it.message(), it.code().code());
            // A violated constraint, or a value that is too long for a B-tree.
            let is_added = it.constraint().is_some() && (code.starts_with("23") || code == "54000");
            let advice = if is_added {
                ": drop that index or constraint, and start the sync again"
            } else {
                ""
            };
            (format!("{message} (SQLSTATE {code}){advice}"), is_transient(it))
        }
        None => (error.to_string(), error.is_transient()),
    };
    let text = format!("{location}: {}", escape::line(&why));
    match is_transient {
        true => Failure::NotNow(text),
        false => Failure::Refused(text),
    }
}

fn is_transient(error: &DbError) -> bool {
    TRANSIENT.iter().any(|code| error.code().code().starts_with(code))
        && !POOLER_REFUSALS.iter().any(|text| error.message().contains(text))
}
