//! Where things are: the workspace's root, its target folder, its packages, and how cargo is called.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// The target that guests are built for.
pub(crate) const GUEST_TARGET: &str = "wasm32-wasip1";

/// The workspace that this program was built from.
#[derive(Debug)]
pub(crate) struct Workspace {
    /// The folder of the root manifest.
    pub(crate) root: PathBuf,
    /// Where cargo puts what it builds.
    pub(crate) target: PathBuf,
    /// The members.
    pub(crate) packages: Vec<Package>,
}

/// A member of the workspace.
#[derive(Debug)]
pub(crate) struct Package {
    /// Its name.
    pub(crate) name: String,
    /// The folder of its manifest.
    pub(crate) folder: PathBuf,
    /// Whether it is built into a module for grains.
    pub(crate) is_guest: bool,
    /// The table `package.metadata.modules` of a crate with several guests: each module's name, and that of its type.
    pub(crate) modules: Vec<(String, String)>,
    /// The names of the package's dependencies, tests' needs included.
    pub(crate) dependencies: Vec<String>,
    /// The cargo flags that select its targets with tests, such as `--lib` and `--test=cluster`.
    pub(crate) test_targets: Vec<String>,
    /// Its library and binaries.
    pub(crate) targets: Vec<Target>,
}

/// A library or a binary.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) name: String,
    /// Its root source file.
    pub(crate) root: PathBuf,
    /// Whether rustdoc can test it, which it cannot for a binary or a bare `cdylib`.
    pub(crate) is_library: bool,
    /// The manifest's settings of these names.
    pub(crate) test: bool,
    pub(crate) doctest: bool,
}

impl Workspace {
    /// Asks cargo for the workspace.
    pub(crate) fn find() -> Result<Workspace, String> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let root = root
            .canonicalize()
            .map_err(|error| format!("the workspace has moved since this program was built: {error}"))?;
        let metadata = metadata(&root, &["--no-deps", "--offline"])?;
        let packages = metadata["packages"]
            .as_array()
            .ok_or("cargo metadata names no packages")?;
        Ok(Workspace {
            target: PathBuf::from(text(&metadata["target_directory"])),
            packages: packages.iter().map(package).collect(),
            root,
        })
    }

    /// The packages that are built into modules, in order.
    pub(crate) fn guests(&self) -> Vec<&Package> {
        self.packages.iter().filter(|package| package.is_guest).collect()
    }

    /// The binary that the demo and the tests run.
    pub(crate) fn granary(&self) -> PathBuf {
        self.target.join("debug/granary")
    }

    /// The binary as it's shipped, by the profile `dist`.
    pub(crate) fn shipped(&self) -> PathBuf {
        self.target.join("dist/granary")
    }

    /// The folder with the guests' modules.
    pub(crate) fn modules(&self) -> PathBuf {
        self.target.join(GUEST_TARGET).join("release")
    }

    /// The module with this name.
    pub(crate) fn module(&self, name: &str) -> PathBuf {
        self.modules().join(format!("{}.wasm", name.replace('-', "_")))
    }

    /// `cargo ARGS` in the workspace's root.
    pub(crate) fn cargo(&self, args: &[&str]) -> Command {
        let mut command = cargo();
        command.current_dir(&self.root).args(args);
        command
    }

    /// A path as people want to read it: relative to the root where it lies within.
    pub(crate) fn shorten(&self, path: &Path) -> String {
        path.strip_prefix(&self.root).unwrap_or(path).display().to_string()
    }
}

/// The output of `cargo metadata` for the workspace at `root`.
pub(crate) fn metadata(root: &Path, args: &[&str]) -> Result<Value, String> {
    let mut cargo = cargo();
    cargo
        .current_dir(root)
        .args(["metadata", "--format-version", "1", "--locked"]);
    let text = printed("cargo metadata", cargo.args(args))?;
    serde_json::from_str(&text).map_err(|error| format!("cargo metadata is not understood: {error}"))
}

/// The output of a short command, or its error text when it fails.
pub(crate) fn printed(what: &str, command: &mut Command) -> Result<String, String> {
    let output = command
        .output()
        .map_err(|error| format!("{what} can't be started: {error}"))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{what} failed ({}):\n{said}", output.status));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The text of a JSON string; empty for anything else.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn cargo() -> Command {
    command(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// A command that runs cargo, directly or not.
pub(crate) fn command(binary: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(binary);
    // `cargo run` describes this package to us in these; a nested cargo would take them for changes and build again.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("CARGO_PKG_") || name.to_string_lossy().starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

fn package(value: &Value) -> Package {
    let dependencies = value["dependencies"].as_array();
    let dependencies: Vec<String> = dependencies
        .into_iter()
        .flatten()
        .map(|dependency| text(&dependency["name"]).to_owned())
        .collect();
    let targets = value["targets"].as_array();
    let is_cdylib = targets
        .into_iter()
        .flatten()
        .flat_map(|target| target["crate_types"].as_array().into_iter().flatten())
        .any(|kind| kind == "cdylib");
    let modules = value["metadata"]["modules"].as_object().into_iter().flatten();
    Package {
        name: text(&value["name"]).to_owned(),
        folder: Path::new(text(&value["manifest_path"]))
            .parent()
            .map(Path::to_owned)
            .unwrap_or_default(),
        is_guest: is_cdylib && dependencies.iter().any(|name| name == "granary-sdk"),
        modules: modules
            .map(|(name, kind)| (name.clone(), text(kind).to_owned()))
            .collect(),
        dependencies,
        test_targets: targets.into_iter().flatten().filter_map(test_flag).collect(),
        targets: targets.into_iter().flatten().filter_map(target).collect(),
    }
}

fn target(value: &Value) -> Option<Target> {
    let kinds: Vec<&str> = value["kind"].as_array()?.iter().map(text).collect();
    let is_library = kinds.iter().any(|kind| ["lib", "rlib", "proc-macro"].contains(kind));
    (is_library || kinds == ["bin"] || kinds == ["cdylib"]).then(|| Target {
        name: text(&value["name"]).to_owned(),
        // A path that leads out of the package must not seem to be within it.
        root: Path::new(text(&value["src_path"])).canonicalize().unwrap_or_default(),
        is_library,
        test: value["test"] == true,
        doctest: value["doctest"] == true,
    })
}

fn test_flag(target: &Value) -> Option<String> {
    (target["test"] == true).then(|| match text(&target["kind"][0]) {
        kind @ ("bin" | "test") => format!("--{kind}={}", text(&target["name"])),
        _ => "--lib".to_owned(),
    })
}
