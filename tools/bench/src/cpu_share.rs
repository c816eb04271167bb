//! A part of a processor for one process, by a cgroup.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::Outcome;

/// The time over which the kernel usually counts.
const PERIOD: Duration = Duration::from_millis(100);
/// Where version 1 of cgroups has its CPU controller.
const VERSION_1: &str = "/sys/fs/cgroup/cpu";

/// A cgroup that gives its processes a part of a processor; gone when dropped.
#[derive(Debug)]
pub(crate) struct CpuShare {
    group: PathBuf,
    period: Duration,
}

impl CpuShare {
    /// Makes a group whose processes together get so many processors. Takes root's rights.
    pub(crate) fn new(processors: f64) -> Outcome<CpuShare> {
        CpuShare::with_period(processors, PERIOD)
    }

    /// Like [`CpuShare::new`], with another time over which the kernel counts.
    pub(crate) fn with_period(processors: f64, period: Duration) -> Outcome<CpuShare> {
        static GROUPS: AtomicU32 = AtomicU32::new(0);
        let parent = Some(Path::new(VERSION_1)).filter(|path| path.exists());
        let name = format!(
            "granary-bench-{}-{}",
            std::process::id(),
            GROUPS.fetch_add(1, Ordering::Relaxed)
        );
        let group = parent.unwrap_or(Path::new("/sys/fs/cgroup")).join(name);
        std::fs::create_dir(&group).map_err(|error| {
            format!(
                "{}: {error}; parts of a processor take root and cgroups",
                group.display()
            )
        })?;
        let share = CpuShare { group, period };
        share.set(processors)?;
        Ok(share)
    }

    /// Changes the limit.
    pub(crate) fn set(&self, processors: f64) -> Outcome<()> {
        let (quota, period) = (self.period.mul_f64(processors).as_micros(), self.period.as_micros());
        let write = |file: &str, value: String| {
            let path = self.group.join(file);
            std::fs::write(&path, value).map_err(|error| format!("{}: {error}", path.display()).into())
        };
        if !self.group.starts_with(VERSION_1) {
            return write("cpu.max", format!("{quota} {period}"));
        }
        write("cpu.cfs_period_us", period.to_string())?;
        write("cpu.cfs_quota_us", quota.to_string())
    }

    /// A command that runs `program` in this group.
    pub(crate) fn limit(&self, program: &Path) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "echo $$ > \"$0\" && exec \"$@\""]);
        command.arg(self.group.join("cgroup.procs")).arg(program);
        command
    }
}

impl Drop for CpuShare {
    fn drop(&mut self) {
        // A process that has just been killed may be in there for a moment.
        for _ in 0..100 {
            if std::fs::remove_dir(&self.group).is_ok() {
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}
