//! The PostgreSQL servers of a scenario with `--postgres`: a primary and its synchronous standby.

use granary_tests::postgres::Postgres;

/// How a scenario's hosts store their state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Storage {
    Embedded,
    Postgres,
    /// PostgreSQL without its fence, which the checks must notice.
    Unfenced,
}

#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) primary: Postgres,
    pub(crate) standby: Postgres,
    pub(crate) name: String,
}

impl Storage {
    /// The flag that selects it, after a space.
    pub(crate) fn flag(self) -> &'static str {
        match self {
            Storage::Embedded => "",
            Storage::Postgres => " --postgres",
            Storage::Unfenced => " --postgres --no-fence",
        }
    }
}

impl Database {
    pub(crate) fn start() -> Database {
        let primary = Postgres::start();
        let (name, standby) = (primary.create(), primary.standby(true));
        Database { primary, standby, name }
    }

    /// A URL with both servers.
    pub(crate) fn url(&self) -> String {
        let (primary, standby) = (self.primary.address(), self.standby.address());
        self.primary
            .url(&self.name)
            .replace(&primary, &format!("{primary},{standby}"))
    }
}
