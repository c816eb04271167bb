//! What happens in a run, for an observer and for the history that a failed test prints.

use std::collections::VecDeque;
use std::fmt;

use granary_core::guest::{LogLevel, LogSource};
use granary_core::id::{GrainName, RequestId};
use granary_core::message::{Request, Work};
use granary_core::reply_table::Outcome;
use granary_core::system::{Effects, Encoding, Frame, Publication, SOCKET_METHOD, SystemChange};
use granary_grain::deployed::Deployed;
use granary_grain::report::Report;
use granary_grain::turn::TurnEnd;

/// Lines that a history keeps.
const LINES: usize = 200;
/// Characters of arguments and results in a line.
const TEXT: usize = 60;

/// Something that has happened to a grain.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// A turn begins on this revision.
    Began(&'a Deployed, &'a Request),
    /// The turn has ended. A crash ends it without this.
    Ended(&'a TurnEnd),
    /// The guest has written a log record.
    Logged(RequestId, LogLevel, LogSource, &'a str),
    /// The turn has reported something.
    Reported(RequestId, Report<'a>),
    /// A commit with this change has left these effects.
    Committed(&'a SystemChange, Option<&'a Effects>),
    /// A turn's events have reached the grain's subscribers.
    Published(&'a Publication),
    /// The grain's host has crashed.
    Crashed,
    /// Its fail-over has moved the clock by so many milliseconds.
    Delayed(u64),
    /// The test or the seed has made something else go wrong.
    Fault(&'a str),
}

/// Is told of each event. It must not use the [`Local`](crate::Local) meanwhile.
pub trait Observer: Send + Sync {
    /// Takes one event.
    fn observe(&self, grain: &GrainName, event: Event<'_>);
}

/// The last events of a run.
#[derive(Debug, Default)]
pub(crate) struct History {
    lines: VecDeque<Line>,
    dropped: usize,
    /// The time that has passed since the last line.
    passed_ms: u64,
}

#[derive(Debug)]
struct Line {
    grain: GrainName,
    text: String,
    /// Whether this is the beginning of a turn, and nothing has followed yet.
    is_open: bool,
    /// The time that has passed before it.
    after_ms: u64,
}

impl History {
    pub(crate) fn note_time(&mut self, passed_ms: u64) {
        self.passed_ms = self.passed_ms.saturating_add(passed_ms);
    }

    pub(crate) fn note(&mut self, grain: &GrainName, event: Event<'_>) {
        let text = match event {
            Event::Began(_, request) => {
                let Work::Call { method, args, .. } = &request.work else {
                    return;
                };
                format!(
                    "{:1$}{grain} {method} {2}",
                    "",
                    2 * request.chain.len(),
                    arguments(method, args)
                )
            }
            Event::Ended(end) => match self.lines.back_mut().filter(|it| it.is_open && it.grain == *grain) {
                Some(line) => {
                    line.is_open = false;
                    return line.text.push_str(&format!(" -> {}", summary(end)));
                }
                None => format!("{grain} -> {}", summary(end)),
            },
            Event::Crashed => format!("! the host of {grain} crashes"),
            Event::Fault(what) => format!("! {grain}: {what}"),
            Event::Logged(..)
            | Event::Reported(..)
            | Event::Committed(..)
            | Event::Published(_)
            | Event::Delayed(_) => return,
        };
        if self.lines.len() == LINES {
            self.lines.pop_front();
            self.dropped += 1;
        }
        let (grain, is_open) = (grain.clone(), matches!(event, Event::Began(..)));
        let after_ms = std::mem::take(&mut self.passed_ms);
        self.lines.push_back(Line {
            grain,
            text,
            is_open,
            after_ms,
        });
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.dropped > 0 {
            writeln!(f, "  ({} earlier events)", self.dropped)?;
        }
        for line in &self.lines {
            if line.after_ms > 0 {
                writeln!(f, "  ({} ms later)", line.after_ms)?;
            }
            writeln!(f, "  {}{}", line.text, if line.is_open { " ..." } else { "" })?;
        }
        Ok(())
    }
}

fn arguments(method: &str, args: &[u8]) -> String {
    match (method == SOCKET_METHOD).then(|| Vec::<Frame>::from_bytes(args)) {
        Some(Ok(frames)) => {
            let events = Vec::from_iter(frames.iter().map(|frame| &frame.event));
            short(format!("{events:?}").as_bytes())
        }
        // Only a task's later steps have none.
        _ if args.is_empty() => "continues".to_owned(),
        _ => short(args),
    }
}

fn summary(end: &TurnEnd) -> String {
    match end {
        TurnEnd::Done(Outcome::Value(value)) => short(value),
        TurnEnd::Done(Outcome::GuestError { message, .. } | Outcome::Undone { message, .. }) => {
            format!("guest_error: {message}")
        }
        TurnEnd::Done(Outcome::PassedOn { code, message, .. }) => format!("{code}: {message}"),
        TurnEnd::Refused(failure) | TurnEnd::Undone(failure) | TurnEnd::Failed(failure) => format!("undone: {failure}"),
    }
}

fn short(json: &[u8]) -> String {
    let text = String::from_utf8_lossy(&json[..json.len().min(4 * TEXT + 1)]);
    let shown = text.chars().take(TEXT).map(|it| if it.is_control() { ' ' } else { it });
    shown.chain(text.chars().nth(TEXT).map(|_| '…')).collect()
}
