//! The form for somebody who writes a guest and watches it: calls as they come, what grains say, and what goes wrong.
//!
//! ```text
//! 12:00:00.007 counter/alice/add 200, 310 us
//! 12:00:00.007 invoice/7/pay by a message: undone: trap: not ready
//! 12:00:00.007 counter/alice warn: "too much"
//! 12:00:00.007 ERROR the disk is full free=0
//! ```

use time::UtcDateTime;

use super::form::{OF_GUESTS, fields};
use super::record::{Record, Value};
use crate::escape::{plain, quoted};

/// The target of the host's record of each request.
const OF_REQUESTS: &str = "granary_http::exchange";
/// The target of its records of deliveries, of errors that undo calls or effects, and of calls on WebSockets.
const OF_TURNS: &str = "granary::turn";

/// Levels that show calls and guests' words, and of the host only what goes wrong.
pub(super) const LEVELS: &str = "warn,granary::guest=trace,granary::turn=debug,granary_http::exchange=debug";

/// A record's line. `None` for requests that go to no grain: deploys and questions of the command line.
pub(super) fn line(record: &Record<'_>) -> Option<String> {
    let time = UtcDateTime::from(record.at).time();
    let (hour, minute, second, milli) = time.as_hms_milli();
    let mut line = format!("{hour:02}:{minute:02}:{second:02}.{milli:03} ");
    let word = |name: &str| {
        let found = record.fields.iter().find(|(field, _)| *field == name);
        found.map(|(_, Value::Text(text) | Value::Bare(text))| text.as_str())
    };
    match record.target {
        OF_REQUESTS => {
            let path: Vec<&str> = ["type", "key", "method"].into_iter().map_while(word).collect();
            plain(&path.join("/"), &mut line);
            word("key")?;
            let outcome = [word("status"), word("code")].into_iter().flatten();
            let outcome: Vec<&str> = outcome.collect();
            line += &format!(" {}, {} us", outcome.join(" "), word("micros").unwrap_or("?"));
        }
        OF_TURNS => {
            let path: Vec<&str> = ["kind", "key", "method"].into_iter().map_while(word).collect();
            let by = word("by").map(|by| format!(" by {by}")).unwrap_or_default();
            plain(&format!("{}{by}: {}", path.join("/"), record.message), &mut line);
        }
        OF_GUESTS => {
            let grain = format!(
                "{}/{}",
                word("kind").unwrap_or_default(),
                word("key").unwrap_or_default()
            );
            plain(&grain, &mut line);
            line += &format!(" {}: ", record.level.as_str().to_ascii_lowercase());
            quoted(&record.message, &mut line);
        }
        _ => {
            line += &format!("{} ", record.level);
            plain(&record.message, &mut line);
            fields(record, &mut line);
        }
    }
    Some(line)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use tracing::Level;

    use super::*;

    fn shown(target: &str, level: Level, message: &str, fields: &[(&'static str, &str)]) -> Option<String> {
        let mut record = Record::new(
            SystemTime::UNIX_EPOCH + Duration::from_millis(43_200_007),
            level,
            target,
        );
        record.message = message.to_owned();
        let fields = fields
            .iter()
            .map(|(name, value)| (*name, Value::Text((*value).to_owned())));
        record.fields = fields.collect();
        line(&record)
    }

    #[test]
    fn an_error_that_undoes_calls_has_a_line() {
        let fields = [("kind", "login"), ("key", "ann"), ("method", "check")];
        let line = shown(OF_TURNS, Level::DEBUG, "failed", &fields);
        assert_eq!(line.as_deref(), Some("12:00:00.007 login/ann/check: failed"));
    }

    #[test]
    fn a_call_a_grain_s_word_and_a_fault_are_told_apart() {
        let call = [
            ("type", "counter"),
            ("key", "a\nb"),
            ("method", "add"),
            ("status", "500"),
            ("code", "trap"),
            ("micros", "31"),
        ];
        assert_eq!(
            shown(OF_REQUESTS, Level::DEBUG, "request", &call).unwrap(),
            r"12:00:00.007 counter/a\nb/add 500 trap, 31 us"
        );
        let deploy = [("path", "/v1/modules/counter"), ("status", "201"), ("micros", "31")];
        assert_eq!(shown(OF_REQUESTS, Level::DEBUG, "request", &deploy), None);
        let turn = [
            ("kind", "counter"),
            ("key", "a"),
            ("method", "add"),
            ("by", "a schedule"),
        ];
        assert_eq!(
            shown(OF_TURNS, Level::DEBUG, "undone:\nno", &turn).unwrap(),
            r"12:00:00.007 counter/a/add by a schedule: undone:\nno"
        );
        let grain = [("kind", "counter"), ("key", "a")];
        assert_eq!(
            shown(OF_GUESTS, Level::WARN, "too\nmuch", &grain).unwrap(),
            r#"12:00:00.007 counter/a warn: "too\nmuch""#
        );
        assert_eq!(
            shown("granary_storage", Level::ERROR, "the disk is full", &[("free", "0")]).unwrap(),
            "12:00:00.007 ERROR the disk is full free=0"
        );
    }
}
