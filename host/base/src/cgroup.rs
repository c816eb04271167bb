//! Limits that this process' cgroups set, in either version of cgroups.
//!
//! **Not here:** what the limits are used for.

use std::path::Path;

/// Reads a limit of this process' cgroup and of those above it: all of them hold. `controller` is the limit's group of
/// files in version 1, `read` gets a cgroup's folder. `root` is the file system's.
pub fn limits<T>(root: &Path, controller: &str, read: impl Fn(&Path) -> Option<T>) -> Vec<T> {
    let groups = std::fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let mut found = Vec::new();
    for line in groups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(kinds), Some(path)) = (fields.next(), fields.next()) else {
            continue;
        };
        let mount = if kinds.is_empty() {
            root.join("sys/fs/cgroup")
        } else if kinds.split(',').any(|kind| kind == controller) {
            root.join("sys/fs/cgroup").join(controller)
        } else {
            continue;
        };
        // In a container the path may be one of the machine's: then only the mount's own root is there.
        let group = Path::new(path.trim_start_matches('/'));
        found.extend(group.ancestors().filter_map(|group| read(&mount.join(group))));
    }
    found
}
