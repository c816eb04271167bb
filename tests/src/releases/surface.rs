//! The names that programs depend on: commands, flags, variables, settings, routes, fields, error codes and metrics.
//!
//! The same code records a release's `surface.json` and observes the current binary.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use super::{Release, read_json, routes};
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

/// The union of the releases' recorded names.
pub fn recorded(releases: &[Release]) -> Surface {
    let mut all = Surface::new();
    for release in releases {
        let surface: Surface = serde_json::from_value(read_json(&release.path("surface.json"))).unwrap();
        for (place, names) in surface {
            // The fields of a grain's row are the guest's.
            let names = names.into_iter().filter(|name| !name.contains("[].row."));
            all.entry(place).or_default().extend(names);
        }
    }
    all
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

/// The names in `released` that `found` lacks.
pub fn missing(released: &Surface, found: &Surface) -> Vec<String> {
    let mut missing = Vec::new();
    for (place, names) in released {
        let is_gone = |name: &&String| found.get(place).is_none_or(|found| !found.contains(*name));
        missing.extend(names.iter().filter(is_gone).map(|name| format!("{place}: {name}")));
    }
    missing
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
