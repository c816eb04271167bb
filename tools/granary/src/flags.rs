//! Rules for the values of all flags and their environment variables, applied on top of clap's derived definitions.

use std::any::TypeId;
use std::error::Error;
use std::ffi::OsStr;
use std::num::{IntErrorKind, ParseFloatError, ParseIntError};

use clap::builder::{BoolishValueParser, StringValueParser, TypedValueParser};
use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{Arg, Command};

/// The cause in the error for a value that is not a boolean.
pub(crate) const EXPECTED_BOOLEAN: &str = "expected true or false (also 1 or 0, yes or no, on or off)";
/// The same for a count. It names no range, which differs by setting and is checked later.
pub(crate) const EXPECTED_COUNT: &str = "expected a whole number without a sign";

/// Makes a command and its subcommands accept any common boolean in a variable and enum values in any case, and name
/// the variable when its value is wrong.
pub(crate) fn lenient(command: Command) -> Command {
    command.mut_args(lenient_arg).mut_subcommands(lenient)
}

/// Parses a boolean.
pub(crate) fn boolean(text: &str) -> Option<bool> {
    let parsed = BoolishValueParser::new().parse_ref(&Command::default(), None, text.trim().as_ref());
    parsed.ok()
}

/// Whether a flag's values have the type `T`.
pub(crate) fn holds<T: 'static>(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<T>()
}

/// Does the same as [`lenient`] for one argument.
pub(crate) fn lenient_arg(arg: Arg) -> Arg {
    let Some(variable) = arg.get_env() else {
        let is_enum = !arg.get_possible_values().is_empty();
        return arg.ignore_case(is_enum);
    };
    if holds::<bool>(&arg) {
        // Compose and Kubernetes templates pass an unset variable on as an empty one.
        if std::env::var_os(variable).is_some_and(|value| value.is_empty()) {
            return arg.env(None);
        }
        let parser = StringValueParser::new().try_map(|text| boolean(&text).ok_or(EXPECTED_BOOLEAN));
        return arg.value_parser(NamingVariable(parser));
    }
    number::<usize>(number::<u32>(number::<u64>(number::<f64>(arg))))
}

/// Wraps the argument's parser in [`NamingVariable`] if its values have the type `T`.
fn number<T: Clone + Send + Sync + 'static>(arg: Arg) -> Arg {
    if !holds::<T>(&arg) {
        return arg;
    }
    // A derived parser, which may check a range, can only be run as part of a command.
    let value = Arg::new("value").value_parser(arg.get_value_parser().clone());
    let command = Command::new("").no_binary_name(true).arg(value.required(true));
    let parser =
        StringValueParser::new().try_map(
            move |text| match command.clone().try_get_matches_from(["--", text.trim()]) {
                Ok(mut matches) => Ok(matches.remove_one::<T>("value").expect("the argument is required")),
                Err(error) => Err(match error.source() {
                    Some(cause) if cause.downcast_ref().is_some_and(is_malformed) => EXPECTED_COUNT.to_owned(),
                    Some(cause) if !cause.is::<ParseFloatError>() => cause.to_string(),
                    _ => "expected a number".to_owned(),
                }),
            },
        );
    // Or `-1` would be reported as an unknown flag.
    arg.value_parser(NamingVariable(parser)).allow_negative_numbers(true)
}

fn is_malformed(error: &ParseIntError) -> bool {
    matches!(error.kind(), IntErrorKind::Empty | IntErrorKind::InvalidDigit)
}

/// Finds the variables among `names` that nothing reads but that nearly spell one of a flag's, each with that one.
///
/// Other unknown names are no mistake: Kubernetes sets `GRANARY_PORT` and more for a service called `granary`.
pub(crate) fn misspelled_variables(command: &Command, names: impl Iterator<Item = String>) -> Vec<(String, String)> {
    let variables = command.get_arguments().filter_map(|arg| arg.get_env()?.to_str());
    let known: Vec<&str> = variables.collect();
    let meant = |name: String| {
        let upper = name.to_ascii_uppercase();
        let allowed = if upper.strip_prefix("GRANARY_")?.len() < 10 {
            1
        } else {
            2
        };
        // The distance is at least the difference in length, which is much cheaper to find.
        let length = upper.chars().count();
        let similar = known.iter().filter(|it| it.len().abs_diff(length) <= allowed);
        let distances = similar.map(|it| (strsim::damerau_levenshtein(it, &upper), *it));
        let (distance, nearest) = distances.min()?;
        (distance <= allowed && nearest != name).then(|| (name, nearest.to_owned()))
    };
    names.filter_map(meant).collect()
}

/// A parser whose errors name the environment variable if the value came from it. clap always names the flag.
#[derive(Clone)]
struct NamingVariable<P>(P);

impl<P: TypedValueParser> TypedValueParser for NamingVariable<P> {
    type Value = P::Value;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<P::Value, clap::Error> {
        self.0.parse_ref(command, arg, value)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<P::Value, clap::Error> {
        self.parse_ref(command, arg, value).map_err(|mut error| {
            if let (ValueSource::EnvVariable, Some(variable)) = (source, arg.and_then(Arg::get_env)) {
                error.insert(
                    ContextKind::InvalidArg,
                    ContextValue::String(variable.display().to_string()),
                );
            }
            error
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_with_a_variable_keeps_its_range() {
        let range = clap::value_parser!(u32).range(1..=9);
        let count = Arg::new("count")
            .long("count")
            .env("GRANARY_TEST_COUNT")
            .value_parser(range);
        let parse = |flag| lenient(Command::new("test").arg(count.clone())).try_get_matches_from(["test", flag]);
        assert_eq!(parse("--count=9").unwrap().get_one("count"), Some(&9_u32));
        let error = parse("--count=10").unwrap_err().to_string();
        assert!(error.contains("--count") && error.contains("1..=9"), "{error}");
    }
}
