//! The sections and keys of `granary.toml`, taken from the structs that read it, and advice for a key that is not one.

use std::collections::BTreeMap;
use std::fmt;

use clap::{Arg, Command};
use serde::de::{self, DeserializeOwned, IntoDeserializer};

/// The name of the part of the file before the first section.
pub(crate) const TOP: &str = "";

/// The keys of each section. Those of [`TOP`] include the names of the others.
#[derive(Debug)]
pub(crate) struct Keys(BTreeMap<&'static str, &'static [&'static str]>);

impl Keys {
    /// serde reveals a struct's fields only in the error for an unknown one, so this provokes that error.
    pub(crate) fn of<T: DeserializeOwned>() -> Keys {
        let unknown = || BTreeMap::from([("", ())]);
        let fields = |result: Result<T, Probe>| result.err().and_then(|probe| probe.0);
        let top = fields(T::deserialize(unknown().into_deserializer())).unwrap_or_default();
        let sections = top.iter().filter_map(|name| {
            let file = BTreeMap::from([(*name, unknown())]);
            Some((*name, fields(T::deserialize(file.into_deserializer()))?))
        });
        Keys(sections.chain([(TOP, top)]).collect())
    }

    pub(crate) fn is_section(&self, name: &str) -> bool {
        name != TOP && self.0.contains_key(name)
    }

    /// Every section with each of its keys.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        self.0
            .iter()
            .flat_map(|(section, keys)| keys.iter().map(move |key| (*section, *key)))
    }

    /// Fails with advice if the section has no such key.
    pub(super) fn check(&self, section: &str, key: &str) -> Result<(), String> {
        let known = self.0.get(section).copied().unwrap_or_default();
        if known.contains(&key) {
            return Ok(());
        }
        // Covers the spellings of flags and variables, and plurals.
        let stem = |name: &str| {
            let name = name.to_lowercase().replace('_', "-");
            let name = name.trim_start_matches("--").trim_start_matches("granary-");
            name.trim_start_matches("no-").trim_end_matches('s').to_owned()
        };
        let is_meant =
            |(section, name): &(&str, &str)| [stem(name), stem(&format!("{section}-{name}"))].contains(&stem(key));
        let meant: Vec<(&str, &str)> = self.all().filter(is_meant).collect();
        let advice = if let Some((_, name)) = meant.iter().find(|(other, _)| *other == section) {
            format!("did you mean `{name}`?")
        } else if meant.is_empty() {
            format!("instead of `{key}`, expected one of `{}`", known.join("`, `"))
        } else {
            let places = meant.iter().map(|(section, name)| match *name == key {
                true => place(section),
                false => format!("{} as `{name}`", place(section)),
            });
            format!("it belongs {}", places.collect::<Vec<_>>().join(", or "))
        };
        Err(format!("unknown key `{key}` {}; {advice}", place(section)))
    }
}

/// The flag that corresponds to a key: `--http-calls` for `calls` in `[http]`, `--zone` for `zone` in `[cluster]`,
/// `--no-dashboard` for `dashboard`, and `--archive` for `url` in `[archive]`.
pub(crate) fn flag_of<'a>(flags: &'a Command, section: &str, key: &str) -> Option<&'a Arg> {
    let find = |long: String| flags.get_arguments().find(|arg| arg.get_long() == Some(&long));
    let own = (key == "url").then(|| section.to_owned());
    [format!("{section}-{key}"), key.to_owned(), format!("no-{key}")]
        .into_iter()
        .chain(own)
        .find_map(find)
}

fn place(section: &str) -> String {
    match section {
        TOP => "before the first section".to_owned(),
        _ => format!("in section [{section}]"),
    }
}

/// A serde error that keeps only the list of expected fields.
#[derive(Debug)]
struct Probe(Option<&'static [&'static str]>);

impl de::Error for Probe {
    fn custom<T: fmt::Display>(_: T) -> Probe {
        Probe(None)
    }

    fn unknown_field(_: &str, expected: &'static [&'static str]) -> Probe {
        Probe(Some(expected))
    }
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

impl std::error::Error for Probe {}
