//! Which guest a folder stands for: what its `grain.toml` says, else a crate, as cargo sees the folder.
//!
//! A guest is a package with a library that is a `cdylib`. A guest's folder stands for it, whatever else the package
//! builds. A workspace's root stands for all guests in it, or for the chosen one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::Failure;
use crate::build::{cargo, no_cargo};
use crate::grain_toml::GrainToml;

/// What is built into a module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Guest {
    /// The package's name, or that of the folder.
    pub(crate) name: String,
    pub(crate) folder: PathBuf,
    /// The directories of the workspace's crates that it depends on, directly or not.
    pub(crate) dependencies: BTreeSet<PathBuf>,
    pub(crate) builder: Builder,
}

/// Who builds a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Builder {
    Cargo(Package),
    /// A command, for other languages than Rust.
    Command(GrainToml),
}

/// A package that cargo builds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Package {
    /// What cargo calls it where a name may be ambiguous.
    pub(crate) id: String,
    /// Its workspace's target directory.
    pub(crate) target: PathBuf,
    /// The directory of the Rust SDK, if the package depends on it by path.
    pub(crate) sdk: Option<PathBuf>,
}

/// The guests that `folder` stands for, one or more: a workspace's root stands for all in it. A guest comes after
/// those that it depends on, so that a new method is deployed before its callers.
pub(crate) fn guests(folder: &Path, chosen: Option<&str>) -> Result<Vec<Guest>, Failure> {
    if let (None, Some(settings)) = (chosen, GrainToml::read(folder)?) {
        let folder = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
        let name = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let builder = Builder::Command(settings);
        return Ok(vec![Guest {
            name,
            folder,
            dependencies: BTreeSet::new(),
            builder,
        }]);
    }
    let manifest = folder.join("Cargo.toml");
    let manifest = manifest.canonicalize().map_err(|_| {
        Failure::Usage(format!(
            "{} has neither Cargo.toml nor grain.toml: change to a guest directory, create one with `granary new NAME`, \
             or deploy a .wasm file",
            folder.display()
        ))
    })?;
    let mut cargo = cargo(folder);
    cargo.args(["metadata", "--no-deps", "--format-version", "1"]);
    let output = cargo.output();
    let output = output.map_err(|error| no_cargo(&error))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(Failure::Refused(format!("`cargo metadata` failed: {}", said.trim())));
    }
    let metadata = serde_json::from_slice(&output.stdout)
        .map_err(|error| Failure::Refused(format!("invalid JSON from `cargo metadata`: {error}")))?;
    choose(&metadata, &manifest, chosen).map_err(Failure::Usage)
}

/// The guests that this manifest stands for, by the output of `cargo metadata`.
fn choose(metadata: &Value, manifest: &Path, chosen: Option<&str>) -> Result<Vec<Guest>, String> {
    let packages = metadata["packages"].as_array().map_or(&[][..], Vec::as_slice);
    let target = Path::new(metadata["target_directory"].as_str().unwrap_or("target"));
    let as_guest = |package| as_guest(package, packages, target);
    let mut guests: Vec<Guest> = packages.iter().filter_map(as_guest).collect();
    // A crate has more dependencies than any of its dependencies has.
    guests.sort_by_key(|guest| guest.dependencies.len());
    if let Some(chosen) = chosen {
        let found = guests.iter().find(|guest| guest.name == chosen).cloned();
        return found.map(|guest| vec![guest]).ok_or_else(|| {
            match packages.iter().any(|package| package["name"] == chosen) {
                true => format!("the package `{chosen}` does not build a module: {CDYLIB}"),
                false => format!("the workspace has no package `{chosen}`{}", list(&guests)),
            }
        });
    }
    let here = packages
        .iter()
        .find(|package| package["manifest_path"].as_str().map(Path::new) == Some(manifest));
    if let Some(guest) = here.and_then(as_guest) {
        return Ok(vec![guest]);
    }
    let is_root = metadata["workspace_root"].as_str().map(Path::new) == manifest.parent();
    match guests.is_empty() {
        false if is_root => Ok(guests),
        _ if here.is_some() => Err(format!("the crate does not build a module: {CDYLIB}")),
        _ => Err(format!("no crate in the workspace builds a module: {CDYLIB}")),
    }
}

const CDYLIB: &str = "add `[lib] crate-type = [\"cdylib\"]` to its Cargo.toml";

fn list(guests: &[Guest]) -> String {
    if guests.is_empty() {
        return String::new();
    }
    let names: Vec<&str> = guests.iter().map(|guest| guest.name.as_str()).collect();
    format!("; available guests: {}", names.join(", "))
}

fn as_guest(package: &Value, packages: &[Value], target: &Path) -> Option<Guest> {
    let mut targets = package["targets"].as_array()?.iter();
    // An example may be a cdylib, too.
    targets.find(|target| has(&target["crate_types"], "cdylib") && !has(&target["kind"], "example"))?;
    Some(Guest {
        name: package["name"].as_str()?.to_owned(),
        folder: folder_of(package)?.to_owned(),
        dependencies: dependencies(package, packages),
        builder: Builder::Cargo(Package {
            id: package["id"].as_str()?.to_owned(),
            target: target.to_owned(),
            sdk: sdk_directory(package),
        }),
    })
}

