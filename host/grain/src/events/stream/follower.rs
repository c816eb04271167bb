//! One position in one topic, and the rules for advancing it.

use std::sync::Arc;

use granary_core::system::{Cursor, Run};

use crate::rules::Rule;

/// Bytes of pushed events that may wait for a read. Further ones are read from the history afterwards.
const HELD_LIMIT: usize = 4 << 20;

/// Follows a topic for all subscribers that are at the same position.
#[derive(Debug)]
pub struct Follower {
    /// `None` until the first read, for subscribers that start at the topic's head.
    cursor: Option<Cursor>,
    reading: Option<Reading>,
    /// Where the last reset has left a history, whose late events must not be taken for a new beginning.
    ended: Cursor,
    /// The grain's state was replaced while the position was the start, which no read can show.
    owes_reset: bool,
}

#[derive(Debug, Default)]
struct Reading {
    /// Pushed meanwhile. Delivering them now would make the read's result look like a step back.
    held: Vec<Arc<Run>>,
    bytes: usize,
    /// The read may predate something that was missed.
    is_outdated: bool,
}

/// An event for a [`Follower`].
#[derive(Debug)]
pub enum Input {
    /// Durable events, which may be late, repeated or out of order.
    Pushed(Arc<Run>),
    /// The result of [`Output::Read`].
    Read(Run),
    /// Something may have been missed.
    Doubt,
    /// The grain's state has been replaced, as by a restore.
    Replaced,
}

/// What a [`Follower`] asks for. All but `Read` go to its subscribers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Read the history after this cursor, retrying until that succeeds; answer with [`Input::Read`].
    Read(Option<Cursor>),
    /// Subscribers that are new start here.
    Ready(Cursor),
    /// The next event.
    Event(Cursor, Arc<str>),
    /// This many events, up to the cursor, are no longer kept.
    Gap(Cursor, u64),
    /// The last cursor is not in the topic's history, and events continue after this one.
    Reset(Cursor),
}

impl Follower {
    /// Starts after `cursor`, or at the topic's head.
    pub fn new(cursor: Option<Cursor>, out: &mut Vec<Output>) -> Follower {
        let mut follower = Follower {
            cursor,
            reading: None,
            ended: Cursor::START,
            owes_reset: false,
        };
        follower.doubt(out);
        follower
    }

    /// The position up to which everything has been delivered.
    pub fn cursor(&self) -> Option<Cursor> {
        self.cursor
    }

    /// The position, unless a read is checking it.
    pub fn settled(&self) -> Option<Cursor> {
        self.cursor.filter(|_| self.reading.is_none())
    }

    /// Takes one input and appends the resulting outputs to `out`, in order.
    pub fn handle(&mut self, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Pushed(run) => self.pushed(run, out),
            Input::Read(run) => self.read(run, out),
            Input::Doubt => self.doubt(out),
            Input::Replaced => {
                self.owes_reset = self.cursor == Some(Cursor::START);
                self.doubt(out);
            }
        }
    }

    fn doubt(&mut self, out: &mut Vec<Output>) {
        match &mut self.reading {
            Some(reading) => reading.is_outdated |= Rule::ReadAgain.holds(),
            None => {
                self.reading = Some(Reading::default());
                out.push(Output::Read(self.cursor));
            }
        }
    }

    fn pushed(&mut self, run: Arc<Run>, out: &mut Vec<Output>) {
        if self.settled() == Some(Cursor::START) && run.after.offset == 0 && !self.has_left(run.after) {
            // These may be late events of a grain that has been deleted since, which the read then shows.
            self.cursor = Some(run.after);
            self.advance(&run, out);
            return self.doubt(out);
        }
        if self.reading.is_none() {
            if self.advance(&run, out) {
                return;
            }
            self.doubt(out);
        }
        let reading = self.reading.get_or_insert_default();
        reading.bytes += run.cost();
        match reading.bytes <= HELD_LIMIT {
            true => reading.held.push(run),
            false => reading.is_outdated = true,
        }
    }

    fn read(&mut self, history: Run, out: &mut Vec<Output>) {
        let Some(mut reading) = self.reading.take() else { return };
        let (first, cursor) = (history.after, *self.cursor.get_or_insert(history.after));
        out.push(Output::Ready(cursor));
        if std::mem::take(&mut self.owes_reset) {
            self.cursor = Some(first);
            out.push(Output::Reset(first));
        } else if cursor == Cursor::START {
            self.cursor = Some(Cursor { offset: 0, ..first });
        } else if !cursor.has_history_of(first) || cursor.offset >= first.offset && cursor != first {
            (self.cursor, self.ended) = (Some(first), cursor);
            out.push(Output::Reset(first));
        }
        // Pushed events may reach further back than the history does.
        reading.held.sort_by_key(|run| run.after.offset);
        reading.held.retain(|run| !self.advance(run, out));
        let reached = self.cursor.unwrap_or(first).offset;
        if reached < first.offset {
            self.cursor = Some(first);
            if Rule::AnnounceGaps.holds() {
                out.push(Output::Gap(first, first.offset - reached));
            }
        }
        self.advance(&history, out);
        reading.held.retain(|run| !self.advance(run, out));
        if reading.is_outdated || !reading.held.is_empty() {
            self.doubt(out);
        }
    }

    fn has_left(&self, history: Cursor) -> bool {
        self.ended != Cursor::START && self.ended.has_history_of(history)
    }

    /// Delivers what is new in `run`. Returns `false` if it does not continue at the cursor.
    fn advance(&mut self, run: &Run, out: &mut Vec<Output>) -> bool {
        let reaches = |cursor: &&mut Cursor| cursor.has_history_of(run.after) && cursor.offset >= run.after.offset;
        let Some(cursor) = self.cursor.as_mut().filter(reaches) else {
            return false;
        };
        let known = usize::try_from(cursor.offset - run.after.offset).unwrap_or(usize::MAX);
        // Another activation's events may be late, or may replace lost ones. Only a read can tell.
        if run.cursor(known.min(run.events.len())).epoch != cursor.epoch {
            return false;
        }
        for (at, event) in run.events.iter().enumerate().skip(known) {
            *cursor = run.cursor(at + 1);
            out.push(Output::Event(*cursor, event.clone()));
        }
        true
    }
}
