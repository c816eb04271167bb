//! The names that programs depend on: commands, flags, variables, settings, routes, fields, error codes and metrics.
//!
//! The same code records a release's `surface.json` and observes the current binary. Only the newest release has that
//! file, and a name in it may go only if the first section of the changelog names it.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use super::{all, read_json, routes};
use crate::{built, cli};

/// Levels of subcommands, as in `granary authority rotate`.
const MAX_DEPTH: usize = 2;
/// The top level and the sections of `granary.toml`.
const SECTIONS: [&str; 10] = [
    "",
    "[app]",
    "[archive]",
    "[blobs]",
    "[cluster]",
    "[http]",
    "[outgoing]",
    "[tls]",
    "[traces]",
    "[users]",
];

/// Names, grouped by where they appear: a command, a section of `granary.toml` or a request.
pub type Surface = BTreeMap<String, BTreeSet<String>>;

/// The newest release's names.
pub fn recorded() -> Surface {
    let file = all().last().unwrap().path("surface.json");
    let mut surface: Surface = serde_json::from_value(read_json(&file)).unwrap();
    for names in surface.values_mut() {
        // The fields of a grain's row are the guest's.
        names.retain(|name| !name.contains("[].row."));
    }
    surface
}

/// The current binary's names. Commands and settings in `released` are tried even if unlisted, as they may be aliases.
pub fn observe(released: &Surface) -> Surface {
    let mut found = routes::observe();
    command(&mut found, "granary");
    for place in released.keys().filter(|place| place.starts_with("granary ")) {
        if !found.contains_key(place) {
            command(&mut found, place);
        }
    }
    for section in SECTIONS {
        let place = format!("granary.toml {section}").trim_end().to_owned();
        let keys = settings(section, released.get(&place).cloned().unwrap_or_default());
        found.insert(place, keys);
    }
    found
}

/// The names in `released` that `found` lacks, unless the first section of `changelog` has them in backticks.
///
/// If a whole command or route is gone, that counts instead of its names. A word in capitals, such as `TYPE`, stands for
/// any segment of a path.
pub fn missing(released: &Surface, found: &Surface, changelog: &str) -> Vec<String> {
    let section = changelog.split("\n## ").nth(1).unwrap_or_default();
    let spans = Vec::from_iter(section.split('`').skip(1).step_by(2));
    let mut missing = Vec::new();
    for (place, names) in released {
        let is_lost = |name: &&String| match found.get(place) {
            Some(found) => !found.contains(*name) && !spans.iter().any(|span| has_name(span, name)),
            None => !spans.iter().any(|span| is_place(span, place)),
        };
        missing.extend(names.iter().filter(is_lost).map(|name| format!("{place}: {name}")));
    }
    missing
}

fn is_place(span: &str, place: &str) -> bool {
    let place = place.split(" (").next().unwrap();
    let [span, place] = [span, place].map(|text| Vec::from_iter(text.split('/')));
    let is_wildcard = |segment: &str| !segment.is_empty() && segment.chars().all(|c| c.is_ascii_uppercase());
    span.len() == place.len()
        && span
            .iter()
            .zip(place)
            .all(|(ours, theirs)| *ours == theirs || is_wildcard(ours))
}

/// A metric goes by its first word, as in `granary_turns_total counter`. All else goes by its last, as in
/// `.members[].zone` or `header allow`.
fn has_name(span: &str, name: &str) -> bool {
    let word = if name.starts_with("granary_") {
        words(name).next()
    } else {
        words(name).last()
    };
    word.is_some_and(|word| words(span).any(|other| other == word))
}

/// Collects the flags and variables of a command and its subcommands from `--help`.
fn command(found: &mut Surface, place: &str) {
    let help = cli::run(
        Command::new(built::granary())
            .args(place.split(' ').skip(1))
            .arg("--help"),
    );
    if help.code != 0 {
        return;
    }
    let mut names = BTreeSet::new();
    for line in help.stdout.lines() {
        let flags = line
            .split_whitespace()
            .take_while(|word| word.len() > 1 && word.starts_with('-'));
        let variables = line.split("[env: ").skip(1);
        names.extend(flags.chain(variables).filter_map(|text| words(text).next()));
        // Subcommands are listed as `  name  description`, or as `  Also: name, name`.
        let listed = match line.strip_prefix("  Also: ") {
            Some(others) => others.split(", ").collect(),
            None => Vec::from_iter(line.strip_prefix("  ").and_then(|rest| rest.split("  ").next())),
        };
        for name in listed {
            let is_command = name.starts_with(char::is_lowercase) && !name.contains(' ') && name != "help";
            if is_command && place.matches(' ').count() < MAX_DEPTH {
                command(found, &format!("{place} {name}"));
            }
        }
    }
    found.insert(place.to_owned(), names);
}

/// The keys of one section of `granary.toml`.
///
/// To be independent of wording, a key counts as known if an invalid value for it gives a different error than the same
/// value for a made-up key of the same length.
fn settings(section: &str, mut candidates: BTreeSet<String>) -> BTreeSet<String> {
    let directory = tempfile::tempdir().unwrap();
    let error = |key: &str| {
        std::fs::write(
            directory.path().join("x.toml"),
            format!("{section}\n{key} = [[[[]]]]\n"),
        )
        .unwrap();
        // A data directory below a file cannot be created, so no host starts even if the value is accepted.
        let arguments = [
            "up",
            "--config",
            "x.toml",
            "--listen",
            "127.0.0.1:0",
            "--data",
            "x.toml/none",
        ];
        cli::run(Command::new(built::granary()).args(arguments).current_dir(&directory)).stderr
    };
    // The error for an unknown key mentions the known ones.
    candidates.extend(words(&error("no-such-key")));
    candidates.retain(|key| {
        let made_up = "Q".repeat(key.len());
        // The advice after a semicolon differs for a key of another section.
        let cause = |key: &str| error(key).split(';').next().unwrap_or_default().to_owned();
        cause(key) != cause(&made_up).replace(&made_up, key)
    });
    candidates
}

fn words(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_');
    words.filter(|word| !word.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_the_first_section_of_the_changelog_names_may_be_missing() {
        let released = json!({
            "POST /v1/modules/counter/rollback (again)": ["status 200"],
            "POST /v1/modules/counter/upgrade": ["status 200"],
            "GET /v1/modules": [".modules[].edition", ".modules[].type"],
            "granary up": ["--data", "--static", "--static-fallback", "--zone"],
            "metrics": ["granary_gone_total counter", "granary_lost_total counter"],
        });
        let found = json!({ "GET /v1/modules": [], "granary up": ["--data"], "metrics": [] });
        let [released, found] = [released, found].map(|names| serde_json::from_value(names).unwrap());
        let changelog = "# Changelog\n\n## 2\n\n`POST /v1/modules/TYPE/rollback`, `up --static`, `edition`, type, \
            `granary_gone_total`, `counter`\n\n## 1\n\n`--zone`\n";
        let expected = [
            "GET /v1/modules: .modules[].type",
            "POST /v1/modules/counter/upgrade: status 200",
            "granary up: --static-fallback",
            "granary up: --zone",
            "metrics: granary_lost_total counter",
        ];
        assert_eq!(missing(&released, &found, changelog), expected);
    }
}
