//! Query parameters of several types, each of which may be given once.

use std::collections::BTreeMap;

use granary_core::api::{CallFailure, Code};
use granary_core::id::Seq;
use granary_services::{At, Position};

use super::query;

/// The parameters that select one of a grain's commits.
pub(crate) const MOMENT: [&str; 3] = ["at_ms", "commit", "position"];

pub(crate) struct Options(BTreeMap<String, String>);

impl Options {
    /// Reads a query, and refuses names other than `taken`.
    pub(crate) fn read(query: &str, taken: &[&str]) -> Result<Options, CallFailure> {
        let mut given = BTreeMap::new();
        for pair in query::pairs(query) {
            let (name, value) = pair?;
            if !taken.contains(&&*name) {
                return Err(query::unknown(
                    &name,
                    &format!("This path takes `{}`", taken.join("`, `")),
                ));
            }
            if given.insert(name.to_string(), value.into_owned()).is_some() {
                return Err(bad(format!("`{name}` is given twice")));
            }
        }
        Ok(Options(given))
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(crate) fn flag(&self, name: &str) -> Result<bool, CallFailure> {
        let flag = self.text(name).map_or(Ok(false), str::parse);
        flag.map_err(|_| bad(format!("`{name}` must be `true` or `false`")))
    }

    pub(crate) fn number(&self, name: &str) -> Result<Option<u64>, CallFailure> {
        let number = self.text(name).map(str::parse).transpose();
        number.map_err(|_| bad(format!("`{name}` must be a whole number")))
    }

    pub(crate) fn position(&self, name: &str) -> Result<Option<Position>, CallFailure> {
        let position = self.text(name).map(str::parse).transpose();
        position.map_err(|_| bad(format!("`{name}` must be a position from the grain's history")))
    }

    /// The commit that one of [`MOMENT`] selects; `None` without them.
    pub(crate) fn moment(&self) -> Result<Option<At>, CallFailure> {
        let time = self.number("at_ms")?.map(At::Time);
        let commit = self.number("commit")?.map(|seq| At::Seq(Seq(seq)));
        let mut given = [time, commit, self.position("position")?.map(At::Position)]
            .into_iter()
            .flatten();
        match (given.next(), given.next()) {
            (at, None) => Ok(at),
            _ => Err(bad(
                "only one of `at_ms`, `commit` and `position` may be given".to_owned()
            )),
        }
    }

    pub(crate) fn required_moment(&self) -> Result<At, CallFailure> {
        self.moment()?
            .ok_or_else(|| bad("one of `at_ms`, `commit` and `position` is required".to_owned()))
    }
}

fn bad(detail: String) -> CallFailure {
    CallFailure::before(Code::BadArguments, detail)
}
