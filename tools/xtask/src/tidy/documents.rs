//! Source files that the documents name have to exist, so that a reader who looks for one finds it.

use std::path::Path;

use super::{Finding, Source};

/// Documents at the top level; those in `docs/` join them.
const TOP: &[&str] = &["ARCHITECTURE.md", "CONTRIBUTING.md", "README.md"];

pub(super) fn check(root: &Path, sources: &[Source]) -> Result<Vec<Finding>, String> {
    let mut names: Vec<String> = TOP.iter().map(|name| (*name).to_owned()).collect();
    collect(root, "docs", &mut names).map_err(|error| format!("docs: {error}"))?;
    names.sort();
    let mut findings = Vec::new();
    for name in names {
        let text = std::fs::read_to_string(root.join(&name)).map_err(|error| format!("{name}: {error}"))?;
        findings.extend(missing(&name, &text, sources));
    }
    Ok(findings)
}

fn collect(root: &Path, directory: &str, names: &mut Vec<String>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(root.join(directory))? {
        let name = format!("{directory}/{}", entry?.file_name().to_string_lossy());
        if root.join(&name).is_dir() {
            collect(root, &name, names)?;
        } else if name.ends_with(".md") {
            names.push(name);
        }
    }
    Ok(())
}

/// The files that a document names by any end of their paths and that aren't there.
fn missing(document: &str, text: &str, sources: &[Source]) -> Vec<Finding> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || "_-./".contains(c);
    // An example begins with a comment that names its file in the reader's project.
    let lines = text.lines().enumerate().filter(|(_, line)| !line.starts_with("// "));
    let named = lines.flat_map(|(line, text)| text.split(|c| !is_part(c)).map(move |word| (line + 1, word)));
    named
        .filter(|(_, word)| word.ends_with(".rs") && !word.starts_with("//"))
        // What remains of the pattern `*.rs` names no file.
        .filter(|(_, word)| *word != ".rs")
        .filter(|(_, word)| {
            !sources
                .iter()
                .any(|source| is_end(&source.path, word.trim_start_matches("../")))
        })
        .map(|(line, word)| Finding::new(format!("{document}:{line}"), format!("there is no file `{word}`")))
        .collect()
}

/// Whether a path ends with all parts of `end`.
fn is_end(path: &str, end: &str) -> bool {
    path.strip_suffix(end)
        .is_some_and(|before| before.is_empty() || before.ends_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_names_files_that_exist() {
        let source = |path: &str| Source {
            path: path.to_owned(),
            text: String::new(),
        };
        let sources = [source("host/src/http/routes/invoke.rs"), source("host/src/http.rs")];
        let text = "see `routes/invoke.rs`, `http.rs` and `host/src/http.rs`;\n[rustup](https://rustup.rs)\nand `voke.rs` in `*.rs`";
        let text = format!("{text}\n[link](../../host/src/http.rs)\n```rust\n// src/order.rs\n```");
        let found = missing("docs/a.md", &text, &sources);
        assert_eq!(found, [Finding::new("docs/a.md:3", "there is no file `voke.rs`")]);
    }
}
