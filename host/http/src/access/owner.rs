//! The owner's socket: HTTP on a Unix socket in the data folder. Only the folder's owner (and root) can open it, and
//! may do everything.
//!
//! The command line needs no secret this way. A host that refuses a request without a token tells a caller on the same
//! machine where the socket is.
//!
//! **Not here:** what administration is (`rights`).

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tokio::net::{UnixListener, UnixStream};

/// The Unix socket in the data folder: its callers are the folder's owner and need no token.
#[derive(Debug)]
pub struct OwnerSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl OwnerSocket {
    /// The socket's name in the data folder.
    pub const NAME: &str = "admin.sock";

    /// Listens in a data folder. A socket that an earlier process has left there is replaced: the folder is this
    /// process' alone.
    pub fn open(data: &Path) -> io::Result<OwnerSocket> {
        let path = fs::canonicalize(data)?.join(OwnerSocket::NAME);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        // A socket's address has 108 bytes, a path 4,096: the folder is named by its descriptor.
        let folder = File::open(data)?;
        let address = format!("/proc/self/fd/{}/{}", folder.as_raw_fd(), OwnerSocket::NAME);
        let listener = UnixListener::bind(address)?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        Ok(OwnerSocket { listener, path })
    }

    /// Goes on with the socket of the program before.
    pub fn take_over(data: &Path, socket: OwnedFd) -> io::Result<OwnerSocket> {
        let listener = std::os::unix::net::UnixListener::from(socket);
        Ok(OwnerSocket {
            listener: UnixListener::from_std(listener)?,
            path: fs::canonicalize(data)?.join(OwnerSocket::NAME),
        })
    }

    /// The path of the socket.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The next connection. Dropping the future loses none.
    pub(crate) async fn accept(&self) -> io::Result<UnixStream> {
        self.listener.accept().await.map(|(stream, _)| stream)
    }
}

impl AsFd for OwnerSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.listener.as_fd()
    }
}

impl Drop for OwnerSocket {
    fn drop(&mut self) {
        // A socket that is left behind would only tell that nobody listens.
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileTypeExt;

    use super::*;

    #[tokio::test]
    async fn it_is_for_its_owner_however_long_its_path_is_and_replaces_one_that_was_left() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("d".repeat(200));
        fs::create_dir(&data).unwrap();
        fs::write(data.join(OwnerSocket::NAME), "left behind").unwrap();
        let socket = OwnerSocket::open(&data).unwrap();
        let found = fs::metadata(socket.path()).unwrap();
        assert!(found.file_type().is_socket());
        assert_eq!(found.permissions().mode() & 0o777, 0o600);
        let at = File::open(&data).unwrap();
        let address = format!("/proc/self/fd/{}/{}", at.as_raw_fd(), OwnerSocket::NAME);
        let (connected, accepted) = tokio::join!(UnixStream::connect(address), socket.accept());
        connected.unwrap();
        accepted.unwrap();
        let path = socket.path().to_owned();
        drop(socket);
        assert!(!path.exists());
    }
}
