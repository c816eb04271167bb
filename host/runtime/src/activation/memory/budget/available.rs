//! How much memory there is for this process: the machine's, or less if a cgroup says so.

use std::path::Path;

use granary_base::cgroup;

/// Percent of the available memory that a host takes by default. The rest is for the page cache, which the log and the
/// snapshot store live on, and for others.
const SHARE_PERCENT: u64 = 60;
/// The least budget: below it a host can hardly hold its own caches.
pub(crate) const FLOOR: u64 = 128 << 20;
/// The available memory, in bytes, when nothing can be read.
const UNKNOWN: u64 = 2 << 30;

/// The budget of a host with this `--memory-budget`.
pub fn effective_budget(setting: Option<u64>) -> u64 {
    Available::read(Path::new("/")).map_or(setting.unwrap_or(share(UNKNOWN)), |it| it.budget(setting))
}

/// The bytes of the machine, and of the cgroup if that has fewer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Available {
    machine: u64,
    cgroup: Option<u64>,
}

impl Available {
    pub(super) fn read(root: &Path) -> Option<Available> {
        let (cgroup, machine) = (cgroup(root), machine(root));
        let cgroup = cgroup.filter(|limit| machine.is_none_or(|machine| *limit < machine));
        let machine = machine.or(cgroup)?;
        Some(Available { machine, cgroup })
    }

    /// A setting above the cgroup's limit would get the host killed. One above the machine's memory may count on swap.
    pub(super) fn budget(self, setting: Option<u64>) -> u64 {
        match (setting, self.cgroup) {
            (Some(bytes), Some(limit)) if bytes > limit => share(limit).min(bytes),
            (Some(bytes), _) => bytes,
            (None, limit) => share(limit.unwrap_or(self.machine)),
        }
    }

    /// The warning, if the host is meant to take more than there is.
    pub(super) fn conflict(self, setting: Option<u64>) -> Option<String> {
        let (limit, whose) = match self.cgroup {
            Some(limit) => (limit, "the cgroup's limit"),
            None => (self.machine, "the machine's memory"),
        };
        let (wanted, what) = setting.map_or((FLOOR, "the smallest default memory budget"), |it| {
            (it, "--memory-budget")
        });
        let [wanted_mib, limit_mib, used_mib] = [wanted, limit, self.budget(setting)].map(|bytes| bytes >> 20);
        (wanted > limit).then(|| {
            format!("{what} of {wanted_mib} MiB is above {whose} of {limit_mib} MiB; the budget is {used_mib} MiB")
        })
    }
}

fn share(available: u64) -> u64 {
    (available / 100 * SHARE_PERCENT).max(FLOOR)
}

/// Returns the machine's memory in bytes, whatever this process may take of it; `None` if the kernel doesn't say.
pub fn machine_memory() -> Option<u64> {
    machine(Path::new("/"))
}

fn machine(root: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?.trim();
    line.strip_suffix(" kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// The lowest limit of this process' cgroups. `memory.high` counts too: above it the kernel throttles the process, and
/// without swap it cannot reclaim grains' memories to end that.
fn cgroup(root: &Path) -> Option<u64> {
    let limit = |group: &Path| {
        // An unset limit reads `max`.
        let read = |name| {
            std::fs::read_to_string(group.join(name))
                .ok()?
                .trim()
                .parse::<u64>()
                .ok()
        };
        let names = ["memory.max", "memory.high", "memory.limit_in_bytes"];
        names.into_iter().filter_map(read).min()
    };
    cgroup::limits(root, "memory", limit).into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A root with these files.
    fn root(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        root
    }

    fn available(root: &Path) -> Option<u64> {
        Available::read(root).map(|it| it.cgroup.unwrap_or(it.machine))
    }

    const MACHINE: (&str, &str) = ("proc/meminfo", "MemTotal:       8000000 kB\nMemFree: 1 kB\n");

    #[test]
    fn a_setting_gives_way_only_to_a_cgroup() {
        let with = |cgroup: Option<u64>, setting: Option<u64>| {
            let available = Available {
                machine: 10_000 << 20,
                cgroup: cgroup.map(|mib| mib << 20),
            };
            let setting = setting.map(|mib| mib << 20);
            (available.budget(setting) >> 20, available.conflict(setting).is_some())
        };
        assert_eq!(with(Some(1_000), None), (600, false));
        assert_eq!(with(Some(1_000), Some(900)), (900, false));
        assert_eq!(with(Some(1_000), Some(4_096)), (600, true));
        assert_eq!(with(None, Some(20_000)), (20_000, true));
        assert_eq!(with(Some(100), None), (128, true));
    }

    #[test]
    fn without_a_cgroup_it_is_the_machines_memory() {
        assert_eq!(available(root(&[MACHINE]).path()), Some(8_000_000 * 1024));
        assert_eq!(available(root(&[]).path()), None);
    }

    #[test]
    fn the_lowest_limit_on_the_way_up_counts() {
        let group = ("proc/self/cgroup", "0::/a/b\n");
        let version_2 = [
            MACHINE,
            group,
            ("sys/fs/cgroup/a/b/memory.max", "max\n"),
            ("sys/fs/cgroup/a/memory.max", "1000000\n"),
        ];
        assert_eq!(available(root(&version_2).path()), Some(1_000_000));
        let group = ("proc/self/cgroup", "9:cpu:/x\n4:memory:/a/b\n0::/\n");
        let version_1 = [
            MACHINE,
            group,
            ("sys/fs/cgroup/memory/a/b/memory.limit_in_bytes", "2000000\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
        ];
        assert_eq!(available(root(&version_1).path()), Some(2_000_000));
    }

    #[test]
    fn the_lower_of_memory_high_and_memory_max_counts() {
        for (high, max, expected) in [("1000", "max", 1000), ("1000", "2000", 1000), ("max", "2000", 2000)] {
            let files = [
                MACHINE,
                ("proc/self/cgroup", "0::/a/b\n"),
                ("sys/fs/cgroup/a/memory.high", high),
                ("sys/fs/cgroup/a/memory.max", max),
            ];
            assert_eq!(available(root(&files).path()), Some(expected));
        }
    }

    #[test]
    fn a_group_that_cannot_be_seen_falls_back_to_its_mount() {
        let files = [
            MACHINE,
            ("proc/self/cgroup", "0::/../elsewhere/container\n"),
            ("sys/fs/cgroup/memory.max", "3000000\n"),
        ];
        assert_eq!(available(root(&files).path()), Some(3_000_000));
    }

    #[test]
    fn a_share_is_taken_but_never_too_little() {
        assert_eq!(share(10 << 30), (10 << 30) / 100 * 60);
        assert_eq!(share(64 << 20), FLOOR);
    }
}
