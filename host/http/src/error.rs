//! Problem documents (RFC 9457), and the one place that picks a status.

mod page;
mod users;

use std::time::Duration;

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use granary_api::problem::Problem;
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::RequestId;
use granary_core::message::Reply;
use granary_core::system::TaskId;

pub(crate) use self::users::is_withheld;
use super::ReplyBody;
use super::arguments::path;
use super::config::HttpConfig;
use super::headers;

/// A request that gets a problem document.
#[derive(Debug)]
pub(super) struct HttpError {
    failure: Box<CallFailure>,
    allow: Option<&'static str>,
    /// Another status than the code's, where HTTP has a word of its own.
    status: Option<StatusCode>,
    reply: Option<Box<Reply>>,
    /// Whether the failure already accounts for earlier attempts of the call.
    is_outcome: bool,
    /// How many bytes of the detail an end user may see, if that is known. The rest is advice for the operator.
    public: Option<usize>,
    /// The task whose result this is.
    pub(super) task: Option<TaskId>,
    /// How long the request has waited because its caller asked for that.
    pub(super) waited: Duration,
}

impl HttpError {
    /// The refusal of a request that changed nothing.
    pub(super) fn new(code: Code, detail: impl Into<String>) -> HttpError {
        CallFailure::before(code, detail).into()
    }

    /// The refusal of a verb that the path doesn't have; `allow` lists the path's verbs.
    pub(super) fn verb(allow: &'static str, detail: impl Into<String>) -> HttpError {
        HttpError {
            allow: Some(allow),
            ..HttpError::new(Code::ReadOnlyVerb, detail)
        }
    }

    /// The refusal of bytes that can't be read as HTTP, by the status that HTTP has for them.
    pub(super) fn unreadable(status: u16, config: &HttpConfig) -> HttpError {
        let limit = config.header_limit;
        let (code, detail) = match status {
            431 => (
                Code::TooLarge,
                format!(
                    "the request line and headers are longer than {limit} bytes, or there are more than 100 headers"
                ),
            ),
            414 => (Code::TooLarge, format!("the request line is longer than {limit} bytes")),
            505 => (Code::BadArguments, "HTTP/2 needs TLS: use HTTP/1.1 here".to_owned()),
            _ => (
                Code::BadArguments,
                "malformed HTTP/1.1 request: invalid request line, header or content length".to_owned(),
            ),
        };
        HttpError {
            status: StatusCode::from_u16(status).ok(),
            ..HttpError::new(code, detail)
        }
    }

    /// The failure that a grain answered, with its reply.
    pub(super) fn of_reply(failure: CallFailure, reply: Reply) -> HttpError {
        HttpError {
            reply: (reply.revision.0 > 0).then(|| Box::new(reply)),
            is_outcome: true,
            ..failure.into()
        }
    }

    /// Accounts for earlier attempts if this is the refusal of a keyed write that was never passed to its grain.
    pub(super) fn for_request(self, request: &Parts) -> HttpError {
        self.if_unsent_repeat(request, CallFailure::of_a_repeat)
    }

    /// Like [`for_request`](Self::for_request), for an invalid request that another revision may have accepted.
    pub(super) fn for_request_after_deploy(self, request: &Parts) -> HttpError {
        self.if_unsent_repeat(request, CallFailure::in_doubt)
    }

    fn if_unsent_repeat(mut self, request: &Parts, adapt: fn(CallFailure) -> CallFailure) -> HttpError {
        let may_write = matches!(request.method, Method::POST | Method::DELETE);
        let is_keyed = request.headers.contains_key(headers::IDEMPOTENCY_KEY);
        if !self.is_outcome && may_write && is_keyed && request.uri.path().starts_with(path::PREFIX) {
            self.failure = Box::new(adapt(*self.failure));
        }
        self
    }

    /// The error of a call that has started this task, whatever has happened since.
    pub(super) fn after_start(mut self, task: TaskId) -> HttpError {
        (self.failure.committed, self.is_outcome, self.task) = (Committed::Yes, true, Some(task));
        self
    }

    /// The failure's code.
    pub(super) fn code(&self) -> Code {
        self.failure.code
    }

