//! Asks a program whether it could take over, while the host serves.
//!
//! The program is started with the host's own arguments. It reads its settings, tries their addresses, gets the modules ready that
//! are in use, which may mean to compile them anew, and says which form of the hand-over it knows.

use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use granary_base::child::{OwnedChild, read};
use granary_protocol::format_level::FormatLevel;

use super::manifest::NEWEST_LINE;
use super::{CHECK, VARIABLE};

/// How long a program may take to get ready: it may have to compile all modules that are in use.
const PATIENCE: Duration = Duration::from_secs(5 * 60);
/// The most bytes of a program's answer, and of its log.
const ANSWER_LIMIT: u64 = 8 << 10;
/// The line by which a binary says that it may be executed with signals blocked. It precedes the manifest's version,
/// because older releases read only the last line.
const UNBLOCKS_SIGNALS: &str = "granary unblocks signals";
/// The start of the line that gives a binary's highest format level. Releases without it support only the first.
const FORMAT_LEVEL: &str = "granary format level ";

/// A program that can take over.
#[derive(Clone, Debug)]
pub struct Checked {
    /// The program's file.
    pub program: PathBuf,
    /// Whether the program knows the form in which this one leaves grains' memories. Otherwise it reads them from the
    /// disk.
    pub keeps_memories: bool,
}

/// The binary that passed the check.
#[derive(Debug)]
pub struct Successor {
    /// What the requester of the restart is told.
    pub checked: Checked,
    /// Whether it unblocks the signals that it inherits blocked. Older releases would never receive them.
    pub unblocks_signals: bool,
    /// The highest format level that it supports.
    supported: FormatLevel,
}

impl Successor {
    /// Fails if the binary cannot read what a host at `level` writes.
    pub(super) fn at_level(self, level: FormatLevel) -> Result<Successor, String> {
        if level.admits(self.supported) {
            return Ok(self);
        }
        Err(format!(
            "`{}` only supports format level {}, but this host is at level {level}, which cannot be lowered: use a \
             newer release",
            self.checked.program.display(),
            self.supported
        ))
    }
}

/// Whether this process was started to say if it could take over: it prepares for the host's [`inventory`],
/// answers with [`confirm`] and ends.
pub fn asked() -> bool {
    std::env::var(VARIABLE).is_ok_and(|why| why == CHECK)
}

/// The modules and addresses that are in use, as the host that asks has written them to stdin, one per line.
pub fn inventory() -> io::Result<Vec<String>> {
    io::stdin().lock().lines().collect()
}

/// Says on stdout that this program can take over.
pub fn confirm() -> io::Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{UNBLOCKS_SIGNALS}")?;
    writeln!(out, "{FORMAT_LEVEL}{}", FormatLevel::NEWEST)?;
    out.write_all(NEWEST_LINE.as_bytes())?;
    out.flush()
}

/// Asks a program whether it can take over. Blocks until it has answered, or until `stopping` is set.
pub(super) fn check(program: &Path, inventory: &[String], stopping: &AtomicBool) -> Result<Successor, String> {
    let cannot = |error: io::Error| format!("cannot run `{}`: {error}", program.display());
    let child = Command::new(program)
        .args(std::env::args_os().skip(1))
        .env(VARIABLE, CHECK)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(cannot)?;
    let mut child = OwnedChild(child);
    let (stdin, stdout, stderr) = (child.0.stdin.take(), child.0.stdout.take(), child.0.stderr.take());
    let (status, told, said, log) = std::thread::scope(|scope| {
        // A program that reads nothing, or says much, mustn't hold up itself or this one.
        let told = scope
            .spawn(move || stdin.is_some_and(|mut stdin| stdin.write_all(inventory.join("\n").as_bytes()).is_ok()));
        let said = scope.spawn(move || stdout.map(|stdout| read(stdout, ANSWER_LIMIT)));
        let log = scope.spawn(move || stderr.map(|stderr| read(stderr, ANSWER_LIMIT)));
        let status = wait(&mut child, stopping);
        let [said, log] = [said, log].map(|bytes| bytes.join().ok().flatten().unwrap_or_default());
        (status, told.join().unwrap_or(false), said, log)
    });
    let status = status.map_err(cannot)?;
    let [said, log] = [said, log].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let form = said
        .lines()
        .last()
        .filter(|line| line.starts_with("granary hand-over "));
    let supported = said
        .lines()
        .find_map(|line| line.strip_prefix(FORMAT_LEVEL)?.parse().ok());
    match form {
        Some(form) if status.success() && told => Ok(Successor {
            checked: Checked {
                program: program.to_owned(),
                keeps_memories: format!("{form}\n") == NEWEST_LINE,
            },
            unblocks_signals: said.lines().any(|line| line == UNBLOCKS_SIGNALS),
            supported: supported.map_or(FormatLevel::FIRST, FormatLevel),
        }),
        _ => Err(format!(
            "`{}` cannot take over as the host with these settings ({status}): {}",
            program.display(),
            log.trim()
        )),
    }
}

/// Waits for the program's end, and ends it when that takes too long or the host stops.
fn wait(child: &mut OwnedChild, stopping: &AtomicBool) -> io::Result<ExitStatus> {
    let ended = child.wait(Instant::now() + PATIENCE, || stopping.load(Ordering::Relaxed))?;
    ended.ok_or_else(|| {
        child.kill();
        let why = format!("it was not ready within {PATIENCE:?}, or the host is shutting down");
        io::Error::new(io::ErrorKind::TimedOut, why)
    })
}
