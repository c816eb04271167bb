//! Decodes server-sent events, as the HTML standard specifies them. Reconnecting is left to the task.

use std::mem;

/// A server-sent event, as returned by [`ResponseStream::next_event`](super::ResponseStream::next_event).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerEvent {
    /// The event's type, if it has an `event` field.
    pub event: Option<String>,
    /// Its `data` fields, joined by line feeds.
    pub data: String,
    /// The latest `id` field of the stream, from which a server can resume with the header `Last-Event-ID`.
    pub id: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct EventDecoder {
    line: Vec<u8>,
    /// The fields so far. Each line of `data` still ends with a line feed.
    pending: ServerEvent,
    /// Whether the previous byte was a carriage return, which a line feed may follow in the next chunk.
    is_after_return: bool,
    /// Whether the first line has ended, which may start with a byte order mark.
    has_begun: bool,
}

impl EventDecoder {
    /// Takes the next byte of the body, and returns the event that it completes.
    pub(super) fn push(&mut self, byte: u8) -> Option<ServerEvent> {
        let is_after_return = mem::replace(&mut self.is_after_return, byte == b'\r');
        match byte {
            b'\n' if is_after_return => None,
            b'\n' | b'\r' => self.end_line(),
            _ => {
                self.line.push(byte);
                None
            }
        }
    }

    /// The bytes of the unfinished event.
    pub(super) fn len(&self) -> usize {
        self.line.len() + self.pending.data.len()
    }

    fn end_line(&mut self) -> Option<ServerEvent> {
        let bytes = mem::take(&mut self.line);
        let text = String::from_utf8_lossy(&bytes);
        let line = match mem::replace(&mut self.has_begun, true) {
            true => &text,
            false => text.strip_prefix('\u{feff}').unwrap_or(&text),
        };
        if line.is_empty() {
            let mut event = mem::take(&mut self.pending);
            self.pending.id.clone_from(&event.id);
            return event.data.pop().map(|_line_feed| event);
        }
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        let unless_empty = || (!value.is_empty()).then(|| value.to_owned());
        match field {
            "data" => self.pending.data.extend([value, "\n"]),
            "event" => self.pending.event = unless_empty(),
            "id" if !value.contains('\0') => self.pending.id = unless_empty(),
            _ => {}
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(body: &str) -> Vec<ServerEvent> {
        let mut decoder = EventDecoder::default();
        body.bytes().filter_map(|byte| decoder.push(byte)).collect()
    }

    #[test]
    fn data_is_read_as_in_a_browser() {
        for (body, expected) in [
            ("data: a\n\ndata:b\n\n", &["a", "b"][..]),
            ("data: a\r\ndata: b\r\n\r\ndata: c\r\r", &["a\nb", "c"]),
            ("\u{feff}data:  é: 1 \n\n\u{feff}data: b\n\n", &[" é: 1 "]),
            (": comment\n\nretry: 5\n\n\n", &[]),
            ("data\n\ndata\ndata\n\ndata: unfinished\n", &["", "\n"]),
        ] {
            let data = Vec::from_iter(decode(body).into_iter().map(|event| event.data));
            assert_eq!(data, expected, "{body:?}");
        }
    }

    #[test]
    fn a_type_belongs_to_one_event_and_an_id_stays_until_it_is_replaced() {
        let events = decode("event: add\nid: 1\ndata\n\nevent: lost\n\nid: \0\ndata\n\nid\ndata\n\n");
        let fields = Vec::from_iter(events.iter().map(|it| (it.event.as_deref(), it.id.as_deref())));
        assert_eq!(fields, [(Some("add"), Some("1")), (None, Some("1")), (None, None)]);
    }
}
