//! Query parameters of several types, each of which may be given once.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;

use granary_archive::{At, Position};
use granary_core::api::{CallFailure, Code};
use granary_core::id::Seq;

use super::query;

/// The parameters that select one of a grain's commits.
pub(crate) const MOMENT: [&str; 3] = ["at_ms", "commit", "position"];

pub(crate) struct Options(BTreeMap<String, String>);

impl Options {
    /// Reads a query, and refuses names other than `taken`.
    pub(crate) fn read(query: &str, taken: &[&str]) -> Result<Options, CallFailure> {
        Options::of("This path", query, taken)
    }

    /// The same, with another subject for the refusal.
    pub(crate) fn of(subject: &str, query: &str, taken: &[&str]) -> Result<Options, CallFailure> {
        let mut given = BTreeMap::new();
        for pair in query::pairs(query) {
            let (name, value) = pair?;
            if !taken.contains(&&*name) {
                let names = match taken.split_last() {
                    Some((last, first @ [_, ..])) => format!("{}` and `{last}", first.join("`, `")),
                    _ => taken.concat(),
                };
                return Err(query::unknown(&name, &format!("{subject} takes `{names}`")));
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

    pub(crate) fn number_in(&self, name: &str, range: RangeInclusive<usize>) -> Result<Option<usize>, CallFailure> {
        let invalid = || {
            bad(format!(
                "`{name}` must be a number from {} to {}",
                range.start(),
                range.end()
            ))
        };
        let number = |text: &str| text.parse().ok().filter(|number| range.contains(number));
        self.text(name).map(|text| number(text).ok_or_else(invalid)).transpose()
    }

    pub(crate) fn parsed<T, E: Display>(
        &self,
        name: &str,
        parse: fn(&str) -> Result<T, E>,
    ) -> Result<Option<T>, CallFailure> {
        let parsed = self.text(name).map(parse).transpose();
        parsed.map_err(|why| bad(format!("`{name}`: {why}")))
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
            _ => Err(bad("only one of `at_ms`, `commit` and `position` may be given")),
        }
    }

    pub(crate) fn required_moment(&self) -> Result<At, CallFailure> {
        self.moment()?
            .ok_or_else(|| bad("one of `at_ms`, `commit` and `position` is required"))
    }
}

/// The refusal of an invalid request.
pub(crate) fn bad(detail: impl Into<String>) -> CallFailure {
    CallFailure::before(Code::BadArguments, detail)
}
