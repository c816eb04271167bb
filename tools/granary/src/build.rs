//! `granary build`: a guest becomes a module.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Args;
use granary_core::id::GrainType;
use serde_json::Value;

use crate::new::sdk_copy;
use crate::output::out;
use crate::workspace::{self, Builder, Guest, Package};
use crate::{Failure, crate_types, init_hook, statics, type_name};

const TARGET: &str = "wasm32-wasip1";
/// Linker flags of a module, whatever flags the environment or a configuration gives. A guest has a small stack of its
/// own: the linker's 1 MiB would be the larger part of a small grain. Line tables aren't uploaded.
const LINKED: [&str; 2] = ["-Clink-arg=-zstack-size=65536", "-Cstrip=debuginfo"];
/// Optimises serde_json's tables for writing floats for size: 1 KiB instead of 17. Every grain in memory has its
/// guest's tables, whether it writes floats or not.
const SMALL_TABLES: &str = r#"profile.release.package.zmij.opt-level="s""#;

/// Optimises a guest and its dependencies as a whole, which leaves a fifth of its constants out of every grain in memory.
/// cargo does so only for a library that is nothing but a module. Every [`Aim`] has these, so all share the dependencies.
const AS_A_WHOLE: [&str; 6] = [
    "--crate-type",
    "cdylib",
    "--config",
    "profile.release.lto=true",
    "--config",
    "profile.release.codegen-units=1",
];
/// Overrides [`AS_A_WHOLE`] for the guest's own crate. Without optimization, its module would be twice as large, and the
/// host would need more time to compile it than rustc had saved.
const IN_PARTS: [&str; 3] = ["-Clto=off", "-Ccodegen-units=256", "-Copt-level=1"];

/// What matters in a build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aim {
    /// Grains that take little memory, and a module for each type that does not change with the others.
    SmallGrains,
    /// A short time from a saved file to its module.
    ShortBuild,
}

/// Build the guests in this directory
#[derive(Args, Debug)]
pub(crate) struct Build {
    /// Guest project directory
    #[arg(value_name = "DIR", default_value = ".")]
    folder: PathBuf,
    #[command(flatten)]
    choice: Choice,
    /// First replace the project's copy of the SDK and the clients, in `vendor/` or `sdk/`, with this release's
    #[arg(long)]
    update_sdk: bool,
}

/// Which crate, where a folder has several.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Choice {
    /// Build only this crate of the workspace
    #[arg(short, long, value_name = "NAME")]
    package: Option<String>,
}

impl Choice {
    /// The package that the command line names.
    pub(crate) fn name(&self) -> Option<&str> {
        self.package.as_deref()
    }
}

impl Build {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let guests = workspace::guests(&self.folder, self.choice.name())?;
        if self.update_sdk {
            projects(&guests).into_iter().try_for_each(sdk_copy::update)?;
        }
        for module in modules(&guests, Aim::SmallGrains)? {
            out!("{}", module.display());
        }
        Ok(())
    }
}

/// Builds guests and returns where their modules are, one for each grain type.
pub(crate) fn modules(guests: &[Guest], aim: Aim) -> Result<Vec<PathBuf>, Failure> {
    projects(guests).into_iter().try_for_each(sdk_copy::check)?;
    let (mut all, mut owners) = (Vec::new(), BTreeMap::new());
    for guest in guests {
        let modules = match &guest.builder {
            Builder::Cargo(package) => modules_of_crate(guest, package, aim)?,
            Builder::Command(settings) => settings.build(&guest.folder)?,
        };
        for module in &modules {
            if let Some(kind) = type_name::written(&read(module)?)
                && let Some(other) = owners.insert(kind.clone(), &guest.name)
            {
                return Err(Failure::Usage(format!(
                    "`{other}` and `{}` both export the type `{kind}`: rename one, or select one with --package",
                    guest.name
                )));
            }
        }
        for module in modules {
            all.push(initialized(module)?);
        }
    }
    Ok(all)
}

/// The directories in which `granary new` may have put the guests' SDKs.
fn projects(guests: &[Guest]) -> BTreeSet<&Path> {
    let projects = guests.iter().filter_map(|guest| match &guest.builder {
        Builder::Cargo(package) => sdk_copy::project_of(package.sdk.as_deref()?),
        Builder::Command(_) => Some(guest.folder.as_path()),
    });
    projects.collect()
}

/// The module to deploy: `built`, or if it has an init hook, the hook's result in a directory beside it.
fn initialized(built: PathBuf) -> Result<PathBuf, Failure> {
    let Some(module) = init_hook::run(&built.display(), &read(&built)?)? else {
        return Ok(built);
    };
    let file = built.with_extension("init").join(built.file_name().unwrap_or_default());
    write(&file, &module)?;
    Ok(file)
}

/// Writes a module, and makes its directory.
fn write(file: &Path, module: &[u8]) -> Result<(), Failure> {
    let folder = file.parent().map_or(Ok(()), fs::create_dir_all);
    let written = folder.and_then(|()| fs::write(file, module));
    written.map_err(|error| Failure::Refused(format!("cannot write {}: {error}", file.display())))
}

