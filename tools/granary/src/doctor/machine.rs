//! Processors, open files and the clock.

use std::path::Path;

use granary_host::config::HostConfig;
use rustix::process::{Resource, getrlimit};
use serde_json::json;

use super::finding::Finding;

/// Files that a host keeps open besides connections.
const FILES_OF_STORAGE: u64 = 512;
/// What systemd's time service has once the clock is right.
const CLOCK: &str = "run/systemd/timesync/synchronized";

pub(super) fn examine(config: &HostConfig) -> Vec<Finding> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let advice = "use 2 or more CPUs so that compilation or a busy grain does not delay other calls";
    let processors = Finding::good_if(processors > 1, "processors", processors.to_string(), advice)
        .with(json!({ "processors": processors }));
    let found = [
        Some(processors),
        Some(files(config.http.connection_limit as u64)),
        clock(Path::new("/")),
    ];
    found.into_iter().flatten().collect()
}

/// A host raises its soft limit to the hard one by itself.
fn files(connections: u64) -> Finding {
    const ABOUT: &str = "open files";
    let Some(most) = getrlimit(Resource::Nofile).maximum else {
        return Finding::good(ABOUT, "unlimited");
    };
    let wanted = connections + FILES_OF_STORAGE;
    let advice = format!(
        "raise the limit to {wanted} for {connections} connections: LimitNOFILE= in a systemd unit, `ulimit -Hn` in a shell"
    );
    Finding::good_if(most >= wanted, ABOUT, format!("limit {most}"), &advice).with(json!({ "open_files_most": most }))
}

/// Nothing where another service than systemd's sets the clock, since each has its own way to say so.
fn clock(root: &Path) -> Option<Finding> {
    let path = root.join(CLOCK);
    path.parent()?.exists().then(|| {
        let is_set = path.exists();
        let found = if is_set { "synchronized" } else { "not synchronized" };
        let advice = "guests and certificates need the correct time: check `timedatectl`";
        Finding::good_if(is_set, "clock", found.to_owned(), advice)
    })
}

#[cfg(test)]
mod tests {
    use super::super::finding::State;
    use super::*;

    #[test]
    fn a_limit_on_files_is_held_against_the_connections() {
        assert_eq!(files(1).state, State::Good);
        let most = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX / 2);
        let found = files(most).lines();
        assert!(
            getrlimit(Resource::Nofile).maximum.is_none() || found.contains("LimitNOFILE"),
            "{found}"
        );
    }

    #[test]
    fn a_clock_is_judged_where_somebody_tells() {
        let root = tempfile::tempdir().unwrap();
        let state = || clock(root.path()).map(|found| found.state);
        assert_eq!(state(), None);
        std::fs::create_dir_all(root.path().join(CLOCK).parent().unwrap()).unwrap();
        assert_eq!(state(), Some(State::Fair));
        std::fs::write(root.path().join(CLOCK), "").unwrap();
        assert_eq!(state(), Some(State::Good));
    }
}
