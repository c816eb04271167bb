//! The guests' machine code, made once for all tests. Each guest takes seconds of a processor, and nearly every test
//! deploys one, to as many hosts as it starts.
//!
//! One host gets all guests. Hosts that tests start begin with a copy of the compiled modules, as if they had had them
//! before. Tests of compiling say that they want no copy.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::host::Host;
use crate::http;
use crate::work::run_quietly;
use crate::workspace::Workspace;

/// Other modules that many tests upload, as a guest and the bytes appended to it. `granary deploy` runs the init hook of
/// `probe_relaxed` and uploads the result, whereas most tests upload the file itself.
const VARIANTS: [(&str, &[u8]); 2] = [("probe_relaxed", &[]), ("values", &[0, 3, 1, b'x', 0])];

/// The folder of compiled modules that hosts begin with. The folder is made anew when the binary or a guest has
/// changed.
pub(super) fn folder(workspace: &Workspace) -> Result<PathBuf, String> {
    let data = workspace.target.join("test-machine-code");
    let made = data.join("compiled");
    let modules = modules(workspace)?;
    let (mark, content) = (data.join("made-of"), content(workspace, &modules)?);
    if fs::read_to_string(&mark).is_ok_and(|of| of == content) {
        return Ok(made);
    }
    match fs::remove_dir_all(&data) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(said(&data, error)),
        _ => {}
    }
    let mut host = Host::start(&workspace.granary(), &data, "127.0.0.1:0")?;
    let url = format!("http://{}", host.address());
    for module in &modules {
        let mut deploy = Command::new(workspace.granary());
        deploy.arg("deploy").arg(module).args(["--host", &url]);
        let name = module.file_stem().unwrap_or_default().to_string_lossy();
        run_quietly(&format!("machine code of {name}"), &mut deploy)?;
    }
    for (index, (guest, appended)) in VARIANTS.into_iter().enumerate() {
        let file = workspace.modules().join(format!("{guest}.wasm"));
        let module = [&fs::read(&file).map_err(|error| said(&file, error))?, appended].concat();
        let reply = http::request(host.address(), "PUT", &format!("/v1/modules/variant-{index}"), module)?;
        if reply.status != 201 {
            return Err(format!("cannot deploy a variant of {guest}: {}", reply.body));
        }
    }
    host.stop();
    fs::write(&mark, content).map_err(|error| said(&mark, error))?;
    Ok(made)
}

/// The guests' modules, in order.
fn modules(workspace: &Workspace) -> Result<Vec<PathBuf>, String> {
    let folder = workspace.modules();
    let guests = workspace.guests();
    let paths = guests
        .iter()
        .map(|guest| folder.join(format!("{}.wasm", guest.name.replace('-', "_"))));
    let mut paths: Vec<PathBuf> = paths.filter(|path| path.exists()).collect();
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