    /// Whether the same request may succeed later.
    pub(super) fn is_retryable(&self) -> bool {
        is_retryable(&self.failure)
    }

    /// The reply for the caller.
    pub(super) fn into_response(self, id: RequestId) -> Response<ReplyBody> {
        let status = self.status();
        let mut response = Response::new(super::full(document(&self.failure, status, id)));
        *response.status_mut() = status;
        self.fill(response.headers_mut());
        response
    }

    /// The problem document alone.
    pub(super) fn document(&self, id: RequestId) -> String {
        String::from_utf8(document(&self.failure, self.status(), id)).expect("JSON is UTF-8")
    }

    /// The reply as it goes over a connection that is about to close.
    pub(super) fn into_bytes(self, id: RequestId, host: &HeaderValue) -> Vec<u8> {
        let status = self.status();
        let document = document(&self.failure, status, id);
        let mut headers = HeaderMap::new();
        self.fill(&mut headers);
        headers.insert(headers::REQUEST_ID, headers::request_id(id));
        headers.insert(headers::HOST, host.clone());
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        headers.insert(header::CONTENT_LENGTH, document.len().into());
        let mut bytes = format!("HTTP/1.1 {status}\r\n").into_bytes();
        for (name, value) in &headers {
            for part in [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"] {
                bytes.extend_from_slice(part);
            }
        }
        bytes.extend_from_slice(b"\r\n");
        bytes.extend_from_slice(&document);
        bytes
    }

    fn status(&self) -> StatusCode {
        self.status.unwrap_or_else(|| status(&self.failure))
    }

    fn fill(&self, headers: &mut HeaderMap) {
        let code = self.failure.code;
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/problem+json"),
        );
        if let Some(reply) = &self.reply {
            headers::stamp(headers, reply);
        }
        headers.extend(self.task.map(|task| (headers::TASK, headers::task(task))));
        if let Some(allow) = self.allow {
            headers.insert(header::ALLOW, HeaderValue::from_static(allow));
        }
        if let Some(seconds) = retry_after_seconds(code).filter(|_| is_retryable(&self.failure)) {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static(seconds));
        }
        match code {
            Code::Unauthenticated => {
                let challenge = HeaderValue::from_static("Bearer realm=\"granary\"");
                headers.insert(header::WWW_AUTHENTICATE, challenge);
            }
            // The rest of the body would be read as the next request.
            Code::SlowClient => {
                headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            _ => {}
        }
    }
}

impl From<CallFailure> for HttpError {
    fn from(failure: CallFailure) -> HttpError {
        HttpError {
            failure: Box::new(failure),
            allow: None,
            status: None,
            reply: None,
            is_outcome: false,
            public: None,
            task: None,
            waited: Duration::ZERO,
        }
    }
}

/// The guest may choose the status of its own errors, within those that are errors.
fn status(failure: &CallFailure) -> StatusCode {
    let chosen = failure
        .status
        .filter(|status| failure.code == Code::GuestError && (400..600).contains(status));
    let status = chosen.unwrap_or_else(|| failure.code.status());
    StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// Whether the same request may succeed later. A request that took effect would do so twice or, under its key, fail
/// again.
fn is_retryable(failure: &CallFailure) -> bool {
    failure.code.is_retryable() && failure.committed != Committed::Yes
}

/// The seconds after which a new try may help, for codes where waiting helps.
fn retry_after_seconds(code: Code) -> Option<&'static str> {
    match code {
        Code::MailboxFull | Code::Quota | Code::Overloaded => Some("1"),
        Code::NoQuorum | Code::Moved | Code::InProgress | Code::Incomplete => Some("1"),
        Code::IdempotencyFull | Code::OutboxFull | Code::TooManyTasks => Some("10"),
        Code::DiskReserve => Some("30"),
        _ => None,
    }
}