/// Builds a crate's modules: all in one build for [`Aim::ShortBuild`], and otherwise each in its own.
fn modules_of_crate(guest: &Guest, package: &Package, aim: Aim) -> Result<Vec<PathBuf>, Failure> {
    let built = module_of_crate(guest, package, aim, None)?;
    statics::warn(&guest.folder.join("src"));
    let mut first = read(&built)?;
    let kinds = crate_types::take_list(&mut first);
    if kinds.is_empty() {
        return Ok(vec![built]);
    }
    if let Some([kind, _]) = kinds.windows(2).find(|pair| pair[0] == pair[1]) {
        let what = format!("`{}` exports two types named `{kind}`: rename one", guest.name);
        return Err(Failure::Usage(what));
    }
    // cargo writes each build to the same file, so the modules are copied to a directory beside it. `granary dev` has its
    // own, or a save would replace the modules that `granary build` has named.
    let folder = built.with_extension(if aim == Aim::ShortBuild { "dev" } else { "types" });
    remove_others(&folder, &kinds)?;
    let build = |kind: &String| {
        GrainType::new(kind).map_err(|error| Failure::Refused(format!("invalid grain type name `{kind}`: {error}")))?;
        let mut module = match crate_types::select(&first, kind) {
            Some(selected) => selected,
            None if type_name::written(&first).as_ref() == Some(kind) => first.clone(),
            None => read(&module_of_crate(guest, package, aim, Some(kind))?)?,
        };
        crate_types::take_list(&mut module);
        crate_types::take_hooks(&mut module);
        let file = folder.join(format!("{kind}.wasm"));
        write(&file, &module)?;
        Ok(file)
    };
    kinds.iter().map(build).collect()
}

/// Removes the modules of types that the crate no longer has, which `granary deploy DIR/*.wasm` would deploy.
fn remove_others(directory: &Path, kinds: &[String]) -> Result<(), Failure> {
    for file in fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
    {
        let kind = file.file_name().and_then(|name| name.to_str()?.strip_suffix(".wasm"));
        if kind.is_some_and(|kind| !kinds.iter().any(|known| known == kind)) {
            let removed = fs::remove_file(&file);
            removed.map_err(|error| Failure::Refused(format!("cannot remove {}: {error}", file.display())))?;
        }
    }
    Ok(())
}

fn read(module: &Path) -> Result<Vec<u8>, Failure> {
    fs::read(module).map_err(|error| Failure::Refused(format!("cannot read {}: {error}", module.display())))
}

/// Builds the module of the crate's type `kind`. Without one, that of its first type, or with [`Aim::ShortBuild`] of all.
fn module_of_crate(guest: &Guest, package: &Package, aim: Aim, kind: Option<&str>) -> Result<PathBuf, Failure> {
    let (mut cargo, id) = (cargo(&guest.folder), package.id.as_str());
    cargo.env_remove(crate_types::SELECTOR).env_remove(crate_types::ALL);
    if let Some(kind) = kind {
        cargo.env(crate_types::SELECTOR, kind);
    } else if aim == Aim::ShortBuild {
        cargo.env(crate_types::ALL, "1");
    }
    cargo.args(["rustc", "--release", "--lib", "--target", TARGET, "--package", id]);
    cargo.args(AS_A_WHOLE).args(["--config", SMALL_TABLES]);
    // The flags after `--` reach the module alone.
    cargo
        .args(["--message-format", "json-render-diagnostics", "--"])
        .args(LINKED);
    if aim == Aim::ShortBuild {
        let kept = package.target.join(TARGET).join("granary-dev");
        cargo
            .args(IN_PARTS)
            .arg(format!("-Cincremental={}/incremental", kept.display()));
        // The dependencies are LLVM bitcode. The linker compiles them, and keeps the result for the next save.
        cargo.arg(format!("-Clink-arg=--thinlto-cache-dir={}/linker", kept.display()));
    }
    cargo.stdout(Stdio::piped()).stderr(Stdio::inherit());
    let output = cargo.output();
    let output = output.map_err(|error| no_cargo(&error))?;
    if !output.status.success() {
        let remedy = if has_target() {
            "see above".to_owned()
        } else {
            format!("install the missing target with `rustup target add {TARGET}`")
        };
        return Err(Failure::Refused(format!("the build failed: {remedy}")));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let mut modules = text
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter_map(|message| wasm(&message, id));
    modules.next().ok_or_else(|| {
        Failure::Refused(format!(
            "building `{}` produced no .wasm file: check `crate-type` in its Cargo.toml",
            guest.name
        ))
    })
}

/// Whether there is a standard library for guests.
fn has_target() -> bool {
    let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or("rustc".into()));
    let output = rustc.args(["--print", "target-libdir", "--target", TARGET]).output();
    output.is_ok_and(|output| Path::new(String::from_utf8_lossy(&output.stdout).trim()).is_dir())
}

/// cargo, to be run in a folder.
pub(crate) fn cargo(folder: &Path) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
    cargo.current_dir(folder);
    cargo
}

pub(crate) fn no_cargo(error: &std::io::Error) -> Failure {
    Failure::Refused(format!(
        "cannot run cargo: {error}. Install a Rust toolchain from https://rustup.rs"
    ))
}

/// The guest's module, if one of cargo's messages names it. Guests that it depends on for their clients are modules,
/// too.
fn wasm(message: &Value, id: &str) -> Option<PathBuf> {
    let is_its = message["reason"] == "compiler-artifact" && message["package_id"] == id;
    let files = message["filenames"].as_array().filter(|_| is_its)?;
    let wasm = files
        .iter()
        .filter_map(Value::as_str)
        .find(|file| file.ends_with(".wasm"));
    wasm.map(PathBuf::from)
}
