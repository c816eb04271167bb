//! Asks a program whether it could take over, while the host serves.
//!
//! The program is started with the host's own arguments. It reads its settings, tries their addresses, gets the modules ready that
//! are in use, which may mean compiling them again, and says which form of the hand-over it knows. Each side
//! names its format level, and refuses the other if that is of 0.5.0 or earlier.

use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use granary_base::child::{OwnedChild, read};
use granary_protocol::format_level::{FULL_STOP_UPGRADE, FormatLevel};

use super::manifest::FIRST_LINE;
use super::{CHECK, VARIABLE};

/// How long a program may take to get ready: it may have to compile all modules that are in use.
const PATIENCE: Duration = Duration::from_secs(5 * 60);
/// The most bytes of a program's answer, and of its log.
const ANSWER_LIMIT: u64 = 8 << 10;
/// The start of the line that gives a binary's highest format level. Hosts of 0.5.0 and earlier send none when they ask.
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
    /// The highest format level that it supports, if it says so.
    supported: Option<FormatLevel>,
}

impl Successor {
    /// Fails if the binary cannot read what a host at `level` writes.
    pub(super) fn at_level(self, level: FormatLevel) -> Result<Successor, String> {
        let program = self.checked.program.display();
        match self
            .supported
            .filter(|supported| FormatLevel::BASELINE.admits(*supported))
        {
            Some(supported) if level.admits(supported) => Ok(self),
            Some(supported) => Err(format!(
                "`{program}` only supports format level {supported}, but this host is at level {level}, which cannot \
                 be lowered: use a newer release"
            )),
            None => Err(format!(
                "`{program}` is of release 0.5.0 or earlier, which cannot read this host's data: use 0.6.0 or later, \
                 or restore a backup from before the upgrade"
            )),
        }
    }
}

/// Whether this process was started to say if it could take over: it prepares for the host's [`inventory`],
/// answers with [`confirm`] and ends.
pub fn asked() -> bool {
    std::env::var(VARIABLE).is_ok_and(|why| why == CHECK)
}

/// The modules and addresses that are in use, as the host that asks has written them to stdin, one per line. Fails if
/// that host is too old for this binary to take over.
pub fn inventory() -> io::Result<Vec<String>> {
    read_inventory(io::stdin().lock())
}

fn read_inventory(input: impl BufRead) -> io::Result<Vec<String>> {
    let mut lines = input.lines().collect::<io::Result<Vec<_>>>()?;
    match lines.pop().as_deref().and_then(parse_level) {
        Some(level) if FormatLevel::BASELINE.admits(level) => Ok(lines),
        _ => Err(io::Error::other(format!(
            "this release cannot take over from a running host of 0.5.0 or earlier: {FULL_STOP_UPGRADE}"
        ))),
    }
}

/// What [`read_inventory`] reads: the lines, and then this binary's format level.
fn inventory_text(inventory: &[String]) -> String {
    let lines = String::from_iter(inventory.iter().flat_map(|line| [line, "\n"]));
    format!("{lines}{FORMAT_LEVEL}{}\n", FormatLevel::NEWEST)
}

fn parse_level(line: &str) -> Option<FormatLevel> {
    line.strip_prefix(FORMAT_LEVEL)?.parse().ok().map(FormatLevel)
}

/// Says on stdout that this program can take over.
pub fn confirm() -> io::Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{FORMAT_LEVEL}{}", FormatLevel::NEWEST)?;
    out.write_all(FIRST_LINE.as_bytes())?;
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
    let (mut child, text) = (OwnedChild(child), inventory_text(inventory));
    let (stdin, stdout, stderr) = (child.0.stdin.take(), child.0.stdout.take(), child.0.stderr.take());
    let (status, told, said, log) = std::thread::scope(|scope| {
        // A program that reads nothing, or says much, mustn't hold up itself or this one.
        let told = scope.spawn(move || stdin.is_some_and(|mut stdin| stdin.write_all(text.as_bytes()).is_ok()));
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
    match form {
        Some(form) if status.success() && told => Ok(Successor {
            checked: Checked {
                program: program.to_owned(),
                keeps_memories: format!("{form}\n") == FIRST_LINE,
            },
            supported: said.lines().find_map(parse_level),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_that_names_its_level_is_taken_over() {
        let inventory = ["00ff".to_owned(), "http 127.0.0.1:7777".to_owned()];
        for lines in [&inventory[..], &[]] {
            assert_eq!(read_inventory(inventory_text(lines).as_bytes()).unwrap(), lines);
            // What 0.5.0 writes.
            let refusal = read_inventory(lines.join("\n").as_bytes()).unwrap_err().to_string();
            assert!(refusal.contains(FULL_STOP_UPGRADE), "{refusal}");
        }
    }

    #[test]
    fn a_binary_below_the_hosts_level_is_refused() {
        let at_level = |supported: Option<u8>, level: u8| {
            let checked = Checked {
                program: "next".into(),
                keeps_memories: true,
            };
            let supported = supported.map(FormatLevel);
            Successor { checked, supported }.at_level(FormatLevel(level)).map(drop)
        };
        assert_eq!([at_level(Some(5), 5), at_level(Some(6), 5)], [Ok(()), Ok(())]);
        for (supported, level, why) in [
            (None, 5, "0.5.0 or earlier"),
            (Some(4), 5, "0.5.0 or earlier"),
            (Some(5), 6, "only supports format level 5"),
        ] {
            let refusal = at_level(supported, level).unwrap_err();
            assert!(refusal.contains(why), "{refusal}");
        }
    }
}
