//! How much processor time there is for this process: the machine's processors, or less if a cgroup says so.

use std::path::Path;

use granary_base::cgroup;
use rustix::thread::sched_getaffinity;

/// The processors that this process may use. A part of one is a limit that a cgroup sets.
pub(super) fn processors() -> f64 {
    let bound_to = sched_getaffinity(None).map_or(1, |set| set.count().max(1));
    quota(Path::new("/")).map_or(f64::from(bound_to), |quota| quota.min(f64::from(bound_to)))
}

/// The lowest quota of this process' cgroups, in processors.
fn quota(root: &Path) -> Option<f64> {
    let read = |group: &Path, name: &str| std::fs::read_to_string(group.join(name)).ok();
    let limit = |group: &Path| {
        let words = match read(group, "cpu.max") {
            Some(words) => words,
            None => read(group, "cpu.cfs_quota_us")? + " " + &read(group, "cpu.cfs_period_us")?,
        };
        let mut words = words.split_whitespace().map(str::parse::<f64>);
        // Without a limit the first word is `max`, or -1 in version 1.
        let (quota, period) = (words.next()?.ok()?, words.next()?.ok()?);
        (quota > 0.0 && period > 0.0).then(|| quota / period)
    };
    cgroup::limits(root, "cpu", limit).into_iter().min_by(f64::total_cmp)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(files: &[(&str, &str)], expect: Option<f64>) {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        assert_eq!(quota(root.path()), expect, "{files:?}");
    }

    #[test]
    fn the_lowest_quota_on_the_way_up_counts() {
        check(&[], None);
        let group = ("proc/self/cgroup", "0::/a/b\n");
        let unlimited = ("sys/fs/cgroup/a/b/cpu.max", "max 100000\n");
        check(&[group, unlimited], None);
        check(
            &[group, unlimited, ("sys/fs/cgroup/a/cpu.max", "150000 100000\n")],
            Some(1.5),
        );
        let version_1 = [
            ("proc/self/cgroup", "4:memory:/\n1:cpu,cpuacct:/x\n"),
            ("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "-1\n"),
            ("sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000\n"),
            ("sys/fs/cgroup/cpu/x/cpu.cfs_quota_us", "30000\n"),
            ("sys/fs/cgroup/cpu/x/cpu.cfs_period_us", "100000\n"),
        ];
        check(&version_1, Some(0.3));
    }

    #[test]
    fn there_is_a_processor_for_this_process() {
        assert!(processors() > 0.0);
    }
}
