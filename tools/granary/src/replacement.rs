//! A member whose data directory is damaged or outdated sets it aside, and rejoins as a new host.
//!
//! The process that finds this out has open files, threads and an identity that it must not use any more. It executes
//! itself again with the reason in its environment, and the new process asks the cluster before it opens anything.
//!
//! **Not here:** when the cluster agrees (`granary_cluster`), moving the files (`granary_storage`).

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use granary_host::config::HostConfig;
use granary_host::host::{ask_to_replace, certified_host, is_member};
use granary_host::restart;
use granary_host::storage::{Rejoin, StorageError, pending_rejoin, set_aside};
use granary_host::threads;

use crate::Failure;

/// `HOST KIND REASON`. Later processes inherit it, and ignore it because they are another host.
const VARIABLE: &str = "GRANARY_REPLACE";
const OUTDATED: &str = "outdated";

/// The data directory, if it may be set aside.
static DATA: OnceLock<PathBuf> = OnceLock::new();

/// Sets the directory aside if the process before has asked for that, and makes `config` join after it was.
pub(crate) async fn prepare(config: &mut HostConfig) -> Result<(), Failure> {
    let (data, has_database) = (&config.data, config.database.is_some());
    let Some(cluster) = config.cluster.as_mut().filter(|_| !has_database) else {
        return Ok(());
    };
    let refused = |error: StorageError| Failure::Refused(error.to_string());
    let given = cluster
        .join
        .as_ref()
        .map(|token| blake3::hash(token.as_bytes()).to_string());
    let wish = std::env::var(VARIABLE).unwrap_or_default();
    let wish = Some(wish).filter(|it| !it.is_empty()).and_then(|wish| {
        let (kind, reason) = wish
            .strip_prefix(&format!("{} ", certified_host(data)?))?
            .split_once(' ')?;
        Some((kind == OUTDATED, reason.to_owned()))
    });
    if let Some((is_outdated, reason)) = wish {
        match ask_to_replace(data, cluster).await {
            Ok(token) => {
                let (previous, spent) = (certified_host(data), given.clone().unwrap_or_default());
                let kept = set_aside(data, &Rejoin { token, previous, spent }).map_err(refused)?;
                tracing::warn!(reason, kept = %kept.display(), "set the data directory aside; rejoining as a new host");
            }
            Err(why) if is_outdated => {
                tracing::error!(reason, why, "cannot rejoin as a new host; exiting");
                threads::exit_on_fault();
            }
            Err(why) => {
                return Err(Failure::Refused(format!(
                    "{reason}. The host cannot rejoin as a new one, because {why}"
                )));
            }
        }
    }
    if let Some(Rejoin { token, spent, .. }) = pending_rejoin(data).map_err(refused)? {
        // An operator has passed a new token, because the stored one has expired or its issuer is gone.
        if given.is_none_or(|given| given == spent) {
            cluster.join = Some(token).filter(|token| !token.is_empty());
        }
        // Without a size, the empty directory can never take part in founding another cluster.
        cluster.size = None;
        if cluster.join.is_none() && cluster.secret.is_none() {
            let what = "the data directory was set aside, and the new host needs --cluster-secret-file to rejoin";
            return Err(Failure::Refused(what.to_owned()));
        }
    }
    DATA.get_or_init(|| data.clone());
    threads::on_outdated(|reason| start_again(OUTDATED, reason));
    Ok(())
}

/// Replaces this process by one that tries to rejoin. Returns if the host is not a member with a certificate.
pub(crate) fn after_damage(reason: &str) {
    start_again("damaged", reason);
}

fn start_again(kind: &str, reason: &str) {
    let Some(host) = DATA
        .get()
        .filter(|data| is_member(data))
        .and_then(|data| certified_host(data))
    else {
        return;
    };
    // The path keeps the process's name, but a new release may have removed it.
    let binary = std::env::current_exe().ok().filter(|path| path.exists());
    let (mut command, mut words) = (
        Command::new(binary.unwrap_or("/proc/self/exe".into())),
        std::env::args_os(),
    );
    command
        .arg0(words.next().unwrap_or_default())
        .args(words)
        .env_remove(restart::VARIABLE);
    let error = command
        .env(VARIABLE, format!("{host} {kind} {}", reason.replace('\0', "")))
        .exec();
    tracing::error!(%error, "cannot start again to rejoin as a new host");
}
