//! An update as a server-sent event, and as the fields of a WebSocket message. Each is made once for all receivers.

use bytes::Bytes;
use granary_core::id::RequestId;
use granary_services::streams::{Shared, Update};

use crate::error::HttpError;

/// The request id in the problem of an update, which belongs to no single client.
const SHARED: RequestId = RequestId([0; 16]);

/// A whole event, with `data` as its last field.
pub(super) fn event(shared: &Shared) -> &Bytes {
    shared.encoded[0].get_or_init(|| {
        let position = |name: &str, cursor, more: &str| {
            format!("event: {name}\nid: {cursor}\ndata: {{\"cursor\":\"{cursor}\"{more}}}\n\n")
        };
        Bytes::from(match &shared.update {
            Update::Ready(cursor) => position("ready", cursor, ""),
            Update::Event(Some(cursor), json) => format!("id: {cursor}\ndata: {json}\n\n"),
            Update::Event(None, json) | Update::Value(json) => format!("data: {json}\n\n"),
            Update::Gap(cursor, missed) => position("gap", cursor, &format!(",\"missed\":{missed}")),
            Update::Reset(cursor) => position("reset", cursor, ""),
            Update::Failed(failure) => error_event("failed", failure.clone().into(), SHARED),
            Update::Deployed | Update::Ended(_) => unreachable!("`Subscriptions` acts on these"),
        })
    })
}

pub(super) fn error_event(name: &str, error: HttpError, id: RequestId) -> String {
    // A guest's error value may have line breaks, which in JSON are whitespace.
    let problem = error.document(id).replace(['\n', '\r'], " ");
    format!("event: {name}\ndata: {problem}\n\n")
}

/// The fields of a message after its `id`.
pub(super) fn fields(shared: &Shared) -> &Bytes {
    shared.encoded[1].get_or_init(|| {
        Bytes::from(match &shared.update {
            Update::Ready(cursor) => format!(r#""op":"ready","cursor":"{cursor}""#),
            Update::Event(Some(cursor), json) => format!(r#""op":"event","cursor":"{cursor}","data":{json}"#),
            Update::Event(None, json) => format!(r#""op":"event","data":{json}"#),
            Update::Gap(cursor, missed) => format!(r#""op":"gap","cursor":"{cursor}","missed":{missed}"#),
            Update::Reset(cursor) => format!(r#""op":"reset","cursor":"{cursor}""#),
            Update::Value(json) => format!(r#""op":"value","value":{json}"#),
            Update::Failed(failure) => error_fields("failed", failure.clone().into(), SHARED),
            Update::Deployed | Update::Ended(_) => unreachable!("`Subscriptions` acts on these"),
        })
    })
}

pub(super) fn error_fields(op: &str, error: HttpError, id: RequestId) -> String {
    format!(r#""op":"{op}","error":{}"#, error.document(id))
}
