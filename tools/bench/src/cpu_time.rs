//! The CPU time of process trees, from `/proc`.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use rustix::io::Errno;

use crate::Outcome;

/// `/proc` counts in hundredths of a second.
const TICK_US: f64 = 10_000.0;

#[derive(Debug, PartialEq)]
struct Stat {
    pid: u32,
    parent: u32,
    /// User and system time, including that of the children that the process has waited for.
    ticks: u64,
}

/// The CPU time that these processes and their descendants have used. PostgreSQL works in child processes.
pub(crate) fn total_us(pids: &[u32]) -> Outcome<f64> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir("/proc")? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().parse::<u32>().is_err() {
            continue;
        }
        match std::fs::read(entry.path().join("stat")) {
            Ok(bytes) => all.push(parse(&String::from_utf8_lossy(&bytes)).ok_or("cannot parse /proc/PID/stat")?),
            // The process has just exited, or belongs to another user.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {}
            Err(error) if Errno::from_io_error(&error) == Some(Errno::SRCH) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let mut ticks = 0;
    for pid in pids {
        let root = all.iter().find(|stat| stat.pid == *pid);
        ticks += tree_ticks(root.ok_or_else(|| format!("process {pid} has exited"))?, &all);
    }
    Ok(ticks as f64 * TICK_US)
}

/// The CPU time that a process's threads of this name have used.
pub(crate) fn threads_us(pid: u32, name: &str) -> Outcome<f64> {
    let named = by_thread_us(pid)?.into_iter().filter(|((_, own), _)| own == name);
    Ok(named.map(|(_, us)| us).sum())
}

/// The CPU time that each thread of a process has used, by its ID and name.
pub(crate) fn by_thread_us(pid: u32) -> Outcome<BTreeMap<(u32, String), f64>> {
    let mut threads = BTreeMap::new();
    for task in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        // The thread may have just exited.
        let stat = std::fs::read_to_string(task?.path().join("stat")).unwrap_or_default();
        let Some(((id, name), fields)) = stat
            .rsplit_once(") ")
            .and_then(|(head, rest)| Some((head.split_once(" (")?, rest)))
        else {
            continue;
        };
        let ticks: Result<u64, _> = fields.split(' ').skip(11).take(2).map(str::parse::<u64>).sum();
        threads.insert((id.parse()?, name.to_owned()), ticks? as f64 * TICK_US);
    }
    Ok(threads)
}

fn tree_ticks(root: &Stat, all: &[Stat]) -> u64 {
    let children = all.iter().filter(|stat| stat.parent == root.pid);
    root.ticks + children.map(|child| tree_ticks(child, all)).sum::<u64>()
}

fn parse(stat: &str) -> Option<Stat> {
    // The name between the PID and the other fields may contain anything.
    let ((pid, _), (_, fields)) = (stat.split_once(' ')?, stat.rsplit_once(") ")?);
    let fields: Vec<&str> = fields.split(' ').collect();
    let times = fields.get(11..15)?.iter().map(|field| field.parse::<u64>().ok());
    Some(Stat {
        pid: pid.parse().ok()?,
        parent: fields[1].parse().ok()?,
        ticks: times.sum::<Option<u64>>()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_includes_descendants_and_no_siblings() {
        let stat = |pid: u32, parent: u32, times: &str| {
            parse(&format!("{pid} (a) b) S {parent} 1 1 0 -1 4 5 6 7 8 {times} 20 0")).unwrap()
        };
        let all = [
            stat(2, 1, "1 2 3 4"),
            stat(3, 2, "100 0 0 0"),
            stat(4, 3, "0 1000 0 0"),
            stat(5, 1, "50000 0 0 0"),
        ];
        assert_eq!(tree_ticks(&all[0], &all), 1110);
    }
}
