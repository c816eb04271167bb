//! `granary status`: a host, its cluster as it sees it, and what is deployed.

mod apps;

use std::time::Duration;

use clap::Args;
use granary_api::apps::AppList;
use granary_api::cluster::{BrokenLink, Clock, Database, Disk, HostStatus, Member, MemberStatus, Paused};
use granary_api::effects::StuckWork;
use granary_api::modules::{Module, ModuleList};

use crate::client::Client;
use crate::document::Document;
use crate::output::{Format, out};
use crate::{Failure, Target, blobs, deliveries, ls, tasks, units};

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
        let mut list: Document<ModuleList> = client.get("/v1/modules")?;
        // The rest of the status matters most when this fails.
        let work = client.get::<Document<StuckWork>>("/v1/deliveries");
        // It would fail in the same way.
        let stalled = work.is_ok().then(|| tasks::stalled(&client));
        let (store, apps) = (blobs::used_store(&client), client.get::<AppList>("/v1/apps"));
        // Last, because the others wait for a silent host, which is a suspect by the time they give up.
        let mut view: Document<HostStatus> = client.get("/v1/cluster")?;
        if self.format.is_json() {
            view.json["deliveries"] = work.as_ref().ok().map(|work| work.json.clone()).into();
            view.json["stalled_tasks"] = stalled.and_then(Result::ok).map(|it| serde_json::json!(it)).into();
            if let Ok(Some(store)) = store {
                view.json["blobs"] = store.json;
            }
            view.json["apps"] = apps.ok().map(|list| serde_json::json!(list.apps)).into();
            view.json["modules"] = list.json["modules"].take();
            out!("{view}");
            return Ok(());
        }
        let parts = [
            [
                host(&view),
                disk(&view.disk),
                view.stalled
                    .iter()
                    .map(|what| format!("stalled this host's {what} has hung or is very slow"))
                    .collect(),
                clock(&view.clock).into_iter().collect(),
                secrets(&view).into_iter().collect(),
                view.ambiguous_mounts.iter().map(|path| ambiguous_mount(path)).collect(),
                apps::lines(apps),
            ]
            .concat(),
            view.database.as_ref().map(database).unwrap_or_default(),
            cluster(&view),
            recovery(&view),
            match store {
                Ok(store) => store.map(|store| blobs::store_lines(&store)).unwrap_or_default(),
                Err(failure) => vec![format!("cannot check the blob store: {failure}")],
            },
            match work {
                Ok(work) => deliveries::lines(&work),
                Err(failure) => {
                    let cause = failure.to_string().replace(": check `granary status`", "");
                    vec![format!("cannot check for dead letters and backlogs: {cause}")]
                }
            },
            stalled.map(tasks::stalled_lines).unwrap_or_default(),
            list.modules.iter().filter_map(held_back).collect(),
            list.modules.iter().map(module).collect(),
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

fn ambiguous_mount(path: &str) -> String {
    let path = crate::escape::line(path);
    format!("warning: different paths of the mount {path} can reach the same grain: see `granary mount`")
}

/// The lines about the host that answers.
fn host(view: &HostStatus) -> Vec<String> {
    let (up, memory) = (Duration::from_millis(view.uptime_ms), &view.memory);
    let (taken, budget) = (units::size(memory.taken_bytes), units::size(memory.budget_bytes));
    vec![
        format!("host    {} at {}", view.host, view.address),
        format!("version granary {}, up {}", view.version, units::span(up)),
        format!("memory  {taken} of {budget}, {} grains", memory.grains_in_memory),
        match &view.dirty_tracking_reason {
            Some(reason) => format!("pages   tracked by {}: {reason}", view.dirty_tracking),
            None => format!("pages   tracked by {}", view.dirty_tracking),
        },
    ]
}

fn disk(disk: &Disk) -> Vec<String> {
    let (free, reserve) = (units::size(disk.free_bytes), units::size(disk.reserve_bytes));
    let scrubbed = disk
        .scrubbed_ago_ms
        .map(|ms| format!(", scrubbed {} ago", units::span(Duration::from_millis(ms))));
    let mut lines = vec![match disk.free_bytes < disk.reserve_bytes {
        true => format!("disk    {free} free, less than the reserve of {reserve}: only deletions are accepted"),
        false => format!("disk    {free} free{}", scrubbed.unwrap_or_default()),
    }];
    lines.extend(
        disk.scrub_error
            .iter()
            .map(|error| format!("        the scrub is failing: {error}")),
    );
    lines.extend(
        disk.damaged
            .iter()
            .map(|grain| format!("damaged grain {}", grain.escape_debug())),
    );
    if let more @ 1.. = disk.damaged_grains.saturating_sub(disk.damaged.len()) {
        lines.push(format!("        and {more} more"));
    }
    lines.extend(
        disk.damaged_modules
            .iter()
            .map(|module| format!("damaged module {module}")),
    );
    lines
}

fn secrets(view: &HostStatus) -> Option<String> {
    let count = view.secrets_without_key;
    (count > 0).then(|| {
        format!("secrets {count} cannot be decrypted, so requests that need them fail: check --secret-key-file")
    })
}

/// A line only if something is wrong.
fn clock(clock: &Clock) -> Option<String> {
    let span = |ms| units::span(Duration::from_millis(ms));
    let way = if clock.correction_ms > 0 { "behind" } else { "ahead" };
    match clock.correction_ms.unsigned_abs() {
        0 if clock.disputed => Some(format!(
            "clock   {} from another host's, and no majority decides",
            span(clock.skew_ms)
        )),
        0 if clock.skew_ms > 5_000 => Some(format!("clock   another host's is wrong by {}", span(clock.skew_ms))),
        0 => None,
        ms => Some(format!(
            "clock   {} {way}; using the time of the cluster's majority",
            span(ms)
        )),
    }
}

fn database(database: &Database) -> Vec<String> {
    let state = if database.available { "available" } else { "unavailable" };
    let error = database.error.as_ref();
    let error = error.map(|error| format!("        last error: {}", error.trim_start_matches("database: ")));
    [format!("storage {}, {state}", database.url)]
        .into_iter()
        .chain(error)
        .collect()
}

const HEAD: [&str; 11] = [
    "  HOST", "ADDRESS", "VERSION", "STATE", "ZONE", "WEIGHT", "SLOTS", "GRAINS", "CPU", "MEMORY", "WAIT",
];

/// Lines about the cluster and its hosts; none for a host alone.
fn cluster(view: &HostStatus) -> Vec<String> {
    let Some(cluster) = &view.cluster else {
        return Vec::new();
    };
    if view.withdrawn {
        let line = "this host has withdrawn until it has recovered, and the others serve its grains: ask one of them";
        return vec![line.to_owned()];
    }
    let mut rows = vec![HEAD.map(str::to_owned)];
    rows.extend(view.members.iter().map(|of| member(of, of.host == view.host)));
    let mut lines = table(&rows);
    let is_suspect = |status: &MemberStatus| status.state == "suspect" && status.slots > 0;
    let copies = match cluster.slots_degraded {
        _ if view.database.is_some() => String::new(),
        0 if view.members.iter().filter_map(|it| it.status.as_ref()).any(is_suspect) => {
            "; a host with replicas is not responding".to_owned()
        }
        0 if cluster.replicas == Some(1) => "; each slot has a single replica".to_owned(),
        0 if cluster.replicas == Some(2) => "; all slots are fully replicated, but on only two hosts".to_owned(),
        0 => "; all slots are fully replicated".to_owned(),
        1 => "; 1 slot is under-replicated".to_owned(),
        lacking => format!("; {lacking} slots are under-replicated"),
    };
    lines.push(format!("configuration {}{copies}", cluster.configuration));
    lines.push(match (cluster.format_level, cluster.format_level_supported) {
        (level, supported) if level < supported => {
            format!("format level {level}; it rises to {supported} once every member is upgraded and running")
        }
        (level, _) => format!("format level {level}"),
    });
    lines.extend(view.members.iter().filter_map(stall));
    lines.extend(safe_to_stop(&view.members));
    if let count @ 1.. = cluster.slots_without_quorum {
        lines.push(format!("slots without a quorum: {count}; their grains are unavailable"));
    }
    let split = |host| {
        format!("the cluster is split: {host} has another history, and may serve the same grains. Stop one side")
    };
    lines.extend(cluster.conflicting_hosts.iter().map(split));
    let skewed =
        |host| format!("{host} is running, but its clock and this host's are more than a day apart: set the wrong one");
    lines.extend(cluster.skewed_hosts.iter().map(skewed));
    let is_apart = |member: &&Member| {
        [&cluster.skewed_hosts, &cluster.conflicting_hosts]
            .iter()
            .any(|it| it.contains(&member.host))
    };
    let absent = view.members.iter().filter(|member| !is_apart(member));
    lines.extend(absent.clone().filter_map(needed_disk));
    let is_awaited = |status: &&MemberStatus| status.state == "down" && status.slots_needed > 0;
    let advice = match absent.filter_map(|it| it.status.as_ref()).filter(is_awaited).count() {
        0 => None,
        1 => Some("start that host, or run `granary recover` if its disk is lost"),
        _ => Some(
            "start any of these hosts that you can: one may be enough. Run `granary recover` only if all their disks are lost",
        ),
    };
    lines.extend(advice.map(str::to_owned));
    lines.extend(cluster.broken_links.iter().map(broken_link));
    lines
}

fn stall(member: &Member) -> Option<String> {
    let (host, status) = (&member.host, member.status.as_ref()?);
    let what = status.stalled.as_ref()?;
    Some(match status.state.as_str() {
        "down" => format!("the {what} of {host} is stalled: the host has withdrawn, and returns when it has recovered"),
        _ => format!("the {what} of {host} is stalled"),
    })
}

/// Which hosts the cluster can do without, if it has several.
fn safe_to_stop(members: &[Member]) -> Option<String> {
    let statuses = members.iter().filter_map(|it| Some((&it.host, it.status.as_ref()?)));
    let (mut safe, mut count) = (Vec::new(), 0);
    for (host, status) in statuses.filter(|(_, status)| status.in_configuration) {
        count += 1;
        safe.extend(status.safe_to_stop.then_some(host.as_str()));
    }
    (count > 1).then(|| match safe.len() {
        0 => "safe to stop: no host".to_owned(),
        all if all == count => "safe to stop: any one host".to_owned(),
        _ => format!("safe to stop: only {}", safe.join(" or ")),
    })
}

/// A line about a host that is gone or leaving, if the cluster cannot do without its disk.
fn needed_disk(member: &Member) -> Option<String> {
    let status = member
        .status
        .as_ref()
        .filter(|status| status.state != "alive" || !status.in_configuration)?;
    let host = &member.host;
    match (status.slots_needed, status.slots_handing_over) {
        (0, 0) => None,
        (0, slots) => Some(format!(
            "keep the disk of {host}, or its quarantine/ if it has rejoined: {slots} of its slots are still being handed over"
        )),
        (slots, _) if status.state == "down" => Some(format!("{slots} slots need the disk of {host}")),
        (slots, _) => Some(format!("{slots} slots have no quorum without the disk of {host}")),
    }
}

/// Lines about the archive, and about the pause after a restore.
fn recovery(view: &HostStatus) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(archive) = &view.archive {
        let age = units::span(Duration::from_millis(archive.recovery_point_age_ms));
        let point = match &archive.recovery_point {
            Some(time) => format!("recovery point {time} ({age} ago)"),
            None => "no recovery point is known yet".to_owned(),
        };
        let images = if archive.writing_images { ", writing images" } else { "" };
        let gaps = match archive.gaps {
            0 => String::new(),
            gaps => format!(", gaps in its history: {gaps}"),
        };
        lines.push(format!("archive {}: {point}{images}{gaps}", cell(archive.url.as_ref())));
        lines.extend(archive.error.as_ref().map(|error| format!("        failing: {error}")));
    }
    if let Some(Paused { restored_to: time }) = &view.paused {
        lines.push(format!(
            "paused  schedules and outgoing HTTP, since the restore to {time}; continue with `granary resume`"
        ));
    }
    lines
}

