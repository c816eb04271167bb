//! Where the binary and the guests' modules are: named by the environment, or next to the test program.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The `granary` binary.
pub fn granary() -> PathBuf {
    existing(named("GRANARY_BIN").unwrap_or_else(|| release_folder().join("granary")))
}

/// The binary of 0.5.0, if `GRANARY_PREVIOUS_BIN` names it.
pub fn previous() -> Option<PathBuf> {
    named("GRANARY_PREVIOUS_BIN").map(existing)
}

/// The program that starts hosts with a fault, see tests/sabotaged.
pub fn sabotaged() -> PathBuf {
    existing(named("GRANARY_SABOTAGED_BIN").unwrap_or_else(|| release_folder().join("sabotaged")))
}

/// Writes a program that could take a host over by what it says, and fails when it's to do so: it gets one more
/// `argument` then. Returns its path.
pub fn spoilt(folder: &Path, argument: &str) -> String {
    let script = folder.join("granary");
    let text = format!(
        "#!/bin/sh\n[ \"$GRANARY_RESTART\" = check ] || set -- \"$@\" {argument}\nexec {} \"$@\"\n",
        granary().display()
    );
    std::fs::write(&script, text).unwrap();
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).unwrap();
    script.to_str().unwrap().to_owned()
}

/// The module of one of this repository's guests, by its name.
pub fn module(name: &str) -> PathBuf {
    let folder = named("GRANARY_GUESTS").unwrap_or_else(|| release_folder().join("../wasm32-wasip1/release"));
    existing(folder.join(format!("{}.wasm", name.replace('-', "_"))))
}

/// The component of a guest that is also built for `wasm32-wasip2`.
pub fn component(name: &str) -> PathBuf {
    let module = module(name);
    let release = module.with_file_name("../../wasm32-wasip2/release");
    existing(release.join(module.file_name().unwrap()))
}

/// The bytes of a guest's module, by its name.
pub fn module_bytes(name: &str) -> Vec<u8> {
    let path = module(name);
    std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The folder with the guests' machine code, if it was made beforehand.
pub fn compiled() -> Option<PathBuf> {
    named("GRANARY_GUESTS_COMPILED").map(existing)
}

/// The root of this repository.
pub fn repository() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

fn named(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).map(PathBuf::from)
}

/// The profile's directory. Test programs run from its `build/PACKAGE/HASH/out`.
fn release_folder() -> PathBuf {
    let program = std::env::current_exe().unwrap();
    program.ancestors().nth(5).unwrap().to_owned()
}

fn existing(path: PathBuf) -> PathBuf {
    assert!(
        path.exists(),
        "{} is missing: `cargo xtask test` builds it",
        path.display()
    );
    path
}
