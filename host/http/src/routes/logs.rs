//! Guests' log records, of all hosts: the last ones, or each as it's written, as an event stream.
//!
//! A stream asks the hosts in rounds. The `id` of each round's last event says how far each host's records were read.
//! With this `id` a client goes on where it was, on any host: streams end after a while, as connections that rest do.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, RawQuery, State};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::stream::{Stream, unfold};
use granary_api::encode;
use granary_api::logs::{self as body, LostRecords, SilentHosts};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainType, HostId, RequestId};
use granary_runtime::activation::{LEVELS, LogFilter, LogRecord};
use granary_services::inspect::{LogCursor, LogPage};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::access::Act;
use crate::api::{Api, Caller, Shared};
use crate::arguments::options::{self, bad};
use crate::error::HttpError;
use crate::memory::{SMALL, Share};

/// Records in an answer unless the caller says otherwise.
const RECORDS_DEFAULT: usize = 100;
/// Records in an answer at most.
const RECORDS_LIMIT: usize = 1000;
/// The most pages that a search reads: more than the records that a host keeps, so it ends even if guests keep writing.
const SEARCH_PAGES: usize = 16;
/// The most clients that follow at a time: each has all hosts asked in each round.
const FOLLOWERS_LIMIT: usize = 32;
/// The pause from the end of a round to the next.
const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// The longest silence on a stream, for its client and for everything between.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// How long a stream goes on, at most.
const STREAM_TIME: Duration = Duration::from_secs(60);
/// The header with the `id` from which a client goes on.
const LAST_EVENT_ID: &str = "last-event-id";

/// Marks the response of a stream that ends with its client: a client that sends no more has left.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Endless;

/// Places for clients that follow log records.
pub(crate) fn followers() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(FOLLOWERS_LIMIT))
}

/// `GET /v1/logs`.
pub(crate) async fn read(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let options = Options::read(query.as_deref().unwrap_or_default())?;
    caller.may(options.filter.kind.as_ref().map_or(Act::Watch, Act::Read))?;
    if let Some(kind) = &options.filter.kind {
        api.services.deploy.find(kind).await?;
    }
    if !options.follow {
        return last(&api, &options).await;
    }
    let cursor = headers.get(LAST_EVENT_ID).map(cursor_of).transpose()?;
    let place = api.followers.clone().try_acquire_owned();
    let place = place.map_err(|_| {
        let detail = format!("this host's limit of {FOLLOWERS_LIMIT} log followers has been reached; retry later");
        HttpError::new(Code::Overloaded, detail)
    })?;
    let events = follow(api.clone(), options, cursor, place);
    let stream = Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE));
    let mut response = stream.into_response();
    // nginx buffers proxied responses unless told otherwise.
    let unbuffered = HeaderValue::from_static("no");
    response.headers_mut().insert("x-accel-buffering", unbuffered);
    response.extensions_mut().insert(Endless);
    Ok(response)
}

async fn last(api: &Api, options: &Options) -> Result<Response, HttpError> {
    let page = recent(api, options).await;
    let document = encode(&body::LogPage {
        records: page.records.iter().map(|(host, record)| shown(*host, record)).collect(),
        silent: silent(&page.silent),
    });
    let refusal = "the host has no memory available for the log records; retry later";
    let document = api.keep(document, refusal).await?;
    let json = HeaderValue::from_static("application/json");
    let fresh = HeaderValue::from_static("no-store");
    Ok(([(header::CONTENT_TYPE, json), (header::CACHE_CONTROL, fresh)], document).into_response())
}

/// The last records that pass the filter and the search.
async fn recent(api: &Api, options: &Options) -> LogPage {
    if options.search.is_empty() {
        return api.services.inspect.logs(&options.filter, None, options.limit).await;
    }
    let mut found = LogPage::default();
    for _ in 0..SEARCH_PAGES {
        let page = api
            .services
            .inspect
            .logs(&options.filter, Some(&found.next), RECORDS_LIMIT)
            .await;
        (found.next, found.silent) = (page.next, page.silent);
        if page.records.is_empty() {
            break;
        }
        let records = &mut found.records;
        records.extend(page.records.into_iter().filter(|(_, record)| options.finds(record)));
        records.sort_by_key(|(host, record)| (record.at_ms, *host, record.number));
        records.drain(..records.len().saturating_sub(options.limit));
        tokio::task::yield_now().await;
    }
    found
}

