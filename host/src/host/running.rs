//! The parts of a host that run besides HTTP, and how they end: for good, or for the next program.
//!
//! **Not here:** which step of a stop comes when (`stopping`), what the next program gets (`restarting`).

use std::sync::Arc;
use std::time::Instant;

use granary_cluster::ClusterMember;
use granary_core::resident::EncodedGrain;
use granary_core::stopping::ShutdownStatus;
use granary_http::Sockets;
use granary_runtime::activation::MemoryMonitor;
use granary_runtime::operations::Operations;
use granary_storage::Storage;
use tokio::task::JoinSet;

use super::membership::Membership;
use super::restarting::{self, EarlierRecords};
use super::stopping::Leaver;

/// The parts of a host that run besides HTTP.
pub(super) struct Running {
    pub(super) operations: Arc<Operations>,
    pub(super) storage: Arc<dyn Storage>,
    pub(super) tasks: JoinSet<()>,
    pub(super) monitor: MemoryMonitor,
    pub(super) member: Option<Arc<ClusterMember>>,
    pub(super) membership: Option<Arc<Membership>>,
}

impl Running {
    /// Stops while `requests` end. Returns the sockets that they leave to the next program, if there is one.
    /// `keeps_memories`: it goes on with the memories of grains that no other host needs to take.
    pub(super) async fn stop(
        self,
        requests: impl Future<Output = Option<Sockets>>,
        keeps_memories: bool,
    ) -> Option<Sockets> {
        let began = Instant::now();
        let leaver = Leaver::new(&self.operations, self.member.as_ref(), keeps_memories);
        let (report, served) = leaver.leave(requests).await;
        let storage = self.end(report.is_answered).await;
        let sockets = served.flatten();
        let goes_on = sockets.is_some();
        let close = tokio::task::spawn_blocking(move || match goes_on {
            // Callers wait: the next program reads a longer log sooner than this one could write what makes it short.
            true => drop(storage.settle()),
            false => storage.close(),
        });
        close.await.expect("storage doesn't panic");
        let took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let ShutdownStatus {
            requests,
            grains,
            questions,
            ..
        } = report.left;
        if report.is_peaceful {
            tracing::info!(took_ms, "stopped");
        } else {
            // Each count is a field of its own, so that a search for lost calls finds where.
            tracing::warn!(
                took_ms,
                grains,
                requests,
                questions,
                "shutdown timed out and aborted running turns; their callers may not learn the outcome"
            );
        }
        sockets
    }

    /// Comes to rest for the next program, which goes on with the returned grains. `records` may hold for some of them.
    pub(super) async fn rest(self, records: EarlierRecords) -> Vec<EncodedGrain> {
        let catalog = self.operations.catalog().clone();
        restarting::settle(&catalog).await;
        let storage = self.end(true).await;
        let grains = tokio::task::spawn_blocking(move || {
            let grains = restarting::hand_over(&catalog, records);
            // What isn't durable now never will be. All that was acknowledged is.
            storage.settle();
            grains
        });
        grains.await.expect("no panic between two turns")
    }

    /// Ends everything but storage, which is returned.
    async fn end(mut self, is_answered: bool) -> Arc<dyn Storage> {
        self.operations.parts().engine.stop_compiling();
        self.tasks.shutdown().await;
        if let Some(membership) = self.membership {
            membership.stop().await;
        }
        drop(self.monitor);
        if let Some(member) = self.member {
            let stop = tokio::task::spawn_blocking(move || member.stop(is_answered));
            stop.await.expect("no panic in a stop");
        }
        self.storage
    }
}
