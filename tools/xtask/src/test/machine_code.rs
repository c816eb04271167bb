//! The guests' machine code, made once for all tests. Each guest takes seconds of a processor, and nearly every test
//! deploys one, to as many hosts as it starts.
//!
//! One host gets all guests. Hosts that tests start begin with a copy of the compiled modules, as if they had had them
//! before. Tests of compiling say that they want no copy.
//!
//! The modules in the releases' fixtures are among them, except in the smoke tier. A host names machine code by everything that it depends on, so
//! the code outlives a change of the binary, as it does in an upgrade.

use std::collections::BTreeSet;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use crate::host::Host;
use crate::work::run_quietly;
use crate::workspace::Workspace;
use crate::{guests, http};

/// Other modules that many tests upload, as a guest and the bytes appended to it. `granary deploy` runs the init hook of
/// `probe_relaxed` and uploads the result, whereas most tests upload the file itself.
const VARIANTS: [(&str, &[u8]); 2] = [("probe_relaxed", &[]), ("values", &[0, 3, 1, b'x', 0])];

/// The directory of compiled modules that hosts begin with. It is updated when the binary, a guest or a fixture has
/// changed.
pub(super) fn folder(workspace: &Workspace, with_releases: bool) -> Result<PathBuf, String> {
    let data = workspace.target.join("test-machine-code");
    let made = data.join("compiled");
    let modules = modules(workspace)?;
    let fixtures = if with_releases {
        fixtures(workspace)?
    } else {
        Vec::new()
    };
    let marks = [data.join("made-of-guests"), data.join("made-of-all")];
    let mark = &marks[usize::from(with_releases)];
    let content = content(workspace, &[&modules[..], &fixtures].concat())?;
    if fs::read_to_string(mark).is_ok_and(|of| of == content) {
        return Ok(made);
    }
    remove_entries(&data, |path| path != made && !marks.iter().any(|mark| mark == path))?;
    remove_entries(&made, |path| !is_code(path) && !path.ends_with("key"))?;
    let began = SystemTime::now();
    let mut host = Host::start(&workspace.granary(), &data, "127.0.0.1:0")?;
    let url = format!("http://{}", host.address());
    for module in &modules {
        let mut deploy = Command::new(workspace.granary());
        // Some guests are revisions of each other.
        (deploy.arg("deploy").arg(module)).args(["--allow-breaking", "--host", &url]);
        let name = module.file_stem().unwrap_or_default().to_string_lossy();
        run_quietly(&format!("machine code of {name}"), &mut deploy)?;
    }
    for (index, (guest, appended)) in VARIANTS.into_iter().enumerate() {
        let file = workspace.module(guest);
        let module = [&fs::read(&file).map_err(|error| said(&file, error))?, appended].concat();
        let reply = http::request(host.address(), "PUT", &format!("/v1/modules/variant-{index}"), module)?;
        if reply.status != 201 {
            return Err(format!("cannot deploy a variant of {guest}: {}", reply.body));
        }
    }
    deploy_released(&host, &fixtures, &data.join("fixtures"))?;
    host.stop();
    // A host updates the time of the code that it loads.
    let is_unused = |path: &Path| {
        path.metadata()
            .and_then(|file| file.modified())
            .is_ok_and(|time| time < began)
    };
    remove_entries(&made, |path| with_releases && is_code(path) && is_unused(path))?;
    fs::write(mark, content).map_err(|error| said(mark, error))?;
    Ok(made)
}

/// Deploys each distinct module of the fixtures, which are unpacked in `scratch`.
fn deploy_released(host: &Host, fixtures: &[PathBuf], scratch: &Path) -> Result<(), String> {
    let mut modules = BTreeSet::new();
    for fixture in fixtures {
        fs::create_dir_all(scratch).map_err(|error| said(scratch, error))?;
        granary_unpack::unpack(fixture, scratch).map_err(|error| said(fixture, error))?;
        for directory in entries(scratch)? {
            for file in entries(&directory.join("modules"))? {
                modules.insert(fs::read(&file).map_err(|error| said(&file, error))?);
            }
        }
        remove_entries(scratch, |_| true)?;
    }
    // An archive has its modules in a format of its own.
    modules.retain(|module| module.starts_with(b"\0asm") && !is_application(module));
    for (index, module) in modules.into_iter().enumerate() {
        let reply = http::request(host.address(), "PUT", &format!("/v1/modules/released-{index}"), module)?;
        if reply.status != 201 {
            // The tests of compatibility say which promise that breaks, and the others can still run.
            println!("cannot deploy a released module: {}", reply.body);
        }
    }
    Ok(())
}

/// Whether a module only holds an application's files. Its description is within its first bytes.
fn is_application(module: &[u8]) -> bool {
    String::from_utf8_lossy(&module[..module.len().min(1024)]).contains(r#"{"name":"app","#)
}

/// The recorded data directories of all releases.
fn fixtures(workspace: &Workspace) -> Result<Vec<PathBuf>, String> {
    let mut fixtures = Vec::new();
    for release in entries(&workspace.root.join("tests/releases"))? {
        fixtures.extend(entries(&release)?);
    }
    fixtures.retain(|path| path.extension().is_some_and(|extension| extension == "xz"));
    Ok(fixtures)
}

fn is_code(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "code")
}

/// In order, and none if there is no such directory.
fn entries(directory: &Path) -> Result<BTreeSet<PathBuf>, String> {
    if !directory.is_dir() {
        return Ok(BTreeSet::new());
    }
    let paths = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    paths.map_err(|error| said(directory, error))
}

fn remove_entries(directory: &Path, is_selected: impl Fn(&Path) -> bool) -> Result<(), String> {
    for path in entries(directory)?.into_iter().filter(|path| is_selected(path)) {
        let removed = if path.is_dir() {
            fs::remove_dir_all(&path)
        } else {
            fs::remove_file(&path)
        };
        removed.map_err(|error| said(&path, error))?;
    }
    Ok(())
}

/// The guests' modules, in order.
fn modules(workspace: &Workspace) -> Result<Vec<PathBuf>, String> {
    let folder = workspace.modules();
    let mut paths = guests::modules(workspace);
    paths.retain(|path| path.exists());
    paths.sort();
    if paths.is_empty() {
        return Err(format!("{} has no modules of guests", folder.display()));
    }
    Ok(paths)
}

/// A hash that tells one set of binary and modules from another.
fn content(workspace: &Workspace, modules: &[PathBuf]) -> Result<String, String> {
    let mut hash = DefaultHasher::new();
    for path in modules.iter().chain([&workspace.granary()]) {
        fs::read(path).map_err(|error| said(path, error))?.hash(&mut hash);
    }
    Ok(format!("{:016x}", hash.finish()))
}

fn said(path: &Path, error: std::io::Error) -> String {
    format!("{}: {error}", path.display())
}
