//! Tasks as text.

use std::time::Duration;

use granary_api::tasks::{Relative, StalledTasks, Task, Wait};

use crate::dead_letters::address;
use crate::output::counted;
use crate::{escape, units};

pub(super) fn line(task: &Task) -> String {
    let (grain, method) = (address(&task.r#type, &task.key), escape::key(&task.method));
    let age = units::span(Duration::from_millis(task.age_ms));
    let revision = task
        .revision
        .map_or_else(String::new, |number| format!(", revision {number}"));
    let cancelled = if task.cancelled && task.ended.is_none() {
        ", cancelled"
    } else {
        ""
    };
    let state = if task.stalled_since.is_some() && task.state != "paused" {
        "stalled"
    } else {
        &task.state
    };
    let mut line = format!("{grain} {} {method} ({age}{revision}{cancelled}) {state}", task.id);
    if let Some(error) = &task.error {
        line += &format!(": {}", escape::line(error.lines().next().unwrap_or_default()));
    } else if let Some(first) = task.waits.first() {
        line += &format!(" for {}", awaited(first));
        line.extend((task.wait_count > 1).then(|| format!(" and {} more", task.wait_count - 1)));
    } else if let Some(starts) = &task.starts {
        line += &format!(", starts by {starts}");
    } else if task.state == "queued" {
        line += " until its grain is upgraded";
    } else if task.state == "waiting" {
        line += " for another task or a method of its grain";
    }
    line
}

fn awaited(wait: &Wait) -> String {
    match &wait.until {
        Some(until) => format!("{} until {until}", wait.kind),
        None if wait.kind == "condition" && wait.label.starts_with("a place") => escape::line(&wait.label).to_string(),
        None => format!("{} {}", wait.kind, escape::line(&wait.label))
            .trim_end()
            .to_owned(),
    }
}

pub(super) fn details(task: &Task) -> String {
    let mut lines = vec![
        line(task),
        format!("request {}, {}", task.request_id, counted(task.steps, "step")),
    ];
    lines.extend(
        task.args
            .as_ref()
            .map(|args| format!("arguments {}", escape::line(&args.to_string()))),
    );
    lines.extend(
        task.group
            .as_ref()
            .map(|group| format!("group {}", escape::line(group))),
    );
    lines.extend(
        task.parent
            .as_ref()
            .map(|parent| format!("parent {}", relative(parent))),
    );
    let others = task
        .awaited_by
        .iter()
        .filter(|it| task.parent.as_ref().is_none_or(|parent| parent.id != it.id));
    lines.extend(others.map(|other| format!("awaited by {}", relative(other))));
    let children = task.waits.iter().filter(|wait| wait.kind == "task");
    lines.extend(children.map(|child| format!("child {}", escape::line(&child.label))));
    lines.extend(task.restart.as_ref().map(|restart| escape::line(restart).to_string()));
    for event in &task.timeline {
        let took = (event.kind == "waited").then(|| format!(" ({} ms)", event.took_ms));
        let error = event
            .error
            .as_ref()
            .map(|error| format!(": {}", escape::indented(error)));
        let what = format!("{} {}", event.kind, escape::line(&event.label));
        let (took, error) = (took.unwrap_or_default(), error.unwrap_or_default());
        lines.push(format!("  {} {}{took}{error}", event.at, what.trim_end()));
    }
    for wait in &task.waits {
        lines.push(format!("  {} waits for {}", wait.since, awaited(wait)));
        let attempts = wait
            .attempts
            .map(|count| format!("{}, ", counted(count.into(), "attempt")));
        let next = wait.next_attempt.as_ref().map(|at| format!("the next at {at}, "));
        let (attempts, next) = (attempts.unwrap_or_default(), next.unwrap_or_default());
        lines.extend(
            wait.error
                .as_ref()
                .map(|error| format!("    {attempts}{next}{}", escape::indented(error))),
        );
    }
    lines.join("\n")
}

fn relative(task: &Relative) -> String {
    format!("{} {}", address(&task.r#type, &task.key), task.id)
}

/// The signals that a task's earlier run has taken or missed, as far as its timeline goes back.
pub(super) fn taken_signals(task: &Task) -> Option<String> {
    let earlier = task
        .timeline
        .iter()
        .rev()
        .skip(1)
        .take_while(|event| event.kind != "rerun");
    let taken = earlier
        .filter(|event| event.kind == "waited" || event.kind == "ignored")
        .filter_map(|event| event.label.strip_prefix("signal "));
    let mut names = Vec::from_iter(taken.map(|name| escape::line(name).to_string()));
    names.reverse();
    (!names.is_empty()).then(|| {
        format!(
            "it will not get these signals, which its earlier run has taken or which came after its end: {}",
            names.join(", ")
        )
    })
}

/// One line for each type that has paused or stalled tasks.
pub(super) fn stalled(stalled: &StalledTasks) -> Vec<String> {
    let more = if stalled.more { " or more" } else { "" };
    let lines = stalled.types.iter().map(|it| {
        let (kind, age) = (&it.r#type, units::span(Duration::from_millis(it.age_ms)));
        let (tasks, why) = (counted(it.count, "task"), escape::line(it.error.lines().next().unwrap_or_default()));
        format!(
            "stalled {tasks}{more} of {kind}, the oldest for {age} in {}: {why}; see `granary tasks ls {kind} --state stalled`",
            address(kind, &it.key)
        )
    });
    lines.collect()
}