/// The records behind a cursor, or the last ones, and then those that follow.
fn follow(
    api: Arc<Api>,
    options: Options,
    cursor: Option<LogCursor>,
    place: OwnedSemaphorePermit,
) -> impl Stream<Item = Result<Event, Infallible>> {
    // A connection that rests too long is closed, and one whose reply isn't complete rests.
    let time = STREAM_TIME.min(api.config.idle_timeout * 3 / 4);
    let following = Following {
        until: Instant::now() + time,
        events: VecDeque::new(),
        room: api.body_memory.share(),
        silent: Vec::new(),
        has_begun: false,
        is_behind: false,
        api,
        options,
        cursor,
        _place: place,
    };
    unfold(following, |mut following| async move {
        let event = following.next().await?;
        Some((Ok(event), following))
    })
}

/// A stream of records.
struct Following {
    api: Arc<Api>,
    options: Options,
    /// How far the records were read; `None` before the first round and after the last.
    cursor: Option<LogCursor>,
    /// Events of the last round that the client hasn't taken yet.
    events: VecDeque<Event>,
    /// The share of memory for `events`.
    room: Share,
    /// Hosts that didn't answer in the last round.
    silent: Vec<HostId>,
    has_begun: bool,
    /// Whether the last round was full, so that the next one starts without a pause.
    is_behind: bool,
    until: Instant,
    _place: OwnedSemaphorePermit,
}

impl Following {
    async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Some(event);
            }
            self.room = self.api.body_memory.share();
            // A host that stops or restarts waits for its streams, so they end after one more round.
            let mut draining = self.api.draining.subscribe();
            let is_ending = self.has_begun && *draining.borrow();
            if is_ending || Instant::now() >= self.until {
                // Without records in the last rounds the client has no newer cursor yet.
                let cursor = self.cursor.take()?;
                return Some(Event::default().id(cursor.to_string()));
            }
            if std::mem::replace(&mut self.has_begun, true) && !self.is_behind {
                let _ = tokio::time::timeout(ROUND_PAUSE, draining.changed()).await;
            }
            // `limit` applies to past records only.
            let page = match &self.cursor {
                None => recent(&self.api, &self.options).await,
                Some(cursor) => {
                    let mut page = self
                        .api
                        .services
                        .inspect
                        .logs(&self.options.filter, Some(cursor), RECORDS_LIMIT)
                        .await;
                    self.is_behind = page.records.len() >= RECORDS_LIMIT;
                    page.records.retain(|(_, record)| self.options.finds(record));
                    tokio::task::yield_now().await;
                    page
                }
            };
            self.take(page).await?;
        }
    }

    /// Takes the events of a round. `None` when there is no memory for them: the client goes on later.
    async fn take(&mut self, mut page: LogPage) -> Option<()> {
        let mut told: Vec<(&str, String)> = Vec::new();
        if page.lost > 0 {
            told.push(("lost", encode(&LostRecords { records: page.lost })));
        }
        page.silent.sort_unstable();
        if page.silent != self.silent {
            let hosts = silent(&page.silent);
            told.push(("silent", encode(&SilentHosts { hosts })));
            self.silent = page.silent;
        }
        let records = page.records.iter();
        told.extend(records.map(|(host, record)| ("record", encode(&shown(*host, record)))));
        let bytes = told.iter().map(|(_, data)| data.len()).sum();
        if bytes > SMALL {
            self.room.grow(bytes).await.ok()?;
        }
        let last = told.len().saturating_sub(1);
        let events = told.into_iter().enumerate().map(|(index, (name, data))| {
            let event = Event::default().event(name).data(data);
            if index == last {
                event.id(page.next.to_string())
            } else {
                event
            }
        });
        self.events.extend(events);
        self.cursor = Some(page.next);
        Some(())
    }
}

