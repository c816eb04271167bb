//! Follows one type's change feed for live lists and live reads, which repeat their lookups if they lose track of it.

use std::sync::Arc;
use std::time::Duration;

use granary_core::id::GrainType;
use granary_protocol::rows::feed::Cursor;
use tokio::time::Instant;

use crate::rows::{RowService, Tail};

/// With more changes than this at once, it is cheaper to repeat every lookup than to read them.
const CHANGES: usize = 1000;
/// The longest wait for a change, and the pause before a feed is read again that has failed.
const WAIT: Duration = Duration::from_secs(1);

/// A position in a type's change feed.
pub(super) struct RowFeed {
    rows: Arc<RowService>,
    kind: GrainType,
    cursor: Option<Cursor>,
}

impl RowFeed {
    pub(super) fn new(rows: &Arc<RowService>, kind: &GrainType) -> RowFeed {
        RowFeed {
            rows: rows.clone(),
            kind: kind.clone(),
            cursor: None,
        }
    }

    /// The changes since the last call. `None` if they are unknown; lookups that begin afterwards see all that is skipped.
    pub(super) async fn next(&mut self) -> Option<Tail> {
        let tail = match &mut self.cursor {
            Some(cursor) => self.rows.tail(&self.kind, cursor, CHANGES).await.ok().flatten(),
            None => None,
        };
        let tail = tail.filter(|tail| tail.is_covered && tail.unread_ms.is_none());
        if tail.is_none() {
            self.cursor = self.rows.end_of_feed(&self.kind).await.ok();
        }
        tail
    }

    /// Returns when there may be further changes.
    pub(super) async fn changed(&self) {
        let until = Instant::now() + WAIT;
        match &self.cursor {
            Some(cursor) if self.rows.await_change(&self.kind, cursor, until).await.is_ok() => {}
            _ => tokio::time::sleep_until(until).await,
        }
    }
}
