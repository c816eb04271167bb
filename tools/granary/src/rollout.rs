//! `granary rollout`: all hosts of a cluster get another program, one after the other.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::{Value, json};
use ureq::http::Method;

use crate::client::Client;
use crate::output::out;
use crate::progress::Progress;
use crate::restart::absolute;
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
            let order = json!({ "host": host, "binary": binary }).to_string().into_bytes();
            let ordered = client.send(Method::POST, "/v1/cluster/restart", order);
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

/// The hosts in the order in which they restart: the one that is asked comes last.
fn in_turn(view: &Value) -> Vec<String> {
    let members = view["members"].as_array().into_iter().flatten();
    let hosts = members.filter_map(|member| member["host"].as_str());
    let mut hosts: Vec<String> = hosts.map(str::to_owned).collect();
    hosts.sort_by_key(|host| view["host"] == host.as_str());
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
    let program = match client.value(&format!("/v1/cluster/hosts/{host}")) {
        Ok(program) => program,
        Err(failure) => return Ok(Err(failure.to_string())),
    };
    let up = program["uptime_ms"].as_u64().map(Duration::from_millis);
    if up.is_none_or(|up| up > since) {
        return Ok(Err("the previous binary is still running".to_owned()));
    }
    if program["restart_failed"] == true {
        let why = "the new binary failed to start and the previous one is still running; see the host's log";
        return Err(Failure::Refused(why.to_owned()));
    }
    Ok(match program["not_ready"].as_str() {
        Some(why) => Err(why.to_owned()),
        None => Ok(program["version"].as_str().unwrap_or("?").to_owned()),
    })
}

/// Whether all hosts are there and have all their copies: only then can one be missing for a while. Returns the view.
fn is_whole(client: &Client) -> Result<Result<Value, String>, Failure> {
    let view = client.value("/v1/cluster")?;
    Ok(match lacks(&view) {
        None => Ok(view),
        Some(lacks) => Err(lacks),
    })
}

/// What a cluster lacks.
fn lacks(view: &Value) -> Option<String> {
    let members = view["members"].as_array().into_iter().flatten();
    let is_there = |member: &&Value| {
        let state = member["state"].as_str().unwrap_or("alive");
        state == "alive" && member["in_configuration"] != false
    };
    if let Some(missing) = members.clone().find(|member| !is_there(member)) {
        let host = missing["host"].as_str().unwrap_or("?");
        return Some(format!("host {host} is unavailable; see `granary status`"));
    }
    let lacking = view["cluster"]["slots_degraded"].as_u64().filter(|slots| *slots > 0)?;
    Some(format!("{lacking} slots are under-replicated"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_that_is_asked_comes_last_and_nobody_while_one_is_missing() {
        let mut view = json!({
            "host": "aa",
            "cluster": { "slots_degraded": 0 },
            "members": [
                { "host": "aa", "state": "alive", "in_configuration": true },
                { "host": "bb", "state": "alive", "in_configuration": true },
                { "host": "cc", "state": "alive", "in_configuration": true },
            ],
        });
        assert_eq!(in_turn(&view), ["bb", "cc", "aa"]);
        assert_eq!(lacks(&view), None);
        view["cluster"]["slots_degraded"] = json!(3);
        assert!(lacks(&view).unwrap().contains("3 slots"));
        view["members"][1]["state"] = json!("suspect");
        assert!(lacks(&view).unwrap().contains("bb"));
        let alone = json!({ "host": "aa", "members": [{ "host": "aa", "address": "127.0.0.1:7777" }] });
        assert_eq!((in_turn(&alone), lacks(&alone)), (vec!["aa".to_owned()], None));
    }
}
