//! `granary status`: a host, its cluster as it sees it, and what is deployed.

use std::time::Duration;

use clap::Args;
use serde_json::Value;

use crate::client::Client;
use crate::output::{Format, out};
use crate::{Failure, Target, ls, units};

/// Show the status of a host, its cluster and the deployed types
#[derive(Args, Debug)]
pub(crate) struct Status {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Status {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = Client::new(&self.target);
        let mut view = client.value("/v1/cluster")?;
        let modules = client.value("/v1/modules")?["modules"].take();
        if self.format.is_json() {
            view["modules"] = modules;
            out!("{view}");
            return Ok(());
        }
        let modules = modules.as_array().into_iter().flatten();
        let parts = [
            host(&view),
            database(&view["database"]),
            cluster(&view),
            recovery(&view),
            modules.map(module).collect(),
        ];
        let parts: Vec<String> = parts
            .into_iter()
            .filter(|part| !part.is_empty())
            .map(|part| part.join("\n"))
            .collect();
        out!("{}", parts.join("\n\n"));
        Ok(())
    }
}

/// The lines about the host that answers.
fn host(view: &Value) -> Vec<String> {
    let up = Duration::from_millis(view["uptime_ms"].as_u64().unwrap_or(0));
    let memory = &view["memory"];
    let size = |name: &str| units::size(memory[name].as_u64().unwrap_or(0));
    vec![
        format!("host    {} at {}", word(view, "host"), word(view, "address")),
        format!("version granary {}, up {}", word(view, "version"), units::span(up)),
        format!(
            "memory  {} of {}, {} grains",
            size("taken_bytes"),
            size("budget_bytes"),
            memory["grains_in_memory"]
        ),
        match view["dirty_tracking_reason"].as_str() {
            Some(reason) => format!("pages   tracked by {}: {reason}", word(view, "dirty_tracking")),
            None => format!("pages   tracked by {}", word(view, "dirty_tracking")),
        },
    ]
}

/// Lines about the database; none with embedded storage.
fn database(database: &Value) -> Vec<String> {
    let Some(url) = database["url"].as_str() else {
        return Vec::new();
    };
    let state = if database["available"] == true {
        "available"
    } else {
        "unavailable"
    };
    let error = database["error"]
        .as_str()
        .map(|error| format!("        last error: {}", error.trim_start_matches("database: ")));
    [format!("storage {url}, {state}")].into_iter().chain(error).collect()
}

const HEAD: [&str; 11] = [
    "  HOST", "ADDRESS", "VERSION", "STATE", "ZONE", "WEIGHT", "SLOTS", "GRAINS", "CPU", "MEMORY", "WAIT",
];

/// Lines about the cluster and its hosts; none for a host alone.
fn cluster(view: &Value) -> Vec<String> {
    let cluster = &view["cluster"];
    if cluster.is_null() {
        return Vec::new();
    }
    let mut rows = vec![HEAD.map(str::to_owned)];
    let members = view["members"].as_array().into_iter().flatten();
    rows.extend(members.map(|of| member(of, of["host"] == view["host"])));
    let mut lines = table(&rows);
    let copies = match cluster["slots_degraded"]
        .as_u64()
        .filter(|_| view["database"].is_null())
    {
        None => String::new(),
        Some(0) => "; all slots are fully replicated".to_owned(),
        Some(1) => "; 1 slot is under-replicated".to_owned(),
        Some(lacking) => format!("; {lacking} slots are under-replicated"),
    };
    lines.push(format!("configuration {}{copies}", cluster["configuration"]));
    let levels = ["format_level", "format_level_supported"].map(|name| cluster[name].as_u64());
    match levels {
        [Some(level), Some(supported)] if level < supported => lines.push(format!(
            "format level {level}; it rises to {supported} once every member is upgraded and running"
        )),
        [Some(level), _] => lines.push(format!("format level {level}")),
        _ => {}
    }
    if let Some(count @ 1..) = cluster["slots_without_quorum"].as_u64() {
        lines.push(format!("slots without a quorum: {count}; their grains are unavailable"));
    }
    lines.extend(
        cluster["broken_links"]
            .as_array()
            .into_iter()
            .flatten()
            .map(broken_link),
    );
    lines
}

/// Lines about the archive, and about the pause after a restore.
fn recovery(view: &Value) -> Vec<String> {
    let (mut lines, archive) = (Vec::new(), &view["archive"]);
    if !archive.is_null() {
        let age = units::span(Duration::from_millis(
            archive["recovery_point_age_ms"].as_u64().unwrap_or(0),
        ));
        let point = match archive["recovery_point"].as_str() {
            Some(time) => format!("recovery point {time} ({age} ago)"),
            None => "no recovery point is known yet".to_owned(),
        };
        let images = if archive["writing_images"] == true {
            ", writing images"
        } else {
            ""
        };
        let gaps = archive["gaps"].as_u64().filter(|gaps| *gaps > 0);
        let gaps = gaps.map_or_else(String::new, |gaps| format!(", gaps in its history: {gaps}"));
        lines.push(format!("archive {}: {point}{images}{gaps}", word(archive, "url")));
        lines.extend(
            archive["error"]
                .as_str()
                .map(|error| format!("        failing: {error}")),
        );
    }
    if let Some(time) = view["paused"]["restored_to"].as_str() {
        lines.push(format!(
            "paused  schedules and outgoing HTTP, since the restore to {time}; continue with `granary resume`"
        ));
    }
    lines
}

