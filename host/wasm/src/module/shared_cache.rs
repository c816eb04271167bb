//! The machine code of script engines, which all hosts of one user share.
//!
//! All scripts of a language have the same code, which takes seconds to compile. Other modules never come here: their code
//! belongs to an application, and stays in its data directory.
//!
//! Hosts take no lock, so a stopped one cannot block the others. Two that miss at once both compile. A host needs
//! nothing from this cache, so a failure is logged and costs only a compilation.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;

use super::Cache;

/// The custom section by which a module says that its code is an engine's.
pub(super) const ENGINE_SECTION: &str = "granary:grain/engine";
/// Room for some dozen engines: there is one for each release and each step of a script's size.
const LIMIT: u64 = 256 << 20;
const STICKY: u32 = 0o1000;

/// Opens the cache for one use, so that it may be deleted at any time.
pub(crate) fn open_shared(directory: &Path) -> Option<Cache> {
    let cache = create_as_own(directory).and_then(|()| Cache::open(directory, LIMIT));
    let report = |error: &io::Error| {
        tracing::info!(directory = %directory.display(), %error, "cannot share the engine's machine code with other hosts");
    };
    cache.inspect_err(report).ok()
}

/// Under `sudo`, the path may lead into another user's home. That user could then choose the code that this host runs,
/// and would be left with directories that only root can write to.
fn create_as_own(directory: &Path) -> io::Result<()> {
    let is_own = |found: &fs::Metadata| found.uid() == rustix::process::geteuid().as_raw();
    let foreign = |path: &Path| Err(io::Error::other(format!("{} belongs to another user", path.display())));
    // In a sticky directory such as /tmp, nobody else can replace what this user creates.
    let nearest = directory
        .ancestors()
        .find_map(|path| Some((path, fs::metadata(path).ok()?)));
    if let Some((path, _)) = nearest.filter(|(_, found)| !is_own(found) && found.mode() & STICKY == 0) {
        return foreign(path);
    }
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    match is_own(&fs::metadata(directory)?) {
        true => Ok(()),
        false => foreign(directory),
    }
}