fn broken_link(link: &BrokenLink) -> String {
    let relay = match &link.via {
        Some(via) => format!("relayed through {via}"),
        None => "no relay is available".to_owned(),
    };
    format!("broken link {} -> {}: {relay}", link.from, link.to)
}

/// A host's row; a star marks the one that answers.
fn member(member: &Member, answers: bool) -> [String; HEAD.len()] {
    let mark = if answers { '*' } else { ' ' };
    let status = member.status.clone().unwrap_or_default();
    let percent = |permille: Option<u16>| cell(permille.map(|permille| format!("{} %", permille / 10)));
    let is_joining = !status.in_configuration && matches!(status.state.as_str(), "alive" | "suspect");
    let remarks = [
        (is_joining, ", joining"),
        (status.stalled.is_some(), ", stalled"),
        (status.low_disk, ", low disk"),
        (status.compiling, ", compiling"),
    ];
    let remarks = remarks.into_iter().filter(|(applies, _)| *applies);
    [
        format!("{mark} {}", member.host),
        cell(member.address.as_ref()),
        cell(status.version),
        remarks.fold(status.state, |state, (_, text)| state + text),
        cell(status.zone.filter(|zone| !zone.is_empty())),
        cell(status.weight),
        status.slots.to_string(),
        cell(status.activations),
        percent(status.cpu_permille),
        percent(status.memory_permille),
        cell(status.queue_wait_ms.map(|wait| format!("{wait} ms"))),
    ]
}

