//! `granary rollout`: all hosts of a cluster get another program, one after the other.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use granary_api::cluster::{BinaryStatus, HostStatus, Member, RestartRequest, Restarting};
use ureq::http::Method;

use crate::client::Client;
use crate::output::out;
use crate::progress::Progress;
use crate::restart::{absolute, refuse_earlier_release};
use crate::{Failure, Target, units};

/// Pause between two looks at a host that restarts.
const PAUSE: Duration = Duration::from_millis(100);
/// Pause between two hosts. For 3 s after its start a host takes it that all activations that it has promised anything
/// are still there. If two hosts do so at a time, calls to grains that are in nobody's memory wait.
const BETWEEN: Duration = Duration::from_millis(3_500);

/// Restart the cluster one host at a time, stopping at the first failure
#[derive(Args, Debug)]
pub(crate) struct Rollout {
    /// Path of the new binary on every host [default: the path that each host was started from]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// How long to wait for each host to be ready and fully replicated
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    wait: String,
    #[command(flatten)]
    target: Target,
}

impl Rollout {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let binary = absolute(self.binary)?;
        let wait = units::duration_of("--wait", &self.wait).map_err(Failure::Usage)?;
        let client = Client::new(&self.target);
        refuse_earlier_release(&client)?;
        let progress = Progress::new("checking cluster health");
        let view = until(wait, |_| is_whole(&client));
        drop(progress);
        let view = view.map_err(|failure| Failure::NotNow(format!("no host was restarted: {failure}")))?;
        let hosts = in_turn(&view);
        for (done, host) in hosts.iter().enumerate() {
            let place = format!("{} of {}", done + 1, hosts.len());
            let progress = Progress::new(format!("{place}: restarting host {host}"));
            if done > 0 {
                std::thread::sleep(BETWEEN);
            }
            let request = RestartRequest {
                host: Some(host.clone()),
                binary: binary.clone(),
            };
            let ordered = client.submit::<Restarting>(Method::POST, "/v1/cluster/restart", &request);
            let begun = Instant::now();
            let back = ordered.and_then(|_| {
                let version = until(wait, |since| is_back(&client, host, since))?;
                until(wait, |_| is_whole(&client))?;
                Ok(version)
            });
            let version = back.map_err(|failure| {
                let rest = hosts.len() - done - 1;
                let why = format!("host {host}: {failure}\n{done} hosts were restarted before it, {rest} were skipped");
                Failure::Refused(why)
            })?;
            drop(progress);
            let took = begun.elapsed().as_millis();
            out!("{place}: host {host} runs granary {version} after {took} ms");
        }
        Ok(())
    }
}

/// The view also lists hosts that were drained or removed, and are gone.
fn members(view: &HostStatus) -> impl Iterator<Item = &Member> {
    view.members.iter().filter(|member| {
        let status = member.status.as_ref();
        status.is_none_or(|it| it.in_configuration || !matches!(&*it.state, "left" | "down"))
    })
}

/// The hosts in the order in which they restart: the one that is asked comes last.
fn in_turn(view: &HostStatus) -> Vec<String> {
    let mut hosts: Vec<String> = members(view).map(|member| member.host.clone()).collect();
    hosts.sort_by_key(|host| *host == view.host);
    hosts
}

/// Looks again and again until there's a result, for as long as it may take. `look` gets the time since the first look,
/// and says what is missing.
fn until<T>(wait: Duration, look: impl Fn(Duration) -> Result<Result<T, String>, Failure>) -> Result<T, Failure> {
    let begun = Instant::now();
    loop {
        match look(begun.elapsed())? {
            Ok(found) => return Ok(found),
            Err(missing) if begun.elapsed() >= wait => {
                return Err(Failure::Refused(format!("{missing}, after {wait:?}")));
            }
            Err(_) => std::thread::sleep(PAUSE),
        }
    }
}

/// Whether a host that was told to restart has a program that takes calls. Returns its version. `since` is the time
/// since the order.
fn is_back(client: &Client, host: &str, since: Duration) -> Result<Result<String, String>, Failure> {
    // The host that is asked may be the one that restarts.
    let program: BinaryStatus = match client.get(&format!("/v1/cluster/hosts/{host}")) {
        Ok(program) => program,
        Err(failure) => return Ok(Err(failure.to_string())),
    };
    if Duration::from_millis(program.uptime_ms) > since {
        return Ok(Err("the previous binary is still running".to_owned()));
    }
    if program.restart_failed {
        let why = "the new binary failed to start and the previous one is still running; see the host's log";
        return Err(Failure::Refused(why.to_owned()));
    }
    Ok(program.not_ready.map_or(Ok(program.version), Err))
}

/// Whether all hosts are there and have all their copies: only then can one be missing for a while. Returns the view.
fn is_whole(client: &Client) -> Result<Result<HostStatus, String>, Failure> {
    let view = client.get("/v1/cluster")?;
    Ok(match lacks(&view) {
        None => Ok(view),
        Some(lacks) => Err(lacks),
    })
}

/// What a cluster lacks.
fn lacks(view: &HostStatus) -> Option<String> {
    let cluster = view.cluster.as_ref()?;
    let stalled = members(view).find_map(|it| Some((&it.host, it.status.as_ref()?.stalled.as_ref()?)));
    if let Some((host, what)) = stalled {
        return Some(format!("the {what} of host {host} is stalled"));
    }
    let is_there = |member: &Member| {
        member
            .status
            .as_ref()
            .is_some_and(|it| it.state == "alive" && it.in_configuration)
    };
    if let Some(Member { host, .. }) = members(view).find(|member| !is_there(member)) {
        return Some(format!("host {host} is unavailable; see `granary status`"));
    }
    let lacking = cluster.slots_degraded;
    (lacking > 0).then(|| format!("{lacking} slots are under-replicated"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::document::parsed;

    #[test]
    fn the_host_that_is_asked_comes_last_and_nobody_while_one_is_missing() {
        let mut view = json!({
            "host": "aa",
            "cluster": { "slots_degraded": 0 },
            "members": [
                { "host": "aa", "state": "alive", "in_configuration": true },
                { "host": "bb", "state": "alive", "in_configuration": true },
                { "host": "cc", "state": "alive", "in_configuration": true },
                { "host": "drained", "state": "left", "in_configuration": false },
                { "host": "removed", "state": "down", "in_configuration": false },
            ],
        });
        assert_eq!(in_turn(&parsed(view.clone())), ["bb", "cc", "aa"]);
        assert_eq!(lacks(&parsed(view.clone())), None);
        view["cluster"]["slots_degraded"] = json!(3);
        assert!(lacks(&parsed(view.clone())).unwrap().contains("3 slots"));
        view["members"][1]["state"] = json!("suspect");
        assert!(lacks(&parsed(view.clone())).unwrap().contains("bb"));
        let alone = parsed(json!({ "host": "aa", "members": [{ "host": "aa", "address": "127.0.0.1:7777" }] }));
        assert_eq!((in_turn(&alone), lacks(&alone)), (vec!["aa".to_owned()], None));
    }
}
