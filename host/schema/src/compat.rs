//! The losses of a type's callers under a new revision, compared with the one before.
//!
//! Callers rely on methods, on the arguments that they may send, on the values that come back, and on how sure a reply
//! is. Each of these that no longer holds is a difference, and so is each that can't be decided. Texts, titles, new
//! methods and new optional things are none.
//!
//! **Not here:** whether a deploy with differences goes on, and the shape of states: that's the guest's `load`.

pub mod generations;
mod keywords;
mod narrowing;
mod range;
mod schema;
#[cfg(test)]
mod tests;

use std::fmt::Write;

use granary_core::api::Durability;
use serde_json::{Value, json};

pub use self::narrowing::{Narrowing, narrowings};
use self::schema::{Finding, Side};
use crate::description::{Contract, Method, MethodKind};

/// The longest list of differences: for a person, and a new module may differ in everything.
const DIFFERENCE_LIMIT: usize = 100;

/// One loss of a type's callers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The method, topic or setting, by which a deploy can allow it.
    pub name: String,
    /// A sentence that describes it.
    pub detail: String,
}

/// The losses of `old`'s callers under `new`, a sentence each.
#[cfg(test)]
pub(crate) fn differences(old: &Contract, new: &Contract) -> Vec<String> {
    sentences(named_differences(old, new).into_iter().map(|it| it.detail).collect())
}

/// Cuts a list of differences short for a person.
pub fn sentences(mut found: Vec<String>) -> Vec<String> {
    if found.len() > DIFFERENCE_LIMIT {
        let more = found.len() - DIFFERENCE_LIMIT;
        found.truncate(DIFFERENCE_LIMIT);
        found.push(format!("and {more} more"));
    }
    found
}

/// All losses of `old`'s callers under `new`.
pub fn named_differences(old: &Contract, new: &Contract) -> Vec<Difference> {
    let mut found = Vec::new();
    let mut note = |name: &str, detail: String| {
        let name = name.to_owned();
        found.push(Difference { name, detail });
    };
    if strength(new.durability) < strength(old.durability) {
        let (before, now) = (old.durability.as_str(), new.durability.as_str());
        note(
            "durability",
            format!("durability was lowered from `{before}` to `{now}`"),
        );
    }
    if new.window < old.window {
        let (before, now) = (old.window, new.window);
        note(
            "idempotency_window",
            format!("the idempotency window was shortened from {before} to {now}"),
        );
    }
    if new.description.stateless && !old.description.stateless {
        note("stateless", "the type changed from stateful to stateless".to_owned());
    }
    for method in &old.description.methods {
        let name = &method.name;
        // The host finds a hook by its event, whatever its name.
        if method.socket.is_some_and(|hook| new.socket_hook(hook).is_some()) {
            continue;
        }
        let Some((_, now)) = new.method(name) else {
            note(name, format!("`{name}` was removed"));
            continue;
        };
        let mut details = Vec::new();
        of_method(method, now, &mut details);
        details.into_iter().for_each(|detail| note(name, detail));
        for former in method.formerly.iter().filter(|former| new.method(former).is_none()) {
            note(former, format!("`{former}`, a former name of `{name}`, was removed"));
        }
    }
    for topic in &old.description.topics {
        let name = &topic.name;
        match new.topic(name) {
            None => note(name, format!("the topic `{name}` was removed")),
            Some(now) if topic.users.is_some() && now.users.is_none() => {
                note(name, format!("the topic `{name}` is no longer open to users"));
            }
            Some(_) => {}
        }
    }
    for (index, _) in old.indexes() {
        let (name, now) = (&index.name, new.index(&index.name));
        let what = match now {
            None => "was removed",
            // Further fields only order the rows that were equal.
            Some((now, _)) if !now.fields.starts_with(&index.fields) => "has other fields",
            Some((now, _)) if index.unique && (!now.unique || now.fields != index.fields) => {
                "is no longer unique by its fields"
            }
            Some((now, _)) if index.users.is_some() && now.users.is_none() => "is no longer open to users",
            Some(_) => continue,
        };
        note(name, format!("the index `{name}` {what}"));
    }
    let has_sockets = old.description.methods.iter().any(|method| method.socket.is_some());
    if has_sockets || old.description.socket_state.is_some() {
        for finding in of_socket_state(old, new) {
            let what = "open WebSockets would be closed, and their state lost";
            note("socket_state", sentence("socket_state", what, &finding));
        }
    }
    found
}

/// Whether `new` can read every state that `old` may have given a WebSocket.
pub fn keeps_sockets(old: &Contract, new: &Contract) -> bool {
    of_socket_state(old, new).is_empty()
}

fn of_socket_state(old: &Contract, new: &Contract) -> Vec<Finding> {
    // A revision without a state must not inherit one, or the next revision would be compared with the wrong schema.
    let null = json!({ "type": "null" });
    let [given, taken] = [old, new].map(|it| it.description.socket_state.as_ref().unwrap_or(&null));
    schema::compare(given, taken, Side::Stored)
}