fn broken_link(link: &Value) -> String {
    let relay = match link["via"].as_str() {
        Some(via) => format!("relayed through {via}"),
        None => "no relay is available".to_owned(),
    };
    format!("broken link {} -> {}: {relay}", word(link, "from"), word(link, "to"))
}

/// A host's row; a star marks the one that answers.
fn member(member: &Value, answers: bool) -> [String; HEAD.len()] {
    let mark = if answers { '*' } else { ' ' };
    let count = |name: &str| member[name].as_u64().map_or("-".to_owned(), |count| count.to_string());
    let percent = |name: &str| {
        member[name]
            .as_u64()
            .map_or("-".to_owned(), |permille| format!("{} %", permille / 10))
    };
    let wait = member["queue_wait_ms"]
        .as_u64()
        .map_or("-".to_owned(), |wait| format!("{wait} ms"));
    let state = match (word(member, "state"), &member["in_configuration"]) {
        (state @ ("alive" | "suspect"), Value::Bool(false)) => format!("{state}, joining"),
        (state, _) => state.to_owned(),
    };
    let impairments = [("low_disk", ", low disk"), ("compiling", ", compiling")].into_iter();
    let impairments = impairments.filter(|(field, _)| member[*field] == true);
    let state = impairments.fold(state, |state, (_, text)| state + text);
    let zone = member["zone"].as_str().filter(|zone| !zone.is_empty()).unwrap_or("-");
    [
        format!("{mark} {}", word(member, "host")),
        word(member, "address").to_owned(),
        word(member, "version").to_owned(),
        state,
        zone.to_owned(),
        count("weight"),
        count("slots"),
        count("activations"),
        percent("cpu_permille"),
        percent("memory_permille"),
        wait,
    ]
}

/// A table with words to the left, figures to the right.
fn table<const N: usize>(rows: &[[String; N]]) -> Vec<String> {
    const WORDS: usize = 5;
    let widths: [usize; N] = std::array::from_fn(|at| rows.iter().map(|row| row[at].len()).max().unwrap_or(0));
    let line = |row: &[String; N]| {
        let cells = row.iter().zip(widths).enumerate().map(|(at, (cell, width))| match at {
            at if at < WORDS => format!("{cell:<width$}"),
            _ => format!("{cell:>width$}"),
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

fn module(module: &Value) -> String {
    let kind = format!("type {}", word(module, "type"));
    let line = format!("{kind:<24} revision {} {}", module["revision"], ls::upgrading(module));
    line.trim_end().to_owned()
}

fn word<'a>(value: &'a Value, name: &str) -> &'a str {
    value[name].as_str().unwrap_or("-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_host_s_state_includes_its_impairments() {
        let row = member(&json!({ "state": "alive", "low_disk": true, "compiling": true }), false);
        assert!(row.contains(&"alive, low disk, compiling".to_owned()), "{row:?}");
    }

    #[test]
    fn slots_without_a_quorum_get_a_line() {
        let lines = |count: u64| cluster(&json!({ "cluster": { "slots_without_quorum": count } }));
        assert_eq!(
            lines(9).last().unwrap(),
            "slots without a quorum: 9; their grains are unavailable"
        );
        assert_eq!(lines(0).len() + 1, lines(9).len());
    }

    #[test]
    fn broken_links_are_listed_with_their_relays() {
        let links = json!([{ "from": "aa", "to": "cc", "via": "bb" }, { "from": "cc", "to": "aa", "via": null }]);
        let lines = cluster(&json!({ "cluster": { "broken_links": links } }));
        let says = [
            "broken link aa -> cc: relayed through bb",
            "broken link cc -> aa: no relay is available",
        ];
        assert_eq!(lines[lines.len() - 2..], says);
    }

    #[test]
    fn a_cluster_is_a_table_of_its_hosts() {
        let view = json!({
            "host": "aa",
            "cluster": { "configuration": 7, "slots_degraded": 12 },
            "members": [
                { "host": "aa", "address": "10.0.0.1:7778", "version": "0.1.0", "state": "alive", "in_configuration": true, "slots": 4096, "zone": "north", "weight": 100,
                  "activations": 12, "cpu_permille": 135, "memory_permille": 80, "queue_wait_ms": 3 },
                { "host": "bb", "address": null, "state": "down", "in_configuration": true, "slots": 4096, "zone": "", "weight": 50 },
                { "host": "cc", "address": "10.0.0.3:7778", "state": "alive", "in_configuration": false, "slots": 0 },
            ],
        });
        let says = [
            "  HOST  ADDRESS        VERSION  STATE           ZONE   WEIGHT  SLOTS  GRAINS   CPU  MEMORY  WAIT",
            "* aa    10.0.0.1:7778  0.1.0    alive           north     100   4096      12  13 %     8 %  3 ms",
            "  bb    -              -        down            -          50   4096       -     -       -     -",
            "  cc    10.0.0.3:7778  -        alive, joining  -           -      0       -     -       -     -",
            "configuration 7; 12 slots are under-replicated",
        ];
        assert_eq!(cluster(&view), says);
        assert!(cluster(&json!({ "host": "aa", "members": [{ "host": "aa" }] })).is_empty());
    }
}
