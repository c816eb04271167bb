//! Moves a cluster member's whole state into the quarantine, so that a new host can start on the same directory.
//!
//! An empty directory would found a cluster of its own. So the file `rejoin` says how to get back into the old one, and
//! stays until the new host has taken over. It is called `rejoin.moving` until everything has been moved.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use granary_core::id::HostId;

use super::DATA_LOSS_MARKER;
use super::quarantine::Quarantine;
use crate::config::Sabotage;
use crate::files::{Files, RealFiles, write_atomically};
use crate::folder::identity::lock_folder;
use crate::{RESTORED, StorageError};

const MOVING: &str = "rejoin.moving";
const MOVED: &str = "rejoin";

/// What makes a directory one host's. The audit log, compiled code and files of the operator stay.
const STATE: [&str; 15] = [
    "cluster",
    "identity",
    "log",
    "rows",
    "snapshots",
    "snapshots.new",
    "snapshots.next",
    "snapshots.old",
    "copy",
    "images",
    "modules",
    "type-config",
    "tape",
    RESTORED,
    DATA_LOSS_MARKER,
];

/// How the next host of a directory gets back into the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rejoin {
    /// Its join token, or empty if it needs none.
    pub token: String,
    /// The host whose state was set aside.
    pub previous: Option<HostId>,
    /// A hash of the `--join` that the previous host had, which is used up.
    pub spent: String,
}

/// Sets the state in `data` aside.
pub fn set_aside(data: &Path, rejoin: &Rejoin) -> Result<PathBuf, StorageError> {
    let previous = rejoin.previous.map(|host| host.to_string()).unwrap_or_default();
    let text = format!("{}\n{previous}\n{}", rejoin.token, rejoin.spent);
    let _lock = lock_folder(data)?;
    write_atomically(&RealFiles::new(data, Sabotage::default()), "", MOVING, text.as_bytes())?;
    Ok(move_state(data)?)
}

/// What was passed to [`set_aside`], unless a host has taken over since. Finishes a move that a crash has interrupted.
pub fn pending_rejoin(data: &Path) -> Result<Option<Rejoin>, StorageError> {
    if data.join(MOVING).exists() {
        let _lock = lock_folder(data)?;
        move_state(data)?;
    }
    match fs::read_to_string(data.join(MOVED)) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        text => {
            let text = text?;
            let mut lines = text.lines().map(str::to_owned);
            let [token, previous, spent] = [(); 3].map(|()| lines.next().unwrap_or_default());
            let previous = previous.parse().ok();
            Ok(Some(Rejoin { token, previous, spent }))
        }
    }
}

/// Notes that the directory's new host has taken over.
pub fn rejoined(data: &Path) -> io::Result<()> {
    match fs::remove_file(data.join(MOVED)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn move_state(data: &Path) -> io::Result<PathBuf> {
    let (quarantine, files) = (Quarantine::new(data), RealFiles::new(data, Sabotage::default()));
    STATE.iter().try_for_each(|name| quarantine.take(name))?;
    files.rename(MOVING, MOVED)?;
    files.sync_dir("")?;
    Ok(data.join(quarantine.folder()))
}

#[cfg(test)]
mod tests {
    use super::super::quarantine::{QUARANTINE, steps};
    use super::*;

    #[test]
    fn an_interrupted_move_is_finished_by_the_next_start() {
        for step in 0..3 {
            let dir = tempfile::tempdir().unwrap();
            let (data, names) = (dir.path(), ["cluster", "identity", "log"]);
            names
                .iter()
                .chain(&["tokens"])
                .for_each(|name| fs::write(data.join(name), name).unwrap());
            steps::LEFT.set(step);
            let rejoin = Rejoin {
                token: "token".into(),
                previous: Some(HostId([7; 16])),
                spent: "hash".into(),
            };
            set_aside(data, &rejoin).unwrap_err();
            steps::LEFT.set(u32::MAX);
            assert_eq!(pending_rejoin(data).unwrap(), Some(rejoin));

            let kept: Vec<_> = fs::read_dir(data.join(QUARANTINE))
                .unwrap()
                .map(|it| it.unwrap().path())
                .collect();
            for name in names {
                assert!(
                    !data.join(name).exists() && kept.iter().any(|dir| dir.join(name).exists()),
                    "{name}"
                );
            }
            assert!(data.join("tokens").exists());
            rejoined(data).unwrap();
            assert_eq!(pending_rejoin(data).unwrap(), None);
        }
    }
}