/// The document's text.
fn document(failure: &CallFailure, status: StatusCode, id: RequestId) -> Vec<u8> {
    let code = failure.code;
    let error = failure
        .error
        .as_deref()
        .and_then(|error| serde_json::from_slice(error).ok());
    let problem = Problem {
        r#type: format!("urn:granary:problem:{code}").into(),
        title: title(code).into(),
        status: status.as_u16(),
        code: code.as_str().into(),
        detail: failure.detail.as_str().into(),
        request_id: id.to_string(),
        committed: failure.committed.as_str().into(),
        retryable: is_retryable(failure),
        error,
    };
    // Room for a usual document at once: an overloaded host writes little else.
    let mut text = Vec::with_capacity(512);
    serde_json::to_writer(&mut text, &problem).expect("texts, numbers and checked JSON have a JSON form");
    text
}

fn title(code: Code) -> &'static str {
    match code {
        Code::BadArguments => "Invalid request",
        Code::BlobQuota => "Blob quota exceeded",
        Code::BadKey => "Invalid key",
        Code::BadSchedule => "Invalid schedule",
        Code::BadTopic => "Invalid topic",
        Code::BadCursor => "Invalid cursor",
        Code::BadRequest => "Invalid outgoing request",
        Code::OriginNotAllowed => "Origin not allowed",
        Code::UnknownSecret => "Unknown secret",
        Code::Unauthenticated => "Authentication required",
        Code::Forbidden => "Forbidden",
        Code::InternalMethod => "Method is internal",
        Code::UnknownType => "Unknown grain type",
        Code::UnknownMethod => "Unknown method",
        Code::UnknownTask => "Unknown task",
        Code::TaskExists => "Workflow already started",
        Code::Cancelled => "Task was cancelled",
        Code::Killed => "Task was killed",
        Code::TaskEnded => "Workflow has ended",
        Code::HeldBack => "Upgrade is held back",
        Code::TooManyTasks => "Too many tasks",
        Code::NotFound => "Not found",
        Code::ReadOnlyVerb => "HTTP method not allowed",
        Code::SlowClient => "Request timed out",
        Code::InProgress => "Request is already in progress",
        Code::BreakingChange => "Module has breaking changes",
        Code::EffectNotAllowed => "Effect is not allowed",
        Code::TooManySchedules => "Too many schedules",
        Code::PartlyApplied => "Partly applied",
        Code::NoRevision => "No earlier revision",
        Code::UnknownIndex => "Unknown index",
        Code::Duplicate => "Another grain has this value",
        Code::BadRow => "Invalid row",
        Code::Incomplete => "Rows may be missing",
        Code::NoArchive => "No archive",
        Code::PreconditionFailed => "Precondition failed",
        Code::WrongHost => "Wrong host",
        Code::ReplyNotKept => "Reply was not stored",
        Code::TooLarge => "Size limit exceeded",
        Code::BadModule => "Invalid module",
        Code::UpgradeFailed => "Grain upgrade failed",
        Code::GuestError => "Grain returned an error",
        Code::IdempotencyMismatch => "Idempotency key was used for a different request",
        Code::MailboxFull => "Grain mailbox is full",
        Code::IdempotencyFull => "Idempotency table is full",
        Code::OutboxFull => "Grain outbox is full",
        Code::Quota => "Quota exceeded",
        Code::Trap => "Grain code trapped",
        Code::TurnTimeout => "Turn exceeded its CPU time limit",
        Code::MemoryLimit => "Grain exceeded its memory limit",
        Code::Internal => "Internal host error",
        Code::NotImplemented => "Not implemented",
        Code::BadReply => "Invalid reply from a called grain",
        Code::RequestFailed => "Outgoing request failed",
        Code::Overloaded => "Host is overloaded",
        Code::NoQuorum => "No quorum of replicas",
        Code::Moved => "Grain moved to another host",
        Code::Deadline => "Deadline exceeded",
        Code::DiskReserve => "Free disk space is below the reserve",
        Code::Deadlock => "Deadlock between calls",
        Code::ChainTooDeep => "Call chain is too deep",
    }
}

#[cfg(test)]
mod tests {
    use granary_core::api::{Committed, Durability};
    use granary_core::id::{Revision, Seq};

    use super::*;

    const ID: RequestId = RequestId([0xab; 16]);

