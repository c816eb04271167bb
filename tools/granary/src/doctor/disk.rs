//! The file system of the data folder: its kind, its free space, and how long a durable write takes.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use granary_host::config::HostConfig;
use serde_json::json;

use super::finding::Finding;
use crate::units;

const WRITES: usize = 100;
const WRITE_BYTES: usize = 4096;
/// A disk that is slower than that needs no more writes to say so.
const PATIENCE: Duration = Duration::from_secs(5);
/// A median above this is that of a disk that turns, or of one that is far away.
const SLOW: Duration = Duration::from_millis(5);

/// Examines the file system in which `folder` is.
pub(super) fn examine(config: &HostConfig, folder: &Path) -> Vec<Finding> {
    const ABOUT: &str = "durable write";
    let write = match writes(folder) {
        Ok(times) => write(ABOUT, &times),
        Err(error) => Finding::bad(ABOUT, error.to_string(), "set --data to a directory on another disk"),
    };
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let kind = file_system(&mounts, folder).map(kind);
    kind.into_iter().chain([space(config, folder), write]).collect()
}

fn kind(kind: &str) -> Finding {
    let advice = match kind {
        "tmpfs" | "ramfs" => "data is held in memory and lost on reboot: set --data to a directory on a disk",
        "overlay" => "data is lost when the container is removed: mount a volume for the data directory",
        "nfs" | "nfs4" | "cifs" | "smb3" | "9p" | "virtiofs" => {
            "network file systems add latency and may not honour locks: use a local disk"
        }
        _ => return Finding::good("file system", kind),
    };
    Finding::fair("file system", kind, advice)
}

/// The type of the file system that a path is in, by `/proc/self/mountinfo`.
fn file_system<'a>(mounts: &'a str, path: &Path) -> Option<&'a str> {
    let mounts = mounts.lines().filter_map(|line| {
        let (mount, about) = line.split_once(" - ")?;
        // Only spaces and the like are written in another way.
        let point = mount.split(' ').nth(4)?.replace("\\040", " ");
        path.starts_with(&point).then(|| (point.len(), about.split(' ').next()))
    });
    // Of two at one place the later one is seen.
    mounts.max_by_key(|(length, _)| *length)?.1
}

fn space(config: &HostConfig, folder: &Path) -> Finding {
    const ABOUT: &str = "free space";
    let found = match rustix::fs::statvfs(folder) {
        Ok(found) => found,
        Err(error) => return Finding::fair(ABOUT, format!("unknown: {error}"), "see `df`"),
    };
    let (free, total) = (found.f_bavail * found.f_frsize, found.f_blocks * found.f_frsize);
    let storage = &config.storage;
    let reserve = storage
        .reserve_bytes
        .max(total / 100 * u64::from(storage.reserve_percent));
    let text = format!("{} of {}", units::size(free), units::size(total));
    let advice = format!("a host rejects writes below {}: free some space", units::size(reserve));
    let finding = match free {
        free if free <= reserve => Finding::bad(ABOUT, text, advice),
        free => Finding::good_if(free / 2 > reserve, ABOUT, text, &advice),
    };
    finding.with(json!({ "free_bytes": free, "total_bytes": total, "reserve_bytes": reserve }))
}

/// The times of some durable writes, into a file that has its length already, as a host's log has.
fn writes(folder: &Path) -> io::Result<Vec<Duration>> {
    let file = File::create_new(folder.join("writes"))?;
    file.write_all_at(&vec![0; WRITES * WRITE_BYTES], 0)?;
    file.sync_all()?;
    let begun = Instant::now();
    let mut times = Vec::with_capacity(WRITES);
    while times.len() < WRITES && begun.elapsed() < PATIENCE {
        let write = Instant::now();
        file.write_all_at(&[1; WRITE_BYTES], (times.len() * WRITE_BYTES) as u64)?;
        file.sync_data()?;
        times.push(write.elapsed());
    }
    times.sort_unstable();
    Ok(times)
}

fn write(about: &'static str, sorted: &[Duration]) -> Finding {
    let at = |percent: usize| sorted.get((sorted.len() * percent / 100).min(sorted.len() - 1));
    let (median, p99) = (at(50).copied().unwrap_or_default(), at(99).copied().unwrap_or_default());
    let found = format!("median {median:.1?}, p99 {p99:.1?} of disk latency per write call");
    let advice = "use an SSD, or `relaxed` durability to avoid the wait; concurrent calls share one disk write";
    let figures = json!({ "median_us": median.as_micros() as u64, "p99_us": p99.as_micros() as u64 });
    Finding::good_if(median < SLOW, about, found, advice).with(figures)
}

#[cfg(test)]
mod tests {
    use super::super::finding::State;
    use super::*;

    #[test]
    fn the_innermost_mount_tells_the_file_system() {
        let mounts = "22 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n\
                      23 22 0:21 / /var/my\\040data rw - tmpfs tmpfs rw\n\
                      24 22 0:22 / /var/lib rw - xfs /dev/sdb rw";
        let of = |path: &str| file_system(mounts, Path::new(path));
        assert_eq!(of("/var/lib/granary"), Some("xfs"));
        assert_eq!(of("/var/my data/d"), Some("tmpfs"));
        assert_eq!(of("/var/library"), Some("ext4"));
        assert_eq!(file_system("", Path::new("/")), None);
        assert_eq!((kind("xfs").state, kind("tmpfs").state), (State::Good, State::Fair));
    }

    #[test]
    fn a_slow_disk_is_fair() {
        let millis = |time| vec![Duration::from_millis(time); WRITES];
        assert_eq!(write("disk", &millis(1)).state, State::Good);
        let slow = write("disk", &millis(9));
        assert_eq!(slow.state, State::Fair);
        assert!(slow.lines().contains("median 9.0ms, p99 9.0ms"), "{}", slow.lines());
    }
}
