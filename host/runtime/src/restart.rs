//! A planned restart: the process of a host becomes another one, which goes on with the memories of its grains.
//!
//! The process doesn't start a second one beside it. It replaces its own program (`exec`), so its id stays, and whoever
//! supervises it sees one process that never ends. These things outlive the program, as open descriptors:
//!
//! - the memory file with all grains' memories,
//! - the [`Manifest`]: which memory is whose, and what else a grain needs to go on,
//! - the sockets: the port, the owner's socket, and connections at rest.
//!
//! ```text
//! order -> check the new program -> let open requests end -> write the manifest -> exec -> start -> serve
//!          the host serves             new requests wait in the sockets ................      they are answered
//! ```
//!
//! A kill at any step is a crash like any other: everything acknowledged is on the disk, and the next start reads it
//! from there. So does a program that can't read the manifest. A program that fails to start gives everything back to
//! the one before.
//!
//! **Not here:** how a host comes to rest and takes over (`host`), how a memory is continued (`wasm`, `snapshot`).

mod check;
mod descriptors;
mod manifest;
mod order;

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use granary_core::resident::EncodedGrain;
use rustix::fs::{MemfdFlags, ftruncate, memfd_create};

pub use self::check::{Checked, asked, confirm, modules};
pub use self::manifest::{Manifest, ManifestError};
pub use self::order::{Accepted, Restarter, Restarts, restarter};

/// The variable that tells a program why it's started. Without it it's an ordinary start.
const VARIABLE: &str = "GRANARY_RESTART";
/// The program is to say whether it could take over.
const CHECK: &str = "check";
/// The program takes over what is in the socket at its stdin.
const TAKE_OVER: &str = "take-over";
/// The same, after another program has failed to.
const TAKE_BACK: &str = "take-back";

/// What the program of a host leaves to the next one.
#[derive(Debug)]
pub struct Handover {
    manifest: OwnedFd,
    memories: OwnedFd,
    port: OwnedFd,
    owner: OwnedFd,
    /// The program that leaves, and its arguments. It goes on if the next one can't.
    program: OwnedFd,
    arguments: OwnedFd,
    connections: Mutex<Vec<OwnedFd>>,
    /// Whether this program got everything back after another one had failed.
    is_last: bool,
}

impl Handover {
    /// Puts together what the next program gets. `connections` are in the manifest's order.
    pub fn new(
        manifest: &Manifest<EncodedGrain>,
        memories: BorrowedFd<'_>,
        port: OwnedFd,
        owner: OwnedFd,
        connections: Vec<OwnedFd>,
    ) -> io::Result<Handover> {
        Ok(Handover {
            manifest: manifest.write()?,
            memories: memories.try_clone_to_owned()?,
            port,
            owner,
            program: File::open("/proc/self/exe")?.into(),
            arguments: arguments()?,
            connections: Mutex::new(connections),
            is_last: false,
        })
    }

    /// Takes over what the program before has left, if it has.
    pub fn take() -> io::Result<Option<Handover>> {
        let is_last = match std::env::var(VARIABLE) {
            Ok(why) if why == TAKE_OVER => false,
            Ok(why) if why == TAKE_BACK => true,
            _ => return Ok(None),
        };
        let socket = io::stdin().as_fd().try_clone_to_owned()?;
        rustix::stdio::dup2_stdin(File::open("/dev/null")?)?;
        let mut files = descriptors::receive(&socket)?.into_iter();
        let mut next = || files.next().ok_or(io::ErrorKind::UnexpectedEof);
        Ok(Some(Handover {
            manifest: next()?,
            memories: next()?,
            port: next()?,
            owner: next()?,
            program: next()?,
            arguments: next()?,
            connections: Mutex::new(files.collect()),
            is_last,
        }))
    }

    /// Whether another program was to take over, and has failed to start.
    pub fn is_back(&self) -> bool {
        self.is_last
    }

    /// The manifest, if this program can read it.
    pub fn manifest(&self) -> Result<Manifest, ManifestError> {
        Manifest::read(self.manifest.try_clone()?)
    }

