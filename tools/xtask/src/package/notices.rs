//! The licences of the crates that are linked into the binary. Most ask for their text to go with every copy.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;
use std::path::Path;

use crate::workspace::{Workspace, metadata, printed, text};

/// How the names of files with licences begin.
const NAMES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];

/// Lists the crates, then each text with the crates that it's for.
pub(super) fn collect(workspace: &Workspace, platform: &str) -> Result<String, String> {
    let mut args = vec!["tree", "--locked", "--package", "granary", "--edges", "normal"];
    args.extend(["--prefix", "none", "--format", "{p}", "--target", platform]);
    let tree = printed("cargo tree", &mut workspace.cargo(&args))?;
    // `NAME vVERSION`, then a path for what is of this workspace.
    let linked: BTreeSet<&str> = tree.lines().filter(|line| !line.contains(" (/")).collect();
    let linked: BTreeSet<String> = linked
        .iter()
        .map(|line| line.split(' ').take(2).collect::<Vec<&str>>().join(" "))
        .collect();

    let all = metadata(&workspace.root, &["--filter-platform", platform])?;
    let packages = all["packages"].as_array().ok_or("cargo metadata names no packages")?;
    let mut list = "Crates that are linked into granary, and their licences:\n\n".to_owned();
    let mut texts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in packages {
        let name = format!("{} v{}", text(&package["name"]), text(&package["version"]));
        if linked.contains(&name) {
            let _ = writeln!(list, "{name}: {}", text(&package["license"]));
            let manifest = Path::new(text(&package["manifest_path"]));
            for notice in notices(manifest.parent().unwrap_or(manifest))? {
                texts.entry(notice).or_default().push(name.clone());
            }
        }
    }
    for (notice, names) in texts {
        let _ = write!(list, "\n{}\n{}\n\n{notice}\n", "=".repeat(80), names.join(", "));
    }
    Ok(list)
}

/// The texts in a crate's folder. What the crate has taken over from others lies deeper, with texts of its own.
fn notices(folder: &Path) -> Result<BTreeSet<String>, String> {
    let entries = fs::read_dir(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let mut texts = BTreeSet::new();
    for path in entries.flatten().map(|entry| entry.path()) {
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
        if path.is_dir() {
            texts.extend(notices(&path)?);
        } else if NAMES.iter().any(|begin| name.starts_with(begin)) && !name.ends_with(".RS") {
            texts.insert(fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?);
        }
    }
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_crate_has_taken_over_has_its_text_too() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("theirs")).unwrap();
        for (file, text) in [
            ("LICENSE-MIT", "ours"),
            ("theirs/COPYING", "theirs"),
            ("theirs/copying.rs", "code"),
            ("README.md", "words"),
        ] {
            fs::write(root.path().join(file), text).unwrap();
        }
        let found = notices(root.path()).unwrap();
        assert_eq!(found, ["ours", "theirs"].map(str::to_owned).into());
    }
}