    #[test]
    fn a_problem_document_reads_like_this() {
        let failure = CallFailure::before(Code::BadArguments, "missing: `n`. `add` takes `n`");
        let expect = r#"{"type":"urn:granary:problem:bad_arguments","title":"Invalid request","status":400,"code":"bad_arguments","detail":"missing: `n`. `add` takes `n`","request_id":"abababababababababababababababab","committed":"no","retryable":false}"#;
        assert_eq!(
            String::from_utf8(document(&failure, status(&failure), ID)).unwrap(),
            expect
        );
    }

    fn guest(error: &[u8], status: Option<u16>) -> CallFailure {
        CallFailure {
            code: Code::GuestError,
            detail: "12 more are needed".into(),
            committed: Committed::Yes,
            error: Some(error.to_vec()),
            status,
            aftermath: None,
        }
    }

    #[test]
    fn a_guests_error_is_in_the_document_as_the_guest_wrote_it() {
        let expect = r#"{"type":"urn:granary:problem:guest_error","title":"Grain returned an error","status":409,"code":"guest_error","detail":"12 more are needed","request_id":"abababababababababababababababab","committed":"yes","retryable":false,"error":{"Missing": 12.0}}"#;
        let failure = guest(br#"{"Missing": 12.0}"#, Some(409));
        assert_eq!(
            String::from_utf8(document(&failure, status(&failure), ID)).unwrap(),
            expect
        );
        assert!(
            !String::from_utf8(document(&guest(b"{", None), StatusCode::OK, ID))
                .unwrap()
                .contains("error\":{")
        );
    }

    #[test]
    fn a_guest_chooses_the_status_of_its_own_errors_only() {
        assert_eq!(status(&guest(b"1", None)).as_u16(), 422);
        assert_eq!(status(&guest(b"1", Some(409))).as_u16(), 409);
        assert_eq!(status(&guest(b"1", Some(200))).as_u16(), 422);
        assert_eq!(status(&guest(b"1", Some(999))).as_u16(), 422);
        let trap = CallFailure {
            status: Some(400),
            ..CallFailure::before(Code::Trap, "")
        };
        assert_eq!(status(&trap).as_u16(), 500);
    }

    #[test]
    fn every_code_has_its_status_and_says_when_to_come_again() {
        for &code in Code::ALL {
            let response = HttpError::new(code, "x").into_response(ID);
            assert_eq!(response.status().as_u16(), code.status());
            assert_eq!(response.headers()[header::CONTENT_TYPE], "application/problem+json");
            let waiting = response.headers().contains_key(header::RETRY_AFTER);
            assert!(!waiting || code.is_retryable(), "{code}");
            assert!(waiting || !matches!(code.status(), 429 | 503 | 507), "{code}");
            assert_eq!(
                code == Code::Unauthenticated,
                response.headers().contains_key(header::WWW_AUTHENTICATE)
            );
        }
    }

    #[test]
    fn golden_the_document_for_callers_lists_every_code_as_it_is() {
        let rows = include_str!("../../../docs/reference/http.md")
            .lines()
            .filter(|line| line.starts_with("| `"));
        let listed: Vec<String> = rows
            .filter(|row| row.matches('|').count() == 5)
            .map(str::to_owned)
            .collect();
        assert_eq!(listed.len(), Code::ALL.len());
        for code in Code::ALL {
            let retryable = if code.is_retryable() { "yes" } else { "no" };
            let row = format!("| `{code}` | {} | {retryable} | ", code.status());
            assert!(listed.iter().any(|listed| listed.starts_with(&row)), "{row}");
        }
    }

    #[test]
    fn a_grains_failure_still_says_what_answered() {
        let failure = guest(b"null", None);
        let reply = Reply {
            result: Ok(Vec::new()),
            seq: Seq(7),
            revision: Revision(2),
            durability: Durability::Relaxed,
            rests_on: Default::default(),
            by: None,
        };
        let response = HttpError::of_reply(failure, reply).into_response(ID);
        assert_eq!(response.headers()[headers::SEQ], "7");
        assert_eq!(response.headers()[headers::REVISION], "2");
        assert_eq!(response.headers()[headers::DURABILITY], "relaxed");
        assert_eq!(
            HttpError::verb("POST", "x").into_response(ID).headers()[header::ALLOW],
            "POST"
        );
    }
}