fn strength(durability: Durability) -> u8 {
    match durability {
        Durability::Volatile => 0,
        Durability::Relaxed => 1,
        Durability::Committed => 2,
    }
}

fn of_method(old: &Method, new: &Method, found: &mut Vec<String>) {
    let name = &old.name;
    if old.visibility.is_public() && !new.visibility.is_public() {
        found.push(format!("`{name}` became internal: clients can no longer call it"));
    }
    // A stricter rule is no breaking change: it must be easy to close a hole.
    match (old.http, new.http, old.users.is_some() && new.users.is_none()) {
        (true, false, _) => found.push(format!("`{name}` is no longer an HTTP handler")),
        (false, true, _) => found.push(format!("`{name}` became an HTTP handler")),
        (true, true, true) => found.push(format!("the HTTP handler `{name}` no longer requires a user's token")),
        (false, false, true) => found.push(format!("`{name}` is no longer open to users")),
        _ => {}
    }
    // Its clients see neither its kind nor its schemas.
    if old.http && new.http {
        return;
    }
    match (old.task, new.task) {
        (false, true) => found.push(format!(
            "`{name}` became a task: ordinary methods can no longer call it"
        )),
        (true, false) => found.push(format!("`{name}` is no longer a task")),
        _ => {}
    }
    if old.signal && !new.signal {
        found.push(format!("`{name}` is no longer a signal"));
    }
    match (old.kind, new.kind) {
        (MethodKind::Read, MethodKind::Write) => {
            found.push(format!(
                "`{name}` changed from a `read` to a `write` method: it can no longer be called with GET"
            ));
        }
        (MethodKind::Write, MethodKind::Read) => {
            found.push(format!(
                "`{name}` changed from a `write` to a `read` method: it no longer commits changes"
            ));
        }
        _ => {}
    }
    if let Some(now) = new.stale_ms.filter(|now| *now > old.stale_ms.unwrap_or(0)) {
        let before = match old.stale_ms {
            None => "were always fresh".to_owned(),
            Some(before) => format!("were at most {before} ms old"),
        };
        found.push(format!("`{name}`: replies {before} and may now be {now} ms old"));
    }
    of_parameters(old, new, found);
    let results = schema::compare(&old.result, &new.result, Side::Result);
    found.extend(
        results
            .into_iter()
            .map(|finding| sentence(name, "the result", &finding)),
    );
    if let (Some(before), Some(now)) = (&old.error, &new.error) {
        let errors = schema::compare(before, now, Side::Result);
        found.extend(errors.into_iter().map(|finding| sentence(name, "the error", &finding)));
    }
}

/// Calls give arguments by name and by position: both have to mean what they meant.
fn of_parameters(old: &Method, new: &Method, found: &mut Vec<String>) {
    let method = &old.name;
    let place = |of: &Method, name: &str| of.params.iter().position(|param| param.name == name);
    let mut renamed = Vec::new();
    for (position, before) in old.params.iter().enumerate() {
        let name = &before.name;
        let Some(now_at) = place(new, name) else {
            match new
                .params
                .get(position)
                .filter(|param| place(old, &param.name).is_none())
            {
                Some(other) => {
                    renamed.push(position);
                    found.push(format!(
                        "`{method}`: parameter `{name}` was renamed to `{}`",
                        other.name
                    ));
                }
                None => found.push(format!("`{method}`: parameter `{name}` was removed")),
            }
            continue;
        };
        let now = &new.params[now_at];
        if now_at != position {
            found.push(format!(
                "`{method}`: parameter `{name}` moved from position {} to {}, which breaks positional arguments",
                position + 1,
                now_at + 1
            ));
        }
        if now.required && !before.required {
            found.push(format!(
                "`{method}`: parameter `{name}` was optional and is now required"
            ));
        }
        let findings = schema::compare(&before.schema, &now.schema, Side::Argument);
        let what = format!("parameter `{name}`");
        found.extend(findings.into_iter().map(|finding| sentence(method, &what, &finding)));
    }
    for (position, now) in new.params.iter().enumerate() {
        let is_new = place(old, &now.name).is_none() && !renamed.contains(&position);
        if is_new && now.required {
            found.push(format!("`{method}`: parameter `{}` is new and required", now.name));
        }
    }
}

fn sentence(method: &str, what: &str, finding: &Finding) -> String {
    let mut sentence = format!("`{method}`: {what}: {}", finding.what);
    if !finding.pointer.is_empty() {
        // Writing to a String can't fail.
        let _ = write!(sentence, ", at `{}` of its schema", finding.pointer);
    }
    sentence
}

/// A value as shown in a sentence, cut short.
fn shown(value: Option<&Value>) -> String {
    const LONGEST: usize = 60;
    let Some(value) = value else {
        return "absent".to_owned();
    };
    let text = value.to_string();
    if text.chars().count() <= LONGEST {
        return format!("`{text}`");
    }
    let start: String = text.chars().take(LONGEST).collect();
    format!("`{start}...`")
}
