//! A planned restart: the process of a host becomes another one, which goes on with the memories of its grains.
//!
//! The process doesn't start a second one beside it. It replaces its own program (`exec`), so its id stays, and whoever
//! supervises it sees one process that never ends. These things outlive the program, as open descriptors:
//!
//! - the memory file with the memories of grains that have an instance,
//! - the [`Manifest`]: which memory is whose, what else a grain needs to go on, and the parked grains,
//! - the sockets: the port, the owner's socket, the application's listener, and connections at rest,
//! - the previous binary with its arguments and the text of its configuration file, for a fallback.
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
mod parked_records;
mod start_path;

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use granary_core::resident::EncodedGrain;
pub use granary_protocol::format_level::FULL_STOP_UPGRADE;
use rustix::fs::{FileType, MemfdFlags, fstat, memfd_create};
use rustix::net::sockopt::socket_acceptconn;

pub use self::check::{Checked, Successor, asked, confirm, inventory};
pub use self::manifest::{Manifest, ManifestError};
pub use self::order::{Accepted, Restarter, Restarts, restarter};
pub(crate) use self::parked_records::RecordWriter;
pub use self::parked_records::{ParkedRecords, Place};

/// The variable that tells a program why it's started. Without it it's an ordinary start.
pub const VARIABLE: &str = "GRANARY_RESTART";
/// The program is to say whether it could take over.
const CHECK: &str = "check";
/// The program takes over what is in the socket at its stdin.
const TAKE_OVER: &str = "take-over";
/// The same, after another program has failed to.
const TAKE_BACK: &str = "take-back";
/// The number of descriptors that precede the connections.
const FIXED_FILES: usize = 6;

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
    /// The application's listener. It follows the connections in the socket.
    app: Option<OwnedFd>,
    /// The text of the configuration file that `program` started with. It comes last in the socket.
    config_text: OnceLock<OwnedFd>,
    /// Whether this program got everything back after another one had failed.
    is_last: bool,
}

impl Handover {
    /// Puts together what the next program gets. `connections` are in the manifest's order.
    pub fn new(
        manifest: &Manifest<EncodedGrain>,
        memories: BorrowedFd<'_>,
        (port, app): (OwnedFd, Option<OwnedFd>),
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
            app,
            config_text: OnceLock::new(),
            is_last: false,
        })
    }

    /// Takes over what the program before has left, if it has. Call this first at startup: it also notes the path that
    /// the host was started by.
    pub fn take() -> io::Result<Option<Handover>> {
        let handover = Handover::receive()?;
        start_path::remember(handover.is_some());
        Ok(handover)
    }

    fn receive() -> io::Result<Option<Handover>> {
        let is_last = match std::env::var(VARIABLE) {
            Ok(why) if why == TAKE_OVER => false,
            Ok(why) if why == TAKE_BACK => true,
            _ => return Ok(None),
        };
        let socket = io::stdin().as_fd().try_clone_to_owned()?;
        rustix::stdio::dup2_stdin(File::open("/dev/null")?)?;
        let mut files = descriptors::receive(&socket)?;
        let is_file =
            |file: &mut OwnedFd| fstat(file).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode).is_file());
        let config_text = match files.len() > FIXED_FILES {
            true => files.pop_if(is_file),
            false => None,
        };
        let app = match files.len() > FIXED_FILES {
            true => files.pop_if(|socket| socket_acceptconn(socket).unwrap_or(false)),
            false => None,
        };
        let mut files = files.into_iter();
        let mut next = || files.next().ok_or(io::ErrorKind::UnexpectedEof);
        Ok(Some(Handover {
            manifest: next()?,
            memories: next()?,
            port: next()?,
            owner: next()?,
            program: next()?,
            arguments: next()?,
            connections: Mutex::new(files.collect()),
            app,
            config_text: config_text.map_or_else(OnceLock::new, OnceLock::from),
            is_last,
        }))
    }

    /// Whether another program was to take over, and has failed to start.
    pub fn is_back(&self) -> bool {
        self.is_last
    }

    /// After a fallback, the text of the configuration file that this binary last served with. The file itself may be
    /// the reason why the other binary failed.
    pub fn working_config_text(&self) -> io::Result<Option<String>> {
        let Some(file) = self.config_text.get().filter(|_| self.is_last) else {
            return Ok(None);
        };
        String::from_utf8(read(file.try_clone()?)?)
            .map(Some)
            .map_err(io::Error::other)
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

    /// The application's listener, if there was one.
    pub fn app(&self) -> io::Result<Option<OwnedFd>> {
        self.app.as_ref().map(OwnedFd::try_clone).transpose()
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
        // Not truncated: the records of parked grains in it are still needed.
        File::from(self.manifest.try_clone()?).write_all_at(&[0; 8], 0)
    }

    /// Replaces this process' program by the one in the file `program`, with the same arguments. If that fails, the
    /// program that runs takes over itself. Returns only if that fails, too. `config_text` is the configuration file
    /// as this binary read it.
    pub fn pass_to(&self, program: &Path, config_text: &str) -> io::Error {
        match in_memory("granary-config", config_text.as_bytes()) {
            Ok(file) => _ = self.config_text.set(file),
            Err(error) => tracing::warn!(%error, "cannot keep the current settings for a fallback"),
        }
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
        let fixed: [_; FIXED_FILES] = [
            &self.manifest,
            &self.memories,
            &self.port,
            &self.owner,
            &self.program,
            &self.arguments,
        ];
        let send = |connections: &[OwnedFd]| {
            let files = fixed.into_iter().chain(connections).chain(&self.app);
            let files = files.chain(self.config_text.get());
            descriptors::send(&files.map(AsFd::as_fd).collect::<Vec<_>>())
        };
        let socket = send(&connections).or_else(|error| {
            tracing::warn!(%error, "closing idle connections: too many file descriptors to hand over");
            send(&[])
        });
        let given = socket.and_then(|socket| Ok((socket, read(self.arguments.try_clone()?)?)));
        let (socket, words) = match given {
            Ok(given) => given,
            Err(error) => return error,
        };
        let mut words = words.split(|byte| *byte == 0).map(OsStr::from_bytes);
        let mut command = Command::new(program);
        // The first word is the previous binary's start path. A new binary gets its own path instead.
        if let Some(start_path) = words.next().filter(|_| why == TAKE_BACK) {
            command.arg0(start_path);
        }
        command.args(words).env(VARIABLE, why).stdin(Stdio::from(socket)).exec()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<OwnedFd>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// This process' start path and arguments with a zero byte between them, in a file in memory.
fn arguments() -> io::Result<OwnedFd> {
    let words = std::iter::once(start_path::start_path()?.into_os_string()).chain(std::env::args_os().skip(1));
    let words: Vec<_> = words.map(OsStringExt::into_vec).collect();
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
