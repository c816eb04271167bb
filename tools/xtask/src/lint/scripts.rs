//! Finds the repository's scripts by extension or shebang, whether or not git tracks them yet.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::workspace::printed;

const EXCLUDED: &str = ".config/lint/excluded";
/// Linux reads no more of a shebang line than this.
const SHEBANG_BYTES: u64 = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Language {
    Python,
    Shell,
    /// Includes TypeScript.
    JavaScript,
}

#[derive(Debug)]
pub(super) struct Script {
    /// Relative to the repository's root.
    pub(super) path: PathBuf,
    pub(super) language: Language,
}

impl Script {
    pub(super) fn is_test(&self) -> bool {
        let name = self.path.file_name().unwrap_or_default().to_string_lossy();
        let mut directories = self.path.parent().into_iter().flatten();
        directories.any(|part| part == "tests" || part == "test")
            || name.contains(".test.")
            || name.starts_with("test_")
    }

    /// Whether the extension names the language, and not only the shebang.
    pub(super) fn has_extension(&self) -> bool {
        by_extension(&self.path).is_some()
    }
}

/// The scripts that are not excluded. An exclusion that matches nothing is an error, since it would hide a new file.
pub(super) fn find(root: &Path) -> Result<Vec<Script>, String> {
    let list = fs::read_to_string(root.join(EXCLUDED)).map_err(|error| format!("{EXCLUDED}: {error}"))?;
    let mut paths = files(root, "**")?;
    for pattern in list.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let excluded = files(root, pattern)?;
        if excluded.is_empty() {
            return Err(format!("{EXCLUDED}: `{pattern}` matches no file; remove the line"));
        }
        paths.retain(|path| !excluded.contains(path));
    }
    let mut scripts = Vec::new();
    for path in paths {
        let language = match by_extension(&path) {
            Some(language) => Some(language),
            None => by_shebang(&first_bytes(&root.join(&path))?),
        };
        scripts.extend(language.map(|language| Script { path, language }));
    }
    Ok(scripts)
}

/// The files that match a glob and that git does not ignore.
pub(super) fn files(root: &Path, pattern: &str) -> Result<Vec<PathBuf>, String> {
    let mut git = Command::new("git");
    git.current_dir(root)
        .args(["ls-files", "-z", "--cached", "--others", "--exclude-standard", "--"])
        .arg(format!(":(glob){pattern}"));
    let listed = printed("git ls-files", &mut git)?;
    // The index still lists a deleted file until the deletion is staged.
    let paths = listed.split_terminator('\0').map(PathBuf::from);
    Ok(paths.filter(|path| root.join(path).is_file()).collect())
}

pub(super) fn by_extension(path: &Path) -> Option<Language> {
    match path.extension()?.to_str()? {
        "py" | "pyi" => Some(Language::Python),
        "sh" | "bash" => Some(Language::Shell),
        "js" | "mjs" | "cjs" | "jsx" | "ts" | "mts" | "cts" | "tsx" => Some(Language::JavaScript),
        _ => None,
    }
}

fn first_bytes(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(SHEBANG_BYTES).read_to_end(&mut bytes))
        .map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn by_shebang(start: &str) -> Option<Language> {
    let line = start.lines().next()?.strip_prefix("#!")?;
    // Looking at every word covers `env`, with or without flags.
    line.split_whitespace().find_map(|word| {
        let name = word.rsplit('/').next()?;
        match name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.') {
            "python" => Some(Language::Python),
            "sh" | "bash" | "dash" | "ksh" => Some(Language::Shell),
            "node" => Some(Language::JavaScript),
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repository(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        printed("git init", Command::new("git").arg("init").arg(root.path())).unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        root
    }

    #[test]
    fn new_scripts_are_found_by_extension_or_shebang() {
        let root = repository(&[
            (EXCLUDED, "# A comment.\n\ntools/old.py\n"),
            (".gitignore", "ignored.sh"),
            (".hidden/run", "#!/bin/sh -e\n"),
            ("ignored.sh", ""),
            ("lib.rs", "#![allow(unused)]\n"),
            ("tests/run", "#!/usr/bin/env -S python3.11 -u\n"),
            ("tools/new.py", ""),
            ("tools/old.py", ""),
            ("tools/page.test.mjs", ""),
        ]);
        let scripts = find(root.path()).unwrap();
        let found: Vec<_> = scripts
            .iter()
            .map(|script| (script.path.to_str().unwrap(), script.language, script.is_test()))
            .collect();
        assert_eq!(
            found,
            [
                (".hidden/run", Language::Shell, false),
                ("tests/run", Language::Python, true),
                ("tools/new.py", Language::Python, false),
                ("tools/page.test.mjs", Language::JavaScript, true),
            ]
        );
    }

    #[test]
    fn an_exclusion_without_a_file_is_an_error() {
        let root = repository(&[(EXCLUDED, "gone.py\n")]);
        assert!(find(root.path()).unwrap_err().contains("`gone.py` matches no file"));
    }
}
