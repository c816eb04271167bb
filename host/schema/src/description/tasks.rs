//! Methods that start tasks or send signals to them, and a type's options for its tasks.

use std::collections::BTreeMap;

use granary_core::reply_table::Window;
use granary_core::system::{TASK_LIMIT, TIME_LIMIT_MS};

use super::{Description, MethodKind, duration};

/// A type's options for its tasks.
#[derive(Clone, Copy, Debug)]
pub struct TaskOptions {
    /// How long a result is kept.
    pub retention_ms: u64,
    /// How long new tasks wait for an upgrade that others hold back.
    pub drain_ms: u64,
    /// How long a workflow stays after its end.
    pub workflow_ms: u64,
}

const RETENTION_MS: u64 = 24 * 3_600_000;
/// Longer than a minute, so that a stream of one-minute tasks leaves a gap.
const DRAIN_MS: u64 = 90_000;
const GROUP_NAME_LIMIT: usize = 64;

/// The options of a type that has tasks. Refuses tasks and signals that the host could not run.
pub(super) fn options(description: &Description) -> Result<Option<TaskOptions>, String> {
    let has_tasks = description.methods.iter().any(|method| method.task);
    for method in description.methods.iter().filter(|it| it.task || it.signal) {
        let why = match () {
            () if method.task && method.signal => "it cannot be both a task and a signal",
            () if !has_tasks => "a signal needs a task in the same type",
            () if method.kind == MethodKind::Read => "a task or signal cannot be a read method",
            () if method.presence.is_some() => "a task or signal cannot be a presence hook",
            () if description.stateless => "a stateless type cannot have tasks",
            () if description.durability == "volatile" => "a volatile type cannot have tasks",
            () => continue,
        };
        return Err(format!("method `{}`: {why}", method.name));
    }
    let retention = duration("task_retention", &description.task_retention)?;
    let drain = duration("task_drain", &description.task_drain)?;
    if !has_tasks && (description.workflow || retention.is_some() || drain.is_some()) {
        return Err("`workflow`, `task_retention` and `task_drain` need a method that is a task".to_owned());
    }
    check_groups(description)?;
    let delete_after = duration("delete_after", &description.delete_after)?;
    if delete_after.is_some() && !description.workflow {
        return Err("`delete_after` needs a workflow".to_owned());
    }
    let retention_ms = retention.map_or(RETENTION_MS, Window::as_millis);
    Ok(has_tasks.then(|| TaskOptions {
        retention_ms,
        drain_ms: drain.map_or(DRAIN_MS, Window::as_millis),
        workflow_ms: match description.rules.is_earlier() {
            true => retention_ms,
            false => delete_after.map_or(TIME_LIMIT_MS, Window::as_millis),
        },
    }))
}

fn check_groups(description: &Description) -> Result<(), String> {
    let mut limits = BTreeMap::new();
    for method in description
        .methods
        .iter()
        .filter(|it| it.group.is_some() || it.limit.is_some())
    {
        let (group, limit) = (method.group.as_deref().unwrap_or_default(), method.limit.unwrap_or(1));
        let why = match () {
            () if !method.task => "only a task can have a `group` or a `limit`".to_owned(),
            () if !(1..=GROUP_NAME_LIMIT).contains(&group.len()) => {
                format!("its `group` must be a name of 1 to {GROUP_NAME_LIMIT} bytes")
            }
            () if !(1..=TASK_LIMIT).contains(&(limit as usize)) => {
                format!("its `limit` must be from 1 to {TASK_LIMIT}")
            }
            () if *limits.entry(group).or_insert(limit) != limit => {
                "all tasks of a group must have the same `limit`, which is 1 by default".to_owned()
            }
            () => continue,
        };
        return Err(format!("method `{}`: {why}", method.name));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::description::Contract;

    fn read(of_type: &Value, of_method: &Value) -> Result<Contract, String> {
        let mut document = json!({ "name": "order", "durability": "committed", "edition": 3 });
        let mut method = json!({ "name": "run", "kind": "write" });
        for (all, more) in [(&mut document, of_type), (&mut method, of_method)] {
            all.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        }
        document["methods"] = json!([method]);
        Contract::read_new(document.to_string().as_bytes())
    }

    #[test]
    fn a_task_that_could_not_run_is_refused() {
        let (none, task) = (json!({}), json!({ "task": true }));
        assert!(read(&none, &none).unwrap().tasks.is_none());
        let options = read(&json!({ "task_drain": "2m" }), &task).unwrap().tasks.unwrap();
        assert_eq!((options.drain_ms, options.retention_ms), (120_000, 86_400_000));
        for (of_type, of_method, why) in [
            (json!({ "durability": "volatile" }), &task, "volatile"),
            (json!({ "task_retention": "soon" }), &task, "invalid task_retention"),
            (json!({ "workflow": true }), &none, "need a method that is a task"),
            (json!({}), &json!({ "signal": true }), "needs a task"),
            (json!({}), &json!({ "task": true, "signal": true }), "both"),
            (json!({}), &json!({ "task": true, "kind": "read" }), "read method"),
        ] {
            let error = read(&of_type, of_method).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