fn shown(host: HostId, record: &LogRecord) -> body::LogRecord {
    let request = RequestId(record.request);
    body::LogRecord {
        at_ms: record.at_ms,
        host: host.to_string(),
        r#type: record.kind.clone(),
        key: record.key.clone(),
        level: record.level.to_string(),
        source: record.source.to_string(),
        request_id: (record.request != [0; 16]).then(|| request.to_string()),
        message: record.message.clone(),
    }
}

fn silent(hosts: &[HostId]) -> Vec<String> {
    hosts.iter().map(HostId::to_string).collect()
}

fn cursor_of(value: &HeaderValue) -> Result<LogCursor, CallFailure> {
    let text = value.to_str().map_err(|error| error.to_string());
    let cursor = text.and_then(str::parse);
    cursor.map_err(|why| bad(format!("`{LAST_EVENT_ID}`: {why}")))
}

#[derive(Debug, PartialEq, Eq)]
struct Options {
    filter: LogFilter,
    /// The text to search for, in lower case. Empty matches every record.
    search: String,
    limit: usize,
    follow: bool,
}

impl Options {
    fn read(query: &str) -> Result<Options, CallFailure> {
        let given = options::Options::read(query, &["type", "key", "level", "since", "search", "limit", "follow"])?;
        let since = given.parsed("since", granary_base::duration::parse)?;
        let filter = LogFilter {
            kind: given.parsed("type", GrainType::new)?,
            key: given.parsed("key", GrainKey::new)?,
            severity: given.text("level").map_or(Ok(0), severity_of)?,
            since_ms: since.map_or(0, LogFilter::time_of),
        };
        if filter.key.is_some() && filter.kind.is_none() {
            return Err(bad("`key` requires `type`"));
        }
        Ok(Options {
            filter,
            search: given.text("search").unwrap_or_default().to_lowercase(),
            limit: given.number_in("limit", 1..=RECORDS_LIMIT)?.unwrap_or(RECORDS_DEFAULT),
            follow: given.flag("follow")?,
        })
    }

    /// Whether the record's message, grain or request ID contains the search text.
    fn finds(&self, record: &LogRecord) -> bool {
        let contains = |text: &str| text.to_lowercase().contains(&self.search);
        self.search.is_empty()
            || contains(&record.message)
            || contains(&format!("{}/{}", record.kind, record.key))
            // A shorter text, such as `404`, would match IDs by chance.
            || (self.search.len() >= 8 && RequestId(record.request).to_string().starts_with(&self.search))
    }
}

fn severity_of(text: &str) -> Result<u8, CallFailure> {
    let severity = LEVELS.iter().position(|level| level.eq_ignore_ascii_case(text));
    let severity = severity.and_then(|severity| u8::try_from(severity).ok());
    severity.ok_or_else(|| bad(format!("`level` must be one of {}", LEVELS.join(", "))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_checked() {
        let kind = Some(GrainType::new("x").unwrap());
        let key = Some(GrainKey::new("a/b c").unwrap());
        let all = Options {
            filter: LogFilter::default(),
            search: String::new(),
            limit: 100,
            follow: false,
        };
        assert_eq!(Options::read(""), Ok(all));
        let one = Options {
            filter: LogFilter {
                kind,
                key,
                severity: 3,
                since_ms: 0,
            },
            search: "zürich".into(),
            limit: 7,
            follow: true,
        };
        assert_eq!(
            Options::read("key=a%2Fb+c&type=x&limit=7&follow=true&level=WARN&search=Z%C3%9Crich"),
            Ok(one)
        );
        for (wrong, says) in [
            ("key=a", "`type`"),
            ("type=X", "`type`"),
            ("level=loud", "trace, debug, info, warn, error"),
            ("since=yesterday", "`10m`"),
            ("since=5M", "`since`: `M` is ambiguous"),
            ("limit=0", "1 to 1000"),
            ("limit=1001", "1 to 1000"),
            ("follow=yes", "`true` or `false`"),
            ("folow=true", "unknown: `folow`"),
            ("type=x&type=x", "twice"),
        ] {
            let failure = Options::read(wrong).unwrap_err();
            assert_eq!(failure.code, Code::BadArguments);
            assert!(failure.detail.contains(says), "{wrong}: {}", failure.detail);
        }
    }
}
