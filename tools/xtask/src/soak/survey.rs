//! Finds the tests that have a soak size or a measurement by running all tests, and then runs each of those alone.
//!
//! In the first run, the survey, a test that calls `granary_tests::soak` registers itself and keeps its ordinary size.
//! `GRANARY_SOAK` is set throughout, so a test of another crate that reads it runs at its soak size in the survey.

use std::fs;
use std::io;
use std::path::Path;

use super::runner::{Session, Variable};
use crate::test;

/// `filter` has arguments of `cargo xtask test`. `durations` apply only to the tests that run alone.
pub(super) fn run(session: &mut Session<'_>, filter: &str, durations: &[Variable]) -> Result<(), String> {
    test::build_engine(session.workspace)?;
    let registry = session.workspace.target.join("soak/survey");
    let at_registry = |error: io::Error| format!("{}: {error}", registry.display());
    if registry.exists() {
        fs::remove_dir_all(&registry).map_err(at_registry)?;
    }
    fs::create_dir_all(&registry).map_err(at_registry)?;
    let variables = [
        soak_size(),
        ("GRANARY_SOAK_SURVEY", registry.display().to_string()),
        // The soak profile prints the output of every test, which is meant for measurements.
        ("NEXTEST_SUCCESS_OUTPUT", "never".to_owned()),
        ("NEXTEST_STATUS_LEVEL", "slow".to_owned()),
    ];
    session.xtask(&variables, &format!("test --all {filter}"));

    let binaries = entries(&registry).map_err(at_registry)?;
    if binaries.is_empty() && filter.is_empty() {
        return Err("no test registered itself in the survey, so no measurement was checked".to_owned());
    }
    for binary in binaries {
        let tests = entries(&registry.join(&binary)).map_err(at_registry)?;
        session.note(format!(
            "{} tests of {binary} ran alone at their soak size",
            tests.len()
        ));
        // The limits on latency and memory are those of the product, and `dev` hardly optimizes our crates.
        let args = format!("test --shipped --jobs 1 {} {}", selection(&binary), tests.join(" "));
        session.xtask(&[&[soak_size()], durations].concat(), &args);
    }
    Ok(())
}

/// The variable that turns soak sizes and measurements on.
pub(super) fn soak_size() -> Variable {
    ("GRANARY_SOAK", "1".to_owned())
}

/// The flags that select a nextest binary ID: `PACKAGE`, `PACKAGE::TEST` or `PACKAGE::bin/NAME`, with `+` for the slash.
fn selection(binary: &str) -> String {
    match binary.split_once("::") {
        Some((package, test)) if !test.contains('+') => format!("-p {package} --test {test}"),
        Some((package, _)) => format!("-p {package}"),
        None => format!("-p {binary}"),
    }
}

fn entries(directory: &Path) -> io::Result<Vec<String>> {
    let names = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<String>>>()?;
    names.sort();
    Ok(names)
}
