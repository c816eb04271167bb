//! The paths of live reads and topics, which respond with server-sent events.
//!
//! OpenAPI 3.1 cannot describe the items of a stream, so the schema of an event's data is in an extension.

use granary_schema::description::{Method, Topic, UserRule};
use serde_json::{Value, json};

use super::components;

/// The path of a live read. `parameters` are its arguments, and `result` the schema of its values.
pub(super) fn watch(kind: &str, method: &Method, parameters: Vec<Value>, result: &Value) -> Value {
    let operation = json!({
        "operationId": format!("watch_{kind}_{}", method.name),
        "summary": format!("Get the value of `{}` now and after each change", method.name),
        "parameters": parameters,
    });
    path(kind, operation, result, method.users.as_ref())
}

/// The path of a topic, whose events have the schema `event`.
pub(super) fn events(kind: &str, topic: &Topic, event: &Value) -> Value {
    let cursor = |name: &str, place: &str, description: &str| json!({ "name": name, "in": place, "description": description, "schema": { "type": "string" } });
    let operation = json!({
        "operationId": format!("subscribe_{kind}_{}", topic.name),
        "summary": format!("Subscribe to the topic `{}`", topic.name),
        "parameters": [
            cursor("cursor", "query", "Resume after the event with this `id`, or from the beginning with `start`"),
            cursor("last-event-id", "header", "Like `cursor`, and takes precedence over it"),
        ],
    });
    path(kind, operation, event, topic.users.as_ref())
}

fn path(kind: &str, mut operation: Value, data: &Value, users: Option<&UserRule>) -> Value {
    operation["tags"] = json!([kind]);
    operation["responses"] = json!({
        "200": {
            "description": "An endless stream. The data of each event without a type is JSON, as in `x-granary-data`",
            "content": { "text/event-stream": { "schema": { "type": "string" }, "x-granary-data": data } },
        },
        "default": components::problem(None),
    });
    if let Some(rule) = users {
        operation["x-granary-users"] = json!(rule);
        operation["description"] = format!("Open to {rule}.").into();
    }
    json!({ "parameters": [components::parameter("key")], "get": operation })
}
