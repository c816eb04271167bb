//! Why a request to the database failed.

use std::error::Error as _;

use granary_storage::StorageError;
use tokio_postgres::error::SqlState;

/// Why a request to the database failed. A write may have taken effect. No text contains the password.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The server or the client library has reported an error.
    #[error("{}", describe(.0))]
    Postgres(#[from] tokio_postgres::Error),
    /// The server has not responded in time, or is known to be down. Try again later.
    #[error("{0}")]
    Unresponsive(&'static str),
    /// The database cannot be used as it is set up; the text says why.
    #[error("{0}")]
    Refused(String),
    /// The schema cannot be upgraded yet, and is unchanged; the text says what is in the way. Try again later.
    #[error("{0}")]
    UpgradeBlocked(String),
    /// Stored bytes are damaged.
    #[error("{0}")]
    Corrupt(String),
}

impl Error {
    /// Whether the server is unreachable, starting or not yet free for an upgrade, as opposed to refusing this host.
    pub fn is_transient(&self) -> bool {
        let Error::Postgres(error) = self else {
            return matches!(self, Error::Unresponsive(_) | Error::UpgradeBlocked(_));
        };
        let is_network = |error: &std::io::Error| error.kind() != std::io::ErrorKind::InvalidData;
        match error.code() {
            Some(code) => code.code().starts_with("57P") || *code == SqlState::TOO_MANY_CONNECTIONS,
            // rustls reports a bad certificate as invalid data.
            None => error.is_closed() || error.source().and_then(|it| it.downcast_ref()).is_some_and(is_network),
        }
    }
}

impl From<Error> for StorageError {
    fn from(error: Error) -> StorageError {
        match error {
            Error::Corrupt(what) => StorageError::Corrupt(what),
            other => StorageError::Unavailable(format!("database: {other}")),
        }
    }
}

fn describe(error: &tokio_postgres::Error) -> String {
    match (error.as_db_error(), error.source()) {
        (Some(error), _) if *error.code() == SqlState::INSUFFICIENT_PRIVILEGE => format!(
            "{}; the role must own the schema granary, or be allowed to create it (GRANT CREATE ON DATABASE)",
            error.message()
        ),
        (Some(error), _) => format!("{} (SQLSTATE {})", error.message(), error.code().code()),
        (None, Some(source)) if source.to_string() == "password missing" => {
            "the server asks for a password: set PGPASSWORD, or name a password file with PGPASSFILE".to_owned()
        }
        (None, Some(source)) => format!("{error}: {source}"),
        (None, None) => error.to_string(),
    }
}
