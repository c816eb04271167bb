//! A target is built for tests exactly if it has some. An empty test binary costs a compilation and a link in every run,
//! and with `test = false` a test would never run.

use super::{Finding, Source};
use crate::workspace::{Target, Workspace};

pub(super) fn check(workspace: &Workspace, sources: &[Source]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for package in &workspace.packages {
        let manifest = workspace.shorten(&package.folder.join("Cargo.toml"));
        // Its source may be that of another package, which runs the tests.
        for target in package
            .targets
            .iter()
            .filter(|target| target.root.starts_with(&package.folder))
        {
            let root = workspace.shorten(&target.root);
            let texts: Vec<&str> = files_of(&root, sources).map(|source| source.text.as_str()).collect();
            findings.extend(mismatches(target, &texts).map(|message| Finding::new(&manifest, message)));
        }
    }
    findings
}

/// The files of the target with this root file. A `main.rs` beside a `lib.rs`, and any other file, stands alone.
fn files_of<'a>(root: &'a str, sources: &'a [Source]) -> impl Iterator<Item = &'a Source> {
    let (directory, name) = root.rsplit_once('/').unwrap_or_default();
    let has_library = sources
        .iter()
        .any(|source| source.path == format!("{directory}/lib.rs"));
    let has_modules = name == "lib.rs" || (name == "main.rs" && !has_library);
    let is_module = move |path: &str| {
        let below = path.strip_prefix(directory).and_then(|rest| rest.strip_prefix('/'));
        below.is_some_and(|below| below != "main.rs" && !below.starts_with("bin/"))
    };
    sources
        .iter()
        .filter(move |source| source.path == root || (has_modules && is_module(&source.path)))
}

fn mismatches(target: &Target, texts: &[&str]) -> impl Iterator<Item = String> {
    let is_test = |line: &str| {
        ["#[test]", "#[tokio::test"]
            .iter()
            .any(|it| line.trim().starts_with(it))
    };
    let has_tests = texts.iter().any(|text| text.lines().any(is_test));
    let has_doctests = target.is_library && texts.iter().any(|text| has_doctest(text));
    let settings = [
        ("test", target.test, has_tests),
        ("doctest", target.doctest, has_doctests),
    ];
    let wrong = settings.into_iter().filter(|(_, is_on, has_some)| is_on != has_some);
    wrong.map(|(key, _, has_some)| match has_some {
        true => format!(
            "`{}` has a {key}, which never runs: remove `{key} = false`",
            target.name
        ),
        false => format!("`{}` has no {key}: set `{key} = false`", target.name),
    })
}

/// Whether a doc comment has a code block that rustdoc compiles.
fn has_doctest(text: &str) -> bool {
    let comments = text
        .lines()
        .map(str::trim)
        .filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let mut openings = comments.filter_map(|line| line.trim().strip_prefix("```")).step_by(2);
    let is_rust = |word: &str| ["", "rust", "no_run", "should_panic", "compile_fail"].contains(&word);
    text.lines().any(|line| line.starts_with("#![doc = include_str!"))
        || openings.any(|words| words.split(',').any(is_rust))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn messages(test: bool, doctest: bool, text: &str) -> Vec<String> {
        let target = Target {
            name: "a".into(),
            root: "a/src/lib.rs".into(),
            is_library: true,
            test,
            doctest,
        };
        mismatches(&target, &[text]).collect()
    }

    #[test]
    fn the_settings_must_match_the_sources() {
        let both = "/// ```\n/// a();\n/// ```\n    #[test]\n";
        let neither = "/// ```text\n/// a\n/// ```\n";
        assert_eq!(
            [messages(true, true, both), messages(false, false, neither)].concat(),
            [""; 0]
        );
        assert_eq!(
            messages(false, true, both),
            ["`a` has a test, which never runs: remove `test = false`"]
        );
        assert_eq!(
            messages(false, true, neither),
            ["`a` has no doctest: set `doctest = false`"]
        );
    }
}
