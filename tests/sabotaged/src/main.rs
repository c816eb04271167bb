//! A host that breaks a promise on purpose, to prove that the tests of durability can fail.
//!
//! `sabotaged up --data DIR --listen ADDR [--dirty-tracking HOW] [--cluster-listen ADDR] [--cluster-advertise ADDR]
//! [--cluster-join-after MS] [--cluster-threads N] [--join TOKEN] [--storage URL] [--archive DIR]` serves as `granary up` does,
//! with the fault that `GRANARY_SABOTAGE` names. A program of its own, so that the product has no such switch.
#![allow(clippy::print_stdout, reason = "whoever started it waits for the line on stdout")]

mod copies;
mod counts;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use granary_host::clock;
use granary_host::config::{ArchiveConfig, BlobConfig, ClusterConfig, DatabaseConfig, HostConfig, Secret, WireVersion};
use granary_host::host::{Ended, Host};
use granary_host::snapshot::Choice;
use granary_host::threads::{self, Doom};

/// Prefix to the name of a thread or task that is to die.
const DEAD: &str = "dead-thread:";
/// Prefix to the name of a thread or task that is to do nothing.
const STALLED: &str = "stalled-thread:";
/// Prefix to a file's path: syncs of the log wait as long as the file is there.
const HELD_SYNC: &str = "held-sync:";
/// Prefix to a file's path: the file says by how many seconds the wall clock is wrong.
const CLOCK: &str = "clock:";
/// Prefix to a socket's path: no fault, but the host reports its [`counts`] there.
const COUNTED: &str = "counted:";

fn main() -> ExitCode {
    let result = settings().and_then(|config| {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        if let Some(path) = fault().strip_prefix(COUNTED) {
            counts::serve(path, runtime.handle().clone()).map_err(|error| format!("{path}: {error}"))?;
        }
        runtime.block_on(serve(config))
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn fault() -> String {
    std::env::var("GRANARY_SABOTAGE").unwrap_or_default()
}

fn settings() -> Result<HostConfig, String> {
    let mut config = HostConfig::new("");
    // The one flag without a value. These hosts never balance.
    let mut words = std::env::args().skip(2).filter(|word| word != "--no-balance");
    while let (Some(flag), Some(value)) = (words.next(), words.next()) {
        match flag.as_str() {
            "--data" => config.data = value.into(),
            "--listen" => config.listen = address(&value)?,
            "--cluster-listen" => {
                let cluster = ClusterConfig::new(address(&value)?);
                config.cluster = Some(ClusterConfig {
                    balances: false,
                    ..cluster
                });
            }
            "--cluster-advertise" => match &mut config.cluster {
                Some(cluster) => cluster.advertise = Some(address(&value)?),
                None => return Err("--cluster-listen comes first".to_owned()),
            },
            "--join" => match &mut config.cluster {
                Some(cluster) => cluster.join = Some(value),
                None => return Err("--cluster-listen comes first".to_owned()),
            },
            "--cluster-threads" => match &mut config.cluster {
                Some(cluster) => cluster.threads = value.parse().map_err(|_| "--cluster-threads must be a number")?,
                None => return Err("--cluster-listen comes first".to_owned()),
            },
            "--cluster-join-after" => {}
            "--storage" => config.database = Some(DatabaseConfig::parse(&value, |_| None)?),
            "--idle-timeout" => {
                let ms = value.strip_suffix("ms").and_then(|ms| ms.parse().ok());
                config.idle_timeout = Duration::from_millis(ms.ok_or("--idle-timeout must be in ms")?);
            }
            "--secret-key-file" => config.secret_key = Some(Secret::read(value.as_ref())?),
            "--archive" => config.archive = Some(archive(value)),
            "--dirty-tracking" if value == "compare" => config.snapshot.choice = Choice::Compare,
            "--dirty-tracking" => config.snapshot.choice = Choice::Userfaultfd,
            _ => return Err(format!("unknown: {flag}")),
        }
    }
    match fault().as_str() {
        "no-replay" => config.storage.sabotage.no_replay = true,
        "report-before-sync" => config.storage.sabotage.report_before_sync = true,
        "no-sync" => config.storage.sabotage.no_sync = true,
        // No fault, but less free space than has to stay free: a test can't use up a disk that it shares.
        "disk-full" => config.storage.reserve_bytes = u64::MAX / 2,
        // No fault either: a host of the next release, as far as the others can tell.
        "next-release" => {
            let cluster = config.cluster.as_mut().ok_or("--cluster-listen is missing")?;
            cluster.wire = WireVersion::NEWEST.next();
        }
        other if other.starts_with(DEAD) => threads::doom(&other[DEAD.len()..], Doom::Death),
        other if other.starts_with(CLOCK) => clock::bend(other[CLOCK.len()..].into()),
        other if other.starts_with(STALLED) => threads::doom(&other[STALLED.len()..], Doom::Stall),
        other if other.starts_with(HELD_SYNC) => {
            config.storage.sabotage.held_sync = Some(other[HELD_SYNC.len()..].to_owned().leak());
        }
        other if other.starts_with(COUNTED) => {}
        other => return Err(format!("GRANARY_SABOTAGE={other} is no fault that there is")),
    }
    config.blobs = std::env::var("GRANARY_BLOBS").ok().map(|url| blobs(url, &config));
    Ok(config)
}

fn blobs(url: String, host: &HostConfig) -> BlobConfig {
    BlobConfig {
        url,
        options: Default::default(),
        retention: BlobConfig::RETENTION,
        is_shared: true,
        data: host.data.clone(),
    }
}

/// An archive with frequent points, and a retention that only a wrong clock would exceed.
fn archive(url: String) -> ArchiveConfig {
    let (interval, day) = (Duration::from_millis(100), Duration::from_secs(24 * 60 * 60));
    ArchiveConfig {
        url,
        options: Default::default(),
        interval,
        retention: day,
        image_interval: day,
        buffer_bytes: None,
    }
}

fn address(value: &str) -> Result<SocketAddr, String> {
    value.parse().map_err(|_| format!("`{value}` is no address"))
}

async fn serve(config: HostConfig) -> Result<(), String> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate()).map_err(|error| error.to_string())?;
    let host = Host::start(config, None).await.map_err(|error| error.to_string())?;
    println!("granary ready {}", host.url());
    let stop = async move {
        terminate.recv().await;
    };
    match host.run_until(Box::pin(stop)).await {
        Ended::Stopped => Ok(()),
        Ended::Restart(restart) => Err(restart.run("").to_string()),
    }
}
