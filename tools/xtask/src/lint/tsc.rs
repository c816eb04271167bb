//! Type-checks JavaScript and TypeScript against the real declarations of the packages that they import.
//!
//! tsc looks for `node_modules` beside the sources, so it runs on a copy of them in `target/lint/tree`.

use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::scripts::{self, Language, Script};
use super::{report, tools};
use crate::work::all;
use crate::workspace::Workspace;

/// Checks each source with its project, which is the nearest directory that has a `package-lock.json`.
pub(super) fn check(workspace: &Workspace, packages: &Path, sources: &[&Script]) -> Result<(), String> {
    let mut projects: BTreeMap<&Path, Vec<&Path>> = BTreeMap::new();
    for source in sources.iter().filter(|source| source.has_extension()) {
        let has_lock = |directory: &&Path| workspace.root.join(directory).join("package-lock.json").exists();
        let project = source.path.ancestors().find(has_lock).unwrap_or(Path::new(""));
        projects.entry(project).or_default().push(&source.path);
    }
    if projects.is_empty() {
        return Ok(());
    }
    let tree = &workspace.target.join("lint/tree");
    copy(&workspace.root, tree, sources)?;
    link(packages, tree)?;
    for project in projects.keys().filter(|project| !project.as_os_str().is_empty()) {
        link(&tools::declarations(workspace, project)?, &tree.join(project))?;
    }
    all(projects.iter().map(|(project, files)| {
        let path = tree.join(project).join("tsconfig.lint.json");
        tools::write(&path, &config(tree, project, files).to_string())?;
        let mut tsc = Command::new(packages.join(".bin/tsc"));
        tsc.current_dir(tree).arg("--project").arg(path);
        report(
            &format!("tsc: {} files in ./{}", files.len(), project.display()),
            &mut tsc,
        )
    }))
}

/// Copies everything that a source could import.
fn copy(root: &Path, tree: &Path, sources: &[&Script]) -> Result<(), String> {
    tools::remove(tree)?;
    for path in scripts::files(root, "**")? {
        let is_script = scripts::by_extension(&path) == Some(Language::JavaScript);
        if !is_script && path.extension().is_none_or(|extension| extension != "json") {
            continue;
        }
        let mut text = tools::read(&root.join(&path))?;
        // tsc would also report the errors of an imported file that is excluded. A shebang must not follow a comment.
        if is_script && !sources.iter().any(|source| source.path == path) {
            let slashes = if text.starts_with("#!") { "//" } else { "" };
            text = format!("// @ts-nocheck\n{slashes}{text}");
        }
        tools::write(&tree.join(path), &text)?;
    }
    Ok(())
}

fn link(packages: &Path, directory: &Path) -> Result<(), String> {
    let link = directory.join("node_modules");
    symlink(packages, &link).map_err(|error| format!("{}: {error}", link.display()))
}

/// A project's own `tsconfig.json` describes its runtime, which is Node.js otherwise. It cannot relax the check.
fn config(tree: &Path, project: &Path, files: &[&Path]) -> Value {
    let files: Vec<_> = files.iter().map(|file| tree.join(file)).collect();
    let mut config = json!({
        "files": files,
        "include": [],
        "compilerOptions": {
            "allowJs": true, "checkJs": true, "strict": true, "noEmit": true, "skipLibCheck": true, "rootDir": tree,
        },
    });
    if tree.join(project).join("tsconfig.json").exists() {
        config["extends"] = json!("./tsconfig.json");
    } else {
        let options = &mut config["compilerOptions"];
        options["module"] = json!("nodenext");
        options["target"] = json!("es2023");
        options["types"] = json!(["node"]);
    }
    config
}
