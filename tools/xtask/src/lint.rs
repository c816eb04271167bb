//! `cargo xtask lint`: checks Python with ruff and mypy, shell with shellcheck, and JavaScript with biome and tsc.
//!
//! Every script is checked unless `.config/lint/excluded` lists it. Tests are linted but not type-checked.
//!
//! **Not here:** Rust, which `cargo xtask check` gives to rustfmt and clippy.

mod scripts;
mod tools;
mod tsc;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use self::scripts::{Language, Script};
use crate::work::{all, run_for_output};
use crate::workspace::Workspace;

/// Runs every tool and reports all findings. With `fix`, ruff and biome first correct what they can.
pub(crate) fn run(fix: bool) -> Result<(), String> {
    let workspace = &Workspace::find()?;
    let scripts = scripts::find(&workspace.root)?;
    let of = |language| -> Vec<&Script> { scripts.iter().filter(|script| script.language == language).collect() };
    all([
        python(workspace, &of(Language::Python), fix),
        shell(workspace, &of(Language::Shell)),
        javascript(workspace, &of(Language::JavaScript), fix),
    ])
}

/// Checks the npm projects and the examples with biome, which takes seconds. Their suites run it too, but much later.
pub(crate) fn projects(workspace: &Workspace) -> Result<(), String> {
    if Command::new("npm").arg("--version").output().is_err() {
        println!("  biome is left out, because npm is not installed");
        return Ok(());
    }
    let biome = tools::javascript(workspace)?.join(".bin/biome");
    let check = |project: &str, others: &[&str]| {
        let mut biome = Command::new(&biome);
        biome.current_dir(workspace.root.join(project));
        biome.args(["ci", "--error-on-warnings", "--colors=off", "--config-path=.", "."]);
        report(&format!("biome: {project}"), biome.args(others))
    };
    all([
        check(tools::CLIENT, &["../../examples", "../../tests/browser"]),
        check("guest-sdk/typescript", &[]),
    ])
}

fn python(workspace: &Workspace, scripts: &[&Script], fix: bool) -> Result<(), String> {
    if scripts.is_empty() {
        return Ok(());
    }
    let bin = tools::python(workspace)?;
    let mut ruff = Command::new(bin.join("ruff"));
    ruff.args(["check", "--no-cache", "--config=.config/lint/ruff.toml"])
        .args(fix.then_some("--fix"));
    let mut results = vec![check("ruff", &mut ruff, &workspace.root, scripts)];

    // mypy names a script after its file, and rejects two of the same name in one run.
    let mut directories: BTreeMap<_, Vec<&Script>> = BTreeMap::new();
    for script in scripts.iter().filter(|script| !script.is_test()) {
        directories.entry(script.path.parent()).or_default().push(script);
    }
    for scripts in directories.values() {
        let mut mypy = Command::new(bin.join("mypy"));
        // `silent` uses the types of an imported file without checking that file, which may be excluded.
        mypy.args(["--strict", "--scripts-are-modules", "--follow-imports=silent"])
            .env("MYPYPATH", "tools/client-python/src")
            .arg("--cache-dir")
            .arg(workspace.target.join("lint/mypy"));
        results.push(check("mypy", &mut mypy, &workspace.root, scripts));
    }
    all(results)
}

fn shell(workspace: &Workspace, scripts: &[&Script]) -> Result<(), String> {
    if scripts.is_empty() {
        return Ok(());
    }
    let mut shellcheck = Command::new(tools::shellcheck(workspace)?);
    shellcheck.args(["--norc", "--external-sources", "--source-path=SCRIPTDIR"]);
    check("shellcheck", &mut shellcheck, &workspace.root, scripts)
}

fn javascript(workspace: &Workspace, scripts: &[&Script], fix: bool) -> Result<(), String> {
    if scripts.is_empty() {
        return Ok(());
    }
    let packages = tools::javascript(workspace)?;
    let sources: Vec<&Script> = scripts.iter().copied().filter(|script| !script.is_test()).collect();
    let (named, bare): (Vec<&Script>, Vec<&Script>) = scripts.iter().partition(|script| script.has_extension());
    let mut results = vec![tsc::check(workspace, &packages, &sources)];
    if !named.is_empty() {
        let mut biome = Command::new(packages.join(".bin/biome"));
        // Started in the root, biome would reject the configurations of the projects below it as nested.
        biome
            .current_dir(workspace.root.join(tools::CLIENT))
            .args(["check", "--error-on-warnings", "--colors=off", "--config-path=."])
            .args(fix.then_some("--write"))
            .args(named.iter().map(|script| workspace.root.join(&script.path)));
        results.push(report(&format!("biome: {} files", named.len()), &mut biome));
    }
    // biome and tsc both choose the language by the extension, and would skip these.
    results.extend(bare.iter().map(|script| {
        let path = script.path.display();
        Err(format!(
            "{path}: give this Node.js script the extension .mjs, so that it can be checked"
        ))
    }));
    all(results)
}

/// Runs a tool on scripts. The tools print their findings on stdout, stderr or both.
fn check(name: &str, tool: &mut Command, directory: &Path, scripts: &[&Script]) -> Result<(), String> {
    tool.current_dir(directory)
        .args(scripts.iter().map(|script| &script.path));
    report(&format!("{name}: {} files", scripts.len()), tool)
}

fn report(what: &str, tool: &mut Command) -> Result<(), String> {
    run_for_output(what, tool)
        .map(drop)
        .map_err(|failed| format!("{}\n{}", failed.said.trim_end(), failed.output.trim_end()))
}