/// A table with words to the left, figures to the right.
fn table<const N: usize>(rows: &[[String; N]]) -> Vec<String> {
    crate::table::with_figures(rows, 5)
}

fn module(module: &Module) -> String {
    let kind = format!("type {}", module.r#type);
    let line = format!("{kind:<24} revision {} {}", module.revision, ls::upgrading(module));
    line.trim_end().to_owned()
}

fn held_back(module: &Module) -> Option<String> {
    let (kind, count) = (&module.r#type, module.upgrade.as_ref()?.as_ref()?.held_back);
    (count > 0).then(|| format!("behind  see `granary tasks ls {kind} --behind`; grains whose tasks overlap need `granary tasks drain {kind}`"))
}

fn cell(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::parsed;
    use serde_json::json;

    #[test]
    fn a_host_s_state_includes_its_impairments() {
        let impaired = json!({ "state": "alive", "in_configuration": true, "low_disk": true, "compiling": true });
        let row = member(&parsed(impaired), false);
        assert!(row.contains(&"alive, low disk, compiling".to_owned()), "{row:?}");
    }

    #[test]
    fn a_stalled_host_is_named_and_the_only_one_to_stop() {
        let member =
            |host, safe| json!({ "host": host, "state": "alive", "in_configuration": true, "safe_to_stop": safe });
        let mut view =
            json!({ "cluster": {}, "members": [member("aa", true), member("bb", true), member("cc", true)] });
        assert_eq!(
            cluster(&parsed(view.clone())).last().unwrap(),
            "safe to stop: any one host"
        );
        (view["members"][0], view["members"][1]) = (member("aa", false), member("bb", false));
        view["members"][2]["stalled"] = json!("commit log");
        let lines = cluster(&parsed(view));
        assert!(lines[3].contains("alive, stalled"), "{lines:?}");
        assert_eq!(lines[6..], ["the commit log of cc is stalled", "safe to stop: only cc"]);
    }

    #[test]
    fn slots_without_a_quorum_get_a_line() {
        let lines = |count: u64| cluster(&parsed(json!({ "cluster": { "slots_without_quorum": count } })));
        assert_eq!(
            lines(9).last().unwrap(),
            "slots without a quorum: 9; their grains are unavailable"
        );
        assert_eq!(lines(0).len() + 1, lines(9).len());
    }

    #[test]
    fn fewer_than_three_replicas_and_silent_hosts_are_named() {
        let last = |replicas: u8, state: &str| {
            let members = json!([{ "host": "bb", "state": state, "in_configuration": true, "slots": 1 }]);
            let view = json!({ "cluster": { "slots_degraded": 0, "replicas": replicas }, "members": members });
            cluster(&parsed(view)).swap_remove(2)
        };
        assert!(last(1, "alive").ends_with("each slot has a single replica"));
        assert!(last(2, "alive").ends_with("on only two hosts"));
        assert!(last(3, "suspect").ends_with("is not responding"));
    }

    #[test]
    fn broken_links_are_listed_with_their_relays() {
        let links = json!([{ "from": "aa", "to": "cc", "via": "bb" }, { "from": "cc", "to": "aa", "via": null }]);
        let lines = cluster(&parsed(json!({ "cluster": { "broken_links": links } })));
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
            "cluster": { "configuration": 7, "slots_degraded": 12, "format_level": 5, "format_level_supported": 6 },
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
            "format level 5; it rises to 6 once every member is upgraded and running",
            "safe to stop: no host",
        ];
        assert_eq!(cluster(&parsed(view)), says);
        assert!(cluster(&parsed(json!({ "host": "aa", "members": [{ "host": "aa" }] }))).is_empty());
    }
}
