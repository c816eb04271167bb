//! Lets a request of this host wait for a change of a grain, without keeping the grain in memory.

use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::id::GrainName;
use granary_core::identity::Identity;
use granary_core::message::Reply;
use tokio::sync::Notify;

use super::{Feed, STREAM_BYTES, Source, Stream, Streams};

/// Follows one grain until it is dropped.
#[derive(Debug)]
pub(crate) struct Changes {
    stream: Stream,
    grain: GrainName,
    changed: Arc<Notify>,
}

impl Streams {
    pub(crate) fn follow_changes(self: &Arc<Self>, grain: &GrainName) -> Result<Changes, CallFailure> {
        let changed = Arc::new(Notify::new());
        let stream = self.follow(grain, &changed, STREAM_BYTES)?;
        let grain = grain.clone();
        Ok(Changes { stream, grain, changed })
    }

    /// Notifies `changed` whenever the grain may have changed. The memory budget must have room for `bytes`.
    pub(super) fn follow(
        self: &Arc<Self>,
        grain: &GrainName,
        changed: &Arc<Notify>,
        bytes: u64,
    ) -> Result<Stream, CallFailure> {
        // Without a user, so that being read by a user's live read does not make that user present.
        self.open(grain, &Identity::default(), bytes, |feed, id| {
            feed.followers.insert(id, changed.clone());
            Source::Changes
        })
    }
}

impl Changes {
    /// Asks the grain, such that [`Changes::next`] misses no change that the reply lacks. `None` if the host stops.
    pub(crate) async fn ask<F: Future<Output = Reply>>(&self, ask: impl Fn() -> F) -> Option<Reply> {
        let stream = &self.stream;
        stream.streams.request((&self.grain.kind, stream.grain), ask).await
    }

    /// Returns once the grain may have changed since the last call.
    pub(crate) async fn next(&self) {
        self.changed.notified().await;
    }
}

impl Feed {
    pub(super) fn notify_followers(&self) {
        self.followers.values().for_each(|changed| changed.notify_one());
    }
}
