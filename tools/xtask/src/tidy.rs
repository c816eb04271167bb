//! `cargo xtask tidy`: the rules of this code base that no compiler knows. A test checks them, too: nobody has to
//! remember them.
//!
//! **Not here:** format and lints; `cargo xtask check` asks rustfmt and clippy for those.

mod circles;
mod code;
mod documents;
mod editions;
mod files;
mod manifests;
mod targets;
mod versions;

use std::path::{Path, PathBuf};

use crate::workspace::Workspace;

/// A place that breaks a rule, and what would be right.
#[derive(Debug, PartialEq, Eq)]
struct Finding {
    place: String,
    message: String,
}

impl Finding {
    fn new(place: impl Into<String>, message: impl Into<String>) -> Finding {
        Finding {
            place: place.into(),
            message: message.into(),
        }
    }
}

/// A source file: its path relative to the root, with `/`, and its text.
#[derive(Debug)]
struct Source {
    path: String,
    text: String,
}

/// Checks all rules, prints hints, and fails when a rule is broken.
pub(crate) fn run() -> Result<(), String> {
    let workspace = Workspace::find()?;
    for hint in files::hints(&read_sources(&workspace.root)?) {
        println!("  hint: {}: {}", hint.place, hint.message);
    }
    check(&workspace)
}

/// Fails when a rule is broken.
pub(crate) fn check(workspace: &Workspace) -> Result<(), String> {
    let sources = read_sources(&workspace.root)?;
    let findings = findings(workspace, &sources)?;
    if findings.is_empty() {
        println!("  ✓ tidy  {} files", sources.len());
        return Ok(());
    }
    let lines: Vec<String> = findings
        .iter()
        .map(|finding| format!("{}: {}", finding.place, finding.message))
        .collect();
    Err(format!("tidy found {}:\n  {}", findings.len(), lines.join("\n  ")))
}

fn findings(workspace: &Workspace, sources: &[Source]) -> Result<Vec<Finding>, String> {
    let mut findings = files::check(sources);
    findings.extend(files::check_top_level(&top_level(&workspace.root)?));
    findings.extend(circles::check(sources));
    findings.extend(documents::check(&workspace.root, sources)?);
    findings.extend(editions::check(&workspace.root)?);
    findings.extend(manifests::check(workspace)?);
    findings.extend(targets::check(workspace, sources));
    findings.extend(versions::check(workspace)?);
    Ok(findings)
}

fn top_level(root: &Path) -> Result<Vec<String>, String> {
    let entries = std::fs::read_dir(root).map_err(|error| format!("{}: {error}", root.display()))?;
    let mut names: Vec<String> = entries
        .flatten()
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    Ok(names)
}

/// Reads every Rust file of the tree, in order. Generated code is left out.
fn read_sources(root: &Path) -> Result<Vec<Source>, String> {
    let is_source = |name: &str| name.ends_with(".rs") && name != "generated.rs";
    read_files(root, &["host", "guest-sdk", "examples", "tests", "tools"], is_source)
}

/// Reads the files below `folders` whose name is wanted, in order.
fn read_files(root: &Path, folders: &[&str], is_wanted: fn(&str) -> bool) -> Result<Vec<Source>, String> {
    let mut paths = Vec::new();
    for folder in folders {
        collect(&root.join(folder), is_wanted, &mut paths).map_err(|error| format!("{folder}: {error}"))?;
    }
    paths.sort();
    paths
        .into_iter()
        .map(|path| {
            let bytes = std::fs::read(&path).map_err(|error| format!("{}: {error}", path.display()))?;
            let text = String::from_utf8_lossy(&bytes).into_owned();
            let path = path
                .strip_prefix(root)
                .unwrap_or(&path)
                .to_string_lossy()
                .replace('\\', "/");
            Ok(Source { path, text })
        })
        .collect()
}

fn collect(folder: &Path, is_wanted: fn(&str) -> bool, paths: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() {
            if !["target", "golden", "vendor", "node_modules"].contains(&name.as_str()) && !name.starts_with('.') {
                collect(&path, is_wanted, paths)?;
            }
        } else if is_wanted(&name) {
            paths.push(path);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tree_is_tidy() {
        let workspace = Workspace::find().unwrap();
        let sources = read_sources(&workspace.root).unwrap();
        assert!(
            sources.iter().any(|source| source.path == "tools/xtask/src/tidy.rs"),
            "this file is seen"
        );
        let findings = findings(&workspace, &sources).unwrap();
        let lines: Vec<String> = findings.iter().map(|f| format!("{}: {}", f.place, f.message)).collect();
        assert!(findings.is_empty(), "\n{}", lines.join("\n"));
    }
}