fn sdk_directory(package: &Value) -> Option<PathBuf> {
    let mut listed = package["dependencies"].as_array()?.iter();
    let sdk = listed.find(|dependency| dependency["name"] == "granary-sdk")?;
    sdk["path"].as_str().map(PathBuf::from)
}

fn folder_of(package: &Value) -> Option<&Path> {
    Path::new(package["manifest_path"].as_str()?).parent()
}

fn dependencies(package: &Value, packages: &[Value]) -> BTreeSet<PathBuf> {
    let (mut found, mut unvisited) = (BTreeSet::new(), vec![package]);
    while let Some(package) = unvisited.pop() {
        let listed = package["dependencies"].as_array().into_iter().flatten();
        let built = listed.filter(|dependency| dependency["kind"] != "dev");
        for folder in built.filter_map(|dependency| dependency["path"].as_str().map(Path::new)) {
            let member = packages.iter().find(|member| folder_of(member) == Some(folder));
            unvisited.extend(member.filter(|_| found.insert(folder.to_owned())));
        }
    }
    found
}

fn has(list: &Value, word: &str) -> bool {
    list.as_array().is_some_and(|list| list.iter().any(|item| item == word))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn package(name: &str, targets: &[(&str, &str)]) -> Value {
        let targets: Vec<Value> = targets
            .iter()
            .map(|(kind, crate_type)| json!({ "kind": [kind], "crate_types": [crate_type] }))
            .collect();
        json!({ "id": format!("path+file:///w/{name}#0.1.0"), "name": name, "manifest_path": format!("/w/{name}/Cargo.toml"), "targets": targets })
    }

    fn chosen(packages: &[Value], manifest: &str, name: Option<&str>) -> Result<Vec<String>, String> {
        let metadata = json!({ "packages": packages, "workspace_root": "/w" });
        let guests = choose(&metadata, Path::new(manifest), name)?;
        Ok(guests.into_iter().map(|guest| guest.name).collect())
    }

    fn one(name: &str) -> Result<Vec<String>, String> {
        Ok(vec![name.to_owned()])
    }

    #[test]
    fn a_folder_stands_for_its_guest_and_a_root_for_all() {
        let cart = package("cart", &[("cdylib", "cdylib"), ("bin", "bin")]);
        let user = package("user", &[("cdylib", "cdylib")]);
        let tool = package("tool", &[("bin", "bin"), ("example", "cdylib")]);
        let all = [cart, user, tool];
        assert_eq!(chosen(&all, "/w/Cargo.toml", None).unwrap(), ["cart", "user"]);
        assert_eq!(chosen(&all, "/w/Cargo.toml", Some("user")), one("user"));
        assert_eq!(chosen(&all, "/w/cart/Cargo.toml", None), one("cart"));
        assert_eq!(chosen(&all, "/w/cart/Cargo.toml", Some("user")), one("user"));
        assert_eq!(
            chosen(&all, "/w/Cargo.toml", Some("order")).unwrap_err(),
            "the workspace has no package `order`; available guests: cart, user"
        );
        for error in [
            chosen(&all, "/w/tool/Cargo.toml", None),
            chosen(&all, "/w/Cargo.toml", Some("tool")),
        ] {
            assert!(error.unwrap_err().contains("crate-type = [\"cdylib\"]"));
        }
    }

    #[test]
    fn a_guest_comes_after_those_that_it_depends_on() {
        let guest = |name, dependencies| {
            let mut guest = package(name, &[("cdylib", "cdylib")]);
            guest["dependencies"] = dependencies;
            guest
        };
        let all = [
            guest("cart", json!([{ "path": "/w/order" }])),
            guest("order", json!([{ "path": "/w/stock" }, { "path": "/elsewhere" }])),
            guest("stock", json!([{ "path": "/w/cart", "kind": "dev" }])),
        ];
        assert_eq!(chosen(&all, "/w/Cargo.toml", None).unwrap(), ["stock", "order", "cart"]);
    }

    #[test]
    fn the_sdk_has_a_directory_unless_it_comes_from_a_registry() {
        let with = |sdk: Value| sdk_directory(&json!({ "dependencies": [{ "name": "own", "path": "/w/own" }, sdk] }));
        let vendored = with(json!({ "name": "granary-sdk", "path": "/w/vendor/guest-sdk" }));
        assert_eq!(vendored, Some("/w/vendor/guest-sdk".into()));
        assert_eq!(with(json!({ "name": "granary-sdk" })), None);
    }

    #[test]
    fn a_workspace_s_only_guest_is_meant_by_its_root() {
        let all = [
            package("tool", &[("bin", "bin")]),
            package("user", &[("lib", "cdylib")]),
        ];
        assert_eq!(chosen(&all, "/w/Cargo.toml", None), one("user"));
        assert!(chosen(&all[..1], "/w/Cargo.toml", None).is_err());
    }
}
