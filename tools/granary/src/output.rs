//! All output of the verbs, by [`out!`], [`out_part!`], [`note!`] and [`note_part!`], and its [`Format`].
//!
//! A reader that has seen enough (`granary ls counter | head -1`) ends a verb silently, as it ends any other program in
//! a pipe. A terminal gets no control characters but line breaks and tabs, whatever a verb prints.

use std::fmt::{Arguments, Display};
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::process::exit;
use std::sync::LazyLock;

use clap::Args;

use crate::escape;

/// A shell's exit code for a program that a closed pipe ended: 128 and the number of SIGPIPE.
const PIPE_CLOSED: i32 = 141;

/// Asked once, because a listing may have millions of lines.
static STDOUT_IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());

/// A number of things, such as `1 grain` or `2 grains`.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Writes a line to stdout; takes what `format!` takes.
macro_rules! out {
    ($($part:tt)+) => {
        $crate::output::line(format_args!($($part)+))
    };
}

/// Writes to stdout without an end of line, and at once.
macro_rules! out_part {
    ($($part:tt)+) => {
        $crate::output::part(format_args!($($part)+))
    };
}

/// Writes a line to stderr.
macro_rules! note {
    ($($part:tt)+) => {
        $crate::output::aside(format_args!($($part)+))
    };
}

/// Writes to stderr without an end of line.
macro_rules! note_part {
    ($($part:tt)+) => {
        $crate::output::aside_part(format_args!($($part)+))
    };
}

pub(crate) use {note, note_part, out, out_part};

/// How a verb prints what it has found: one flag for all verbs.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct Format {
    /// Print JSON: one document, or one object per line for lists and streams
    #[arg(long)]
    json: bool,
}

impl Format {
    pub(crate) fn is_json(self) -> bool {
        self.json
    }

    /// Prints one thing: its JSON, or the words for people.
    pub(crate) fn print(self, json: impl Display, words: impl FnOnce() -> String) {
        if self.json {
            out!("{json}");
        } else {
            out!("{}", words());
        }
    }
}

pub(crate) fn line(text: Arguments<'_>) {
    end_unless(write(&mut io::stdout().lock(), *STDOUT_IS_TERMINAL, text, "\n"));
}

pub(crate) fn part(text: Arguments<'_>) {
    end_unless(write(&mut io::stdout().lock(), *STDOUT_IS_TERMINAL, text, ""));
}

/// Writes a line to stderr. The verb goes on with its work and its output when nobody reads stderr.
pub(crate) fn aside(text: Arguments<'_>) {
    let _ = write(&mut io::stderr().lock(), io::stderr().is_terminal(), text, "\n");
}

pub(crate) fn aside_part(text: Arguments<'_>) {
    let _ = write(&mut io::stderr().lock(), io::stderr().is_terminal(), text, "");
}

/// Goes to the beginning of the terminal's line on stderr and clears it.
pub(crate) fn clear_line() {
    let _ = write(&mut io::stderr().lock(), false, format_args!("\r\x1b[K"), "");
}

fn write(to: &mut impl Write, is_terminal: bool, text: Arguments<'_>, end: &str) -> io::Result<()> {
    match is_terminal {
        true => to.write_all(escape::for_terminal(&text.to_string()).as_bytes())?,
        false => to.write_fmt(text)?,
    }
    to.write_all(end.as_bytes())?;
    to.flush()
}

fn end_unless(written: io::Result<()>) {
    written.unwrap_or_else(end_with);
}

/// Ends the process because stdout has failed.
pub(crate) fn end_with<T>(error: io::Error) -> T {
    if error.kind() != ErrorKind::BrokenPipe {
        note!("granary: cannot write to stdout: {error}");
    }
    exit(status(&error));
}

/// The verb's exit code when stdout fails.
fn status(error: &io::Error) -> i32 {
    if error.kind() == ErrorKind::BrokenPipe {
        PIPE_CLOSED
    } else {
        1
    }
}

/// Asks a question on the terminal. Without one, or if it fails, the answer is no.
pub(crate) fn confirms(question: &str) -> bool {
    if !io::stdin().is_terminal() || !io::stdout().is_terminal() {
        return false;
    }
    out_part!("{question} [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).is_ok() && matches!(answer.trim(), "y" | "Y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_pipe_is_told_from_a_full_disk() {
        assert_eq!(status(&ErrorKind::BrokenPipe.into()), 141);
        assert_eq!(status(&ErrorKind::StorageFull.into()), 1);
    }

    #[test]
    fn control_characters_are_escaped_on_a_terminal_only() {
        let text = "a\t\x1b[31m\r\u{9b}\nb";
        for (is_terminal, expected) in [(true, "a\t\\u001b[31m\\u000d\\u009b\nb"), (false, text)] {
            let mut written = Vec::new();
            write(&mut written, is_terminal, format_args!("{text}"), "").unwrap();
            assert_eq!(written, expected.as_bytes());
        }
    }

    #[test]
    fn a_line_is_ended_and_a_part_is_not() {
        let mut written = Vec::new();
        write(&mut written, false, format_args!("{}", 1), "\n").unwrap();
        write(&mut written, false, format_args!("\r{}", 2), "").unwrap();
        assert_eq!(written, b"1\n\r2");
    }
}
