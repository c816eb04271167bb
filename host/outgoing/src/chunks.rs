//! Splits a response's body into chunks for subscribers while it arrives.
//!
//! A chunk never ends inside a character, a server-sent event or a secret, whatever the network's frames do.

/// The longest text chunk, so that a large frame does not become one large event.
const CHUNK_LIMIT: usize = 32 << 10;

/// A part of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Chunk {
    /// The next text. Bytes that are not UTF-8 appear as U+FFFD.
    Text(String),
    /// One event of a `text/event-stream`.
    Event {
        /// Its `event` field.
        name: Option<String>,
        /// Its `data` lines, joined by line feeds.
        data: String,
    },
}

/// The state of splitting one body.
#[derive(Debug, Default)]
pub(crate) struct Splitter {
    secrets: Vec<String>,
    /// What has arrived and has not been passed on.
    pending: Vec<u8>,
    /// `Some` for a `text/event-stream`.
    events: Option<EventParser>,
}

#[derive(Debug, Default)]
struct EventParser {
    line: String,
    follows_cr: bool,
    has_begun: bool,
    name: Option<String>,
    data: String,
}

impl Splitter {
    pub(crate) fn new(is_event_stream: bool, secrets: Vec<String>) -> Splitter {
        Splitter {
            secrets,
            pending: Vec::new(),
            events: is_event_stream.then(EventParser::default),
        }
    }

    /// Takes the next bytes, of which there are none at the end, and emits the chunks that are complete.
    pub(crate) fn push(&mut self, bytes: Option<&[u8]>, emit: &mut impl FnMut(Chunk)) {
        self.pending.extend_from_slice(bytes.unwrap_or_default());
        self.secrets.iter().for_each(|secret| mask(&mut self.pending, secret));
        let mut end = self.pending.len();
        if bytes.is_some() {
            end -= incomplete_secret(&self.pending, self.secrets.iter());
            end -= incomplete_char(&self.pending[..end]);
        }
        let text = String::from_utf8_lossy(&self.pending[..end]);
        let mut rest = &*text;
        match &mut self.events {
            Some(parser) => rest.chars().for_each(|char| parser.push(char, emit)),
            None => {
                while !rest.is_empty() {
                    let (chunk, after) = rest.split_at(rest.floor_char_boundary(CHUNK_LIMIT));
                    emit(Chunk::Text(chunk.to_owned()));
                    rest = after;
                }
            }
        }
        self.pending.drain(..end);
    }
}

impl EventParser {
    fn push(&mut self, char: char, emit: &mut impl FnMut(Chunk)) {
        let is_first = !std::mem::replace(&mut self.has_begun, true);
        let follows_cr = std::mem::replace(&mut self.follows_cr, char == '\r');
        match char {
            '\u{feff}' if is_first => {}
            '\n' if follows_cr => {}
            '\n' | '\r' => self.end_line(emit),
            char => self.line.push(char),
        }
    }

    fn end_line(&mut self, emit: &mut impl FnMut(Chunk)) {
        let line = std::mem::take(&mut self.line);
        let (field, value) = line.split_once(':').unwrap_or((&line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "event" => self.name = Some(value.to_owned()),
            "data" => self.data.extend([value, "\n"]),
            _ if line.is_empty() => {
                let (name, mut data) = (self.name.take(), std::mem::take(&mut self.data));
                if data.pop().is_some() {
                    emit(Chunk::Event { name, data });
                }
            }
            _ => {}
        }
    }
}

/// Overwrites every occurrence of a secret.
pub(crate) fn mask(bytes: &mut [u8], secret: &str) {
    let found: Vec<usize> = memchr::memmem::find_iter(bytes, secret).collect();
    for at in found {
        bytes[at..at + secret.len()].fill(b'*');
    }
}

/// How many bytes at the end may be the beginning of a secret.
pub(crate) fn incomplete_secret<'a>(bytes: &[u8], secrets: impl Iterator<Item = &'a String>) -> usize {
    let begun = |secret: &String| {
        let mut prefixes = (1..secret.len()).rev();
        prefixes.find(|len| bytes.ends_with(&secret.as_bytes()[..*len]))
    };
    secrets.filter_map(begun).max().unwrap_or(0)
}

/// How many bytes at the end may be the beginning of a character.
fn incomplete_char(bytes: &[u8]) -> usize {
    let tail = bytes.utf8_chunks().last().map_or(&[][..], |chunk| chunk.invalid());
    let is_incomplete = str::from_utf8(tail).is_err_and(|error| error.error_len().is_none());
    if is_incomplete { tail.len() } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(is_event_stream: bool, body: &[u8], frame: usize) -> Vec<Chunk> {
        let (mut splitter, mut chunks) = (Splitter::new(is_event_stream, vec!["sk-secret".into()]), Vec::new());
        for bytes in body.chunks(frame).map(Some).chain([None]) {
            splitter.push(bytes, &mut |chunk| chunks.push(chunk));
        }
        chunks
    }

    #[test]
    fn text_is_whole_and_masked_wherever_frames_end() {
        let body = ["Grüße 🌾 sk-sk-secret ".as_bytes(), b"\xff sk-"].concat();
        for frame in 1..=body.len() {
            let text = split(false, &body, frame).into_iter().map(|chunk| match chunk {
                Chunk::Text(text) => text,
                other => panic!("{other:?}"),
            });
            assert_eq!(
                text.collect::<String>(),
                "Grüße 🌾 sk-********* \u{fffd} sk-",
                "{frame}"
            );
        }
        assert_eq!(
            split(false, "€".repeat(CHUNK_LIMIT / 2).as_bytes(), usize::MAX).len(),
            2
        );
    }

    #[test]
    fn server_sent_events_are_whole_wherever_frames_end() {
        let body =
            "\u{feff}data: ü\r\ndata:2\r\n\r\n: comment\n\nevent: x\rid: 1\rdata: sk-secret\r\rdata\n\ndata: cut";
        let event = |name: Option<&str>, data: &str| Chunk::Event {
            name: name.map(str::to_owned),
            data: data.to_owned(),
        };
        let expected = [event(None, "ü\n2"), event(Some("x"), "*********"), event(None, "")];
        for frame in 1..=body.len() {
            assert_eq!(split(true, body.as_bytes(), frame), expected, "{frame}");
        }
    }
}