    /// The memory file.
    pub fn memories(&self) -> io::Result<OwnedFd> {
        self.memories.try_clone()
    }

    /// The socket that listens for HTTP.
    pub fn port(&self) -> io::Result<OwnedFd> {
        self.port.try_clone()
    }

    /// The owner's socket.
    pub fn owner(&self) -> io::Result<OwnedFd> {
        self.owner.try_clone()
    }

    /// The connections at rest, in the manifest's order. The first caller gets them.
    pub fn connections(&self) -> Vec<OwnedFd> {
        std::mem::take(&mut *self.lock())
    }

    /// Makes the manifest unreadable, since the memories may change from now on. Whoever takes over then reads grains from
    /// the disk.
    pub fn spoil(&self) -> io::Result<()> {
        Ok(ftruncate(&self.manifest, 0)?)
    }

    /// Replaces this process' program by the one in the file `program`, with the same arguments. If that fails, the
    /// program that runs takes over itself. Returns only if that fails, too.
    pub fn pass_to(&self, program: &Path) -> io::Error {
        tracing::info!(program = %program.display(), "handing over to the new binary");
        let error = self.exec(program, TAKE_OVER);
        tracing::error!(%error, program = %program.display(), "cannot run the new binary: continuing with the current one");
        self.give_back()
    }

    /// Gives everything back to the program before, since this one can't start. Returns only if that fails, too, or if
    /// this is the program before.
    pub fn give_back(&self) -> io::Error {
        if self.is_last {
            return io::Error::other("the previous binary also failed");
        }
        let before = format!("/proc/self/fd/{}", self.program.as_raw_fd());
        self.exec(Path::new(&before), TAKE_BACK)
    }

    fn exec(&self, program: &Path, why: &str) -> io::Error {
        let connections = self.lock();
        let fixed = [
            &self.manifest,
            &self.memories,
            &self.port,
            &self.owner,
            &self.program,
            &self.arguments,
        ];
        let files: Vec<BorrowedFd<'_>> = fixed.into_iter().chain(&*connections).map(AsFd::as_fd).collect();
        let socket = descriptors::send(&files).or_else(|error| {
            tracing::warn!(%error, "closing idle connections: too many file descriptors to hand over");
            descriptors::send(&files[..fixed.len()])
        });
        let given = socket.and_then(|socket| Ok((socket, read(self.arguments.try_clone()?)?)));
        let (socket, words) = match given {
            Ok(given) => given,
            Err(error) => return error,
        };
        let mut words = words.split(|byte| *byte == 0).map(OsStr::from_bytes);
        let mut command = Command::new(program);
        if let Some(name) = words.next() {
            command.arg0(name);
        }
        command.args(words).env(VARIABLE, why).stdin(Stdio::from(socket)).exec()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<OwnedFd>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// This process' arguments with a zero byte between them, in a file in memory.
fn arguments() -> io::Result<OwnedFd> {
    let words: Vec<_> = std::env::args_os().map(OsStringExt::into_vec).collect();
    in_memory("granary-arguments", &words.join(&0))
}

fn in_memory(name: &str, bytes: &[u8]) -> io::Result<OwnedFd> {
    let mut file = File::from(memfd_create(name, MemfdFlags::CLOEXEC)?);
    file.write_all(bytes)?;
    Ok(file.into())
}

/// All of a file, from its beginning.
fn read(file: OwnedFd) -> io::Result<Vec<u8>> {
    let (mut file, mut bytes) = (File::from(file), Vec::new());
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The file of this process' program, or what has taken its place since.
pub(crate) fn own_program() -> io::Result<PathBuf> {
    /// Linux adds this to the path of a file that is gone.
    const GONE: &str = " (deleted)";
    let path = std::env::current_exe()?;
    let text = path.to_str().and_then(|text| text.strip_suffix(GONE));
    Ok(text.map_or(path.clone(), PathBuf::from))
}
