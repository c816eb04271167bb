//! A folder for trials, in the file system where a host would have its data.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// A new folder, deleted with all that is in it when this is dropped.
#[derive(Debug)]
pub(super) struct Scratch(PathBuf);

impl Scratch {
    /// Makes the folder within the data folder. If there is none yet, within the folder where it would be made.
    pub(super) fn new(data: &Path) -> io::Result<Scratch> {
        let data = std::path::absolute(data)?;
        let within = data.ancestors().find(|folder| folder.exists());
        let path = within
            .unwrap_or(Path::new("/"))
            .join(format!(".granary-doctor-{}", std::process::id()));
        let made = DirBuilder::new().mode(0o700).create(&path);
        made.map_err(|error| io::Error::new(error.kind(), format!("cannot create {}: {error}", path.display())))?;
        Ok(Scratch(path))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_left_where_the_data_would_be() {
        let root = tempfile::tempdir().unwrap();
        let scratch = Scratch::new(&root.path().join("not/there")).unwrap();
        assert_eq!(scratch.path().parent(), Some(root.path()));
        fs::write(scratch.path().join("file"), "x").unwrap();
        drop(scratch);
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
        let file = root.path().join("file");
        fs::write(&file, "x").unwrap();
        assert!(Scratch::new(&file).is_err());
    }
}
