//! Where each setting of a host came from, so that an error names it as the user wrote it.
//!
//! Code that checks a setting names its flag. [`Sources::explain`] replaces the flag with the variable or the key.

use std::collections::BTreeMap;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};

/// The source of each argument's value, by argument ID. It adds no flags to the command that it is flattened into, and
/// must be the first field there, because parsing the others removes them from the matches.
#[derive(Debug)]
pub(crate) struct Given(BTreeMap<String, ValueSource>);

/// What to call each setting that has a value, by its flag without the dashes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources(BTreeMap<String, String>);

impl Sources {
    /// The settings that come from flags and variables.
    pub(crate) fn new(flags: &Command, given: &Given) -> Sources {
        let named = flags.get_arguments().filter_map(|arg| {
            let long = arg.get_long()?;
            let name = match given.0.get(arg.get_id().as_str())? {
                ValueSource::CommandLine => format!("--{long}"),
                ValueSource::EnvVariable => arg.get_env()?.display().to_string(),
                _ => return None,
            };
            Some((long.to_owned(), name))
        });
        Sources(named.collect())
    }

    /// Records a key of the configuration file. Returns false if a flag or a variable overrides it.
    pub(crate) fn add_key(&mut self, flag: &str, name: String) -> bool {
        let is_new = !self.0.contains_key(flag);
        self.0.entry(flag.to_owned()).or_insert(name);
        is_new
    }

    /// Replaces the flags in a message with their sources. Text in backticks is a value or a command, and is kept.
    pub(crate) fn explain(&self, message: &str) -> String {
        let mut explained = String::new();
        let mut is_quoted = false;
        for word in message.split_inclusive([' ', '\n']) {
            let flag = word
                .trim_start_matches('(')
                .trim_end_matches(|c: char| !c.is_alphanumeric());
            match flag.strip_prefix("--").and_then(|long| self.0.get(long)) {
                Some(source) if !is_quoted => explained += &word.replacen(flag, source, 1),
                _ => explained += word,
            }
            is_quoted ^= word.matches('`').count() % 2 == 1;
        }
        explained
    }
}

impl FromArgMatches for Given {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Given, clap::Error> {
        let source = |id: &clap::Id| Some((id.to_string(), matches.value_source(id.as_str())?));
        Ok(Given(matches.ids().filter_map(source).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Given::from_arg_matches(matches)?.0);
        Ok(())
    }
}

impl Args for Given {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_flags_outside_of_backticks_are_replaced() {
        let mut sources = Sources::default();
        assert!(sources.add_key("http-deadline", "A".to_owned()));
        assert!(!sources.add_key("http-deadline", "B".to_owned()));
        assert_eq!(
            sources.explain("--http-deadline, --http-deadline-limit `up --http-deadline 1s` (--http-deadline)"),
            "A, --http-deadline-limit `up --http-deadline 1s` (A)"
        );
    }
}
