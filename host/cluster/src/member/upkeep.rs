//! Keeps the files in the cluster's directory sound, and this host from voting with an outdated one.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use granary_base::boxed;
use granary_core::id::HostId;
use granary_storage::Damage;

use super::ClusterMember;
use crate::error::{MemberError, disowned};
use crate::membership_thread::read_book;
use crate::persistence::journal;

/// How much this host forgets of the others' acknowledgements if it crashes. Each write is a sync.
const LIVES_INTERVAL: Duration = Duration::from_secs(2);

const REWRITE_TIMEOUT: Duration = Duration::from_secs(30);

impl ClusterMember {
    /// Ends the process if a reachable peer knows that the data directory is outdated. Call it before taking part.
    #[boxed]
    pub async fn present(&self) {
        if self.handle.link().is_none()
            && let Some((by, why)) = self.quic.present(read_book(&self.folder)).await
        {
            disowned(&format!("rejected by host {by}: {why}"), true);
        }
    }

    /// Refuses these hosts for good, because an operator has given up their disks. Waits for the disk.
    pub fn give_up(&self, hosts: &[HostId]) -> std::io::Result<()> {
        self.quic.give_up(hosts)
    }

    /// The hosts that were given up.
    pub fn given_up(&self) -> Vec<HostId> {
        self.quic.given_up()
    }

    /// Verifies the files that this host needs to start again, and writes damaged ones from memory. Waits for the disk.
    ///
    /// Ends early if `is_wanted` returns false.
    pub fn scrub(&self, damage: &Damage, is_wanted: impl FnMut() -> bool) -> Result<(), MemberError> {
        if self.handle.link().is_some() {
            return Ok(());
        }
        let repaired = |name: &str| damage.file_repaired(&format!("cluster/{name}"));
        self.quic.verify_files()?.into_iter().for_each(repaired);
        self.handle.verify_fences()?.into_iter().for_each(repaired);
        if self.members.get().is_some() && journal::is_damaged(&self.folder) && self.rewrite_journal(is_wanted)? {
            repaired(journal::NAME);
        }
        Ok(())
    }

    /// Returns true once the new journal is in place: until then, a restart would still find the damage.
    fn rewrite_journal(&self, mut is_wanted: impl FnMut() -> bool) -> Result<bool, MemberError> {
        self.handle.counts().is_journal_damaged.store(true, Ordering::Relaxed);
        let began = Instant::now();
        while journal::is_damaged(&self.folder) {
            if !is_wanted() {
                return Ok(false);
            }
            if began.elapsed() > REWRITE_TIMEOUT {
                let cause = std::io::Error::other("it is damaged and has not been rewritten yet");
                return Err(MemberError::File(self.folder.join(journal::NAME), cause));
            }
            // Each check reads the whole file.
            std::thread::sleep(Duration::from_millis(10) + (began.elapsed() / 4).min(Duration::from_secs(1)));
        }
        Ok(true)
    }

    /// Stores the lives of other hosts whenever they have changed. With a shared store no host's disk matters.
    pub(super) fn keep_lives(&self) -> impl Future<Output = ()> + Send + use<> {
        let (quic, has_replicas) = (self.quic.clone(), self.handle.link().is_none());
        async move {
            let mut kept = Vec::new();
            if !has_replicas {
                return;
            }
            loop {
                tokio::time::sleep(LIVES_INTERVAL).await;
                let (lives, quic) = (quic.lives(), quic.clone());
                if lives != kept {
                    kept.clone_from(&lives);
                    // A panic there has been logged.
                    let _ = tokio::task::spawn_blocking(move || warn_of(quic.keep_lives(&lives))).await;
                }
            }
        }
    }

    pub(super) fn keep_last_lives(&self) {
        let lives = self.quic.lives();
        if self.handle.link().is_none() && !lives.is_empty() {
            warn_of(self.quic.keep_lives(&lives));
        }
    }
}

fn warn_of(kept: std::io::Result<()>) {
    if let Err(error) = kept {
        tracing::warn!(%error, "cannot write cluster/lives");
    }
}
