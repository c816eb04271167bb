//! A real host for a moment: whether it starts, how much memory it would take, and how it finds changed pages.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use granary_api::cluster::HostStatus;
use granary_host::config::HostConfig;
use granary_host::host::{Host, machine_memory};
use serde_json::json;
use tokio::sync::oneshot;

use super::finding::Finding;
use crate::client::Client;
use crate::{Failure, Target, units};

/// With less there is room for few grains.
const MEMORY_LEAST: u64 = 512 << 20;

/// Starts a host with these settings in `folder`.
pub(super) fn examine(mut config: HostConfig, folder: &Path) -> Vec<Finding> {
    const ABOUT: &str = "host";
    config.data = folder.join("host");
    let has_own_budget = config.memory.budget.is_some();
    let access = config.http.check(config.listen).err();
    let mut findings: Vec<Finding> = access
        .map(|error| Finding::refusal("access", error.to_string()))
        .into_iter()
        .collect();
    // Ports and tokens are examined apart, and nobody else has to reach this host. A join token is good for one host,
    // which mustn't be this one.
    config.listen = SocketAddr::from(([127, 0, 0, 1], 0));
    config.http.token_file = None;
    (config.http.tls, config.http.users) = (None, Vec::new());
    config.cluster = None;
    config.http.app.listen = None;
    match ask(config) {
        Ok((view, took)) => findings.extend([
            Finding::good(ABOUT, format!("starts in {} ms", took.as_millis())),
            memory(&view, has_own_budget, machine_memory().unwrap_or(0)),
            changed_pages(&view),
        ]),
        Err(why) => findings.push(Finding::refusal(ABOUT, format!("failed to start: {why}"))),
    }
    findings
}

/// The host's view of itself, and how long it took to start.
fn ask(config: HostConfig) -> Result<(HostStatus, Duration), String> {
    let by_socket = Target::of_folder(&config.data);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start runtime threads: {error}"))?;
    runtime.block_on(async {
        let begun = Instant::now();
        let host = Host::start(config, None).await.map_err(|error| error.to_string())?;
        let took = begun.elapsed();
        let (stop, stopped) = oneshot::channel::<()>();
        let serving = tokio::spawn(host.run_until(Box::pin(async {
            let _ = stopped.await;
        })));
        let asking = tokio::task::spawn_blocking(move || Client::new(&by_socket).get("/v1/cluster"));
        let view = asking.await;
        drop(stop);
        let _ = serving.await;
        let view = view.map_err(|error| error.to_string())?;
        Ok((view.map_err(|failure: Failure| failure.to_string())?, took))
    })
}

fn memory(view: &HostStatus, has_own_budget: bool, machine: u64) -> Finding {
    let budget = view.memory.budget_bytes;
    let of = match has_own_budget {
        true => ", set by --memory-budget",
        // Without a limit it's more than half of the machine's.
        false if budget < machine / 2 => ", limited by a cgroup",
        false => "",
    };
    let found = format!("budget {} of {}{of}", units::size(budget), units::size(machine));
    let figures = json!({ "budget_bytes": budget, "machine_bytes": machine });
    if has_own_budget && budget > machine {
        return Finding::fair("memory", found, "exceeds physical memory: lower --memory-budget").with(figures);
    }
    let advice = "give the host more memory: grains that do not fit are loaded from disk on every call";
    Finding::good_if(budget >= MEMORY_LEAST, "memory", found, advice).with(figures)
}

fn changed_pages(view: &HostStatus) -> Finding {
    const ABOUT: &str = "changed pages";
    let method = &view.dirty_tracking;
    match &view.dirty_tracking_reason {
        None => Finding::good(ABOUT, format!("tracked by {method}")),
        Some(reason) => Finding::fair(
            ABOUT,
            format!("tracked by comparing memory, which is slow for large grains: {reason}"),
            if reason.contains("not permitted") {
                "userfaultfd is not permitted: in a container, allow it in the seccomp profile"
            } else {
                "userfaultfd with PAGEMAP_SCAN requires Linux 6.7 or later"
            },
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::State;
    use super::*;
    use crate::document::parsed;

    #[test]
    fn memory_is_judged_by_what_a_host_would_take() {
        let found = |budget: u64, is_own| {
            memory(
                &parsed(json!({ "memory": { "budget_bytes": budget } })),
                is_own,
                8 << 30,
            )
        };
        assert_eq!(found(5 << 30, false).state, State::Good);
        assert!(found(1 << 30, false).lines().contains("cgroup"));
        assert_eq!(found(128 << 20, false).state, State::Fair);
        assert_eq!(found(9 << 30, true).state, State::Fair);
    }

    #[test]
    fn the_way_to_userfaultfd_is_told() {
        let found = |reason: &str| {
            changed_pages(&parsed(
                json!({ "dirty_tracking": "compare", "dirty_tracking_reason": reason }),
            ))
        };
        assert!(
            found("userfaultfd: Operation not permitted (os error 1)")
                .lines()
                .contains("seccomp")
        );
        assert!(
            found("userfaultfd: Function not implemented (os error 38)")
                .lines()
                .contains("6.7")
        );
        assert_eq!(
            changed_pages(&parsed(json!({ "dirty_tracking": "userfaultfd" }))).state,
            State::Good
        );
    }
}
