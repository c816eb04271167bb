//! The CPU time of child processes, and the record of the demo's.
//!
//! Machines differ by a factor of two, so the tests' cost is reported as a multiple of the demo's first run.

use std::fs;
use std::path::PathBuf;

use crate::workspace::Workspace;

/// The unit of the times in `/proc`, which is the same on every architecture that a host runs on.
const TICKS_PER_SECOND: f64 = 100.0;

/// The CPU seconds of the ended children and of all descendants that they have waited for, such as hosts and compilers.
///
/// `cargo run` replaces itself with this program, so the time includes the build of xtask.
pub(crate) fn of_children() -> Result<f64, String> {
    let stat = fs::read_to_string("/proc/self/stat").map_err(|error| format!("/proc/self/stat: {error}"))?;
    parse(&stat).ok_or_else(|| format!("/proc/self/stat has no CPU times: {stat}"))
}

/// Records this process's time as that of the demo's first run.
pub(crate) fn record_demo(workspace: &Workspace) -> Result<(), String> {
    let file = demo_file(workspace);
    fs::write(&file, format!("{:.0}", of_children()?)).map_err(|error| format!("{}: {error}", file.display()))
}

/// The CPU seconds of the demo's first run, unless something else has built the host before it.
pub(crate) fn of_demo(workspace: &Workspace) -> Option<f64> {
    fs::read_to_string(demo_file(workspace)).ok()?.parse().ok()
}

fn demo_file(workspace: &Workspace) -> PathBuf {
    workspace.target.join("demo-cpu-seconds")
}

fn parse(stat: &str) -> Option<f64> {
    // The second field is the program's name, which may have spaces. `cutime` and `cstime` are fields 16 and 17.
    let fields = stat.rsplit_once(") ")?.1.split(' ').skip(13).take(2);
    let ticks: Option<f64> = fields.map(|field| field.parse::<f64>().ok()).sum();
    Some(ticks? / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_of_children_counts() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 90 80 0 0 11 12 130 20 20 0 1 0 5";
        assert_eq!(parse(stat), Some(1.5));
    }
}
