//! The path that the host was started by, which a restart executes unless it is given another.
//!
//! `/proc/self/exe` has its symbolic links resolved, so it would keep naming the old release after a link is switched.
//! The path is taken from `argv[0]` instead, and each restart passes it on there.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

static START_PATH: OnceLock<Option<PathBuf>> = OnceLock::new();

/// Determines the path while its links still lead to the running binary.
///
/// `is_passed_on`: the previous binary has put the path into `argv[0]`. It is then believed even if it leads elsewhere,
/// as it does after a fallback from the binary that is now at that path.
pub(super) fn remember(is_passed_on: bool) -> Option<&'static Path> {
    let find = || {
        let name = PathBuf::from(std::env::args_os().next().unwrap_or_default());
        if is_passed_on && name.is_absolute() {
            return Some(name);
        }
        let search_path = std::env::var_os("PATH").unwrap_or_default();
        Some(resolve(&name, &search_path, running_binary().ok()?))
    };
    START_PATH.get_or_init(find).as_deref()
}

/// The absolute path, with its symbolic links unresolved.
pub(super) fn start_path() -> io::Result<PathBuf> {
    let path = remember(false).ok_or_else(|| io::Error::other("/proc/self/exe is unreadable"))?;
    Ok(path.to_owned())
}

/// Looks `name` up as a shell does. A parent can put anything into `argv[0]`, so the result must lead to `running`,
/// which is also the fallback.
fn resolve(name: &Path, search_path: &OsStr, running: PathBuf) -> PathBuf {
    let candidates: Vec<PathBuf> = match name.as_os_str().as_bytes().contains(&b'/') {
        true => vec![name.to_owned()],
        false => std::env::split_paths(search_path).map(|dir| dir.join(name)).collect(),
    };
    let found = candidates
        .into_iter()
        .filter_map(|path| std::path::absolute(path).ok())
        // These name an open file, which an upgrade cannot replace.
        .filter(|path| !path.starts_with("/proc") && !path.starts_with("/dev/fd"))
        .find(|path| path.canonicalize().is_ok_and(|target| target == running));
    found.unwrap_or(running)
}

fn running_binary() -> io::Result<PathBuf> {
    /// Linux adds this to the path of a file that is gone.
    const GONE: &str = " (deleted)";
    let path = std::env::current_exe()?;
    let text = path.to_str().and_then(|text| text.strip_suffix(GONE));
    Ok(text.map_or(path.clone(), PathBuf::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_stay_unresolved_however_the_binary_was_named() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        for release in ["one", "other"] {
            std::fs::create_dir(root.join(release)).unwrap();
            std::fs::write(root.join(release).join("granary"), "").unwrap();
        }
        std::os::unix::fs::symlink("one", root.join("current")).unwrap();
        let (running, link) = (root.join("one/granary"), root.join("current/granary"));
        let search_path = std::env::join_paths(["missing", "other", "current"].map(|dir| root.join(dir))).unwrap();
        let resolved = |name: &Path| resolve(name, &search_path, running.clone());

        assert_eq!(resolved(&link), link);
        assert_eq!(resolved(Path::new("granary")), link);
        let current = std::env::current_dir().unwrap();
        let to_root: PathBuf = current.components().skip(1).map(|_| "..").collect();
        let relative = to_root.join(link.strip_prefix("/").unwrap());
        assert_eq!(resolved(&relative), current.join(&relative));
        for misleading in ["".into(), "-granary".into(), root.join("other/granary")] {
            assert_eq!(resolved(&misleading), running);
        }
    }

    #[test]
    fn a_path_in_proc_is_replaced_by_its_target() {
        let running = running_binary().unwrap();
        assert_eq!(
            resolve(Path::new("/proc/self/exe"), OsStr::new(""), running.clone()),
            running
        );
    }
}
