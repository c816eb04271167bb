//! Query parameters of several types, each of which may be given once.

use std::collections::BTreeMap;

use granary_core::api::{CallFailure, Code};
use granary_core::id::Seq;
use granary_runtime::operations::Moment;

use super::query;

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

    /// The point in a grain's history that `at_ms` and `commit` name; `None` without them.
    pub(crate) fn moment(&self) -> Result<Option<Moment>, CallFailure> {
        let (at_ms, commit) = (self.number("at_ms")?, self.number("commit")?.map(Seq));
        Ok((at_ms.is_some() || commit.is_some()).then_some(Moment { at_ms, commit }))
    }
}

fn bad(detail: String) -> CallFailure {
    CallFailure::before(Code::BadArguments, detail)
}
