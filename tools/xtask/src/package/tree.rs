//! A folder with the files of a package, each with the mode that it will have where it's installed.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The files of a package.
#[derive(Debug)]
pub(super) struct Tree {
    root: PathBuf,
}

impl Tree {
    /// An empty tree in a new folder.
    pub(super) fn create(root: PathBuf) -> Result<Tree, String> {
        let made = fs::create_dir_all(&root).and_then(|()| allow(&root, 0o755));
        made.map_err(|error| format!("{}: {error}", root.display()))?;
        Ok(Tree { root })
    }

    /// A folder that exists, and whose mode stays.
    pub(super) fn open(root: PathBuf) -> Tree {
        Tree { root }
    }

    /// Adds a file, and the folders that it's in.
    pub(super) fn write(&mut self, path: &str, mode: u32, content: impl AsRef<[u8]>) -> Result<(), String> {
        let content = content.as_ref();
        self.place(path, mode, content)
            .map_err(|error| format!("{}: {error}", self.root.join(path).display()))
    }

    /// Adds a copy of a file.
    pub(super) fn copy(&mut self, path: &str, mode: u32, from: &Path) -> Result<(), String> {
        let content = fs::read(from).map_err(|error| format!("{}: {error}", from.display()))?;
        self.write(path, mode, content)
    }

    /// Copies a directory recursively.
    pub(super) fn copy_all(&mut self, path: &str, from: &Path) -> Result<(), String> {
        let entries = fs::read_dir(from).map_err(|error| format!("{}: {error}", from.display()))?;
        for entry in entries.flatten() {
            let to = format!("{path}/{}", entry.file_name().to_string_lossy());
            if entry.path().is_dir() {
                self.copy_all(&to, &entry.path())?;
            } else {
                self.copy(&to, 0o644, &entry.path())?;
            }
        }
        Ok(())
    }

    fn place(&self, path: &str, mode: u32, content: &[u8]) -> io::Result<()> {
        let file = self.root.join(path);
        // Named one by one, since new folders have the mode that this process' mask leaves.
        let mut folders: Vec<&Path> = file.ancestors().skip(1).take_while(|folder| !folder.exists()).collect();
        while let Some(folder) = folders.pop() {
            fs::create_dir(folder)?;
            allow(folder, 0o755)?;
        }
        fs::write(&file, content)?;
        allow(&file, mode)
    }
}

fn allow(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
}
