//! Grains that are on their way to another host. Calls to such a grain wait here until it's there, then follow it.
//!
//! **Not here:** the migration (`granary_services::balance`).

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use granary_core::id::GrainId;
use tokio::sync::watch;

/// How many grains may leave at a time.
const MOST: usize = 1000;

/// Grains that are leaving.
#[derive(Debug, Default)]
pub struct Migrations(Mutex<HashMap<GrainId, Leaving>>);

#[derive(Debug)]
struct Leaving {
    /// When that's given up.
    until: Instant,
    /// Closed at the end.
    end: watch::Sender<()>,
}

impl Migrations {
    /// Returns whether a grain is on its way to another host.
    pub fn has(&self, id: GrainId) -> bool {
        self.find(id).is_some()
    }

    /// Counts the grains that are on their way to other hosts.
    pub fn count(&self) -> usize {
        let now = Instant::now();
        let all = self.0.lock().expect("no panic under this lock");
        all.values().filter(|leaving| leaving.until > now).count()
    }

    /// Waits while a grain is on its way to another host.
    pub(super) async fn ended(&self, id: GrainId) {
        if let Some((until, mut end)) = self.find(id) {
            // It ends by being closed.
            _ = tokio::time::timeout_at(until.into(), end.changed()).await;
        }
    }

    fn find(&self, id: GrainId) -> Option<(Instant, watch::Receiver<()>)> {
        let all = self.0.lock().expect("no panic under this lock");
        let leaving = all.get(&id).filter(|leaving| leaving.until > Instant::now())?;
        Some((leaving.until, leaving.end.subscribe()))
    }

    /// Marks a grain as leaving, for at most `limit`; `None` when it is already, or too many are.
    pub fn begin(&self, id: GrainId, limit: Duration) -> Option<Migration<'_>> {
        let mut leaving = self.0.lock().expect("no panic under this lock");
        let now = Instant::now();
        leaving.retain(|_, leaving| leaving.until > now);
        if leaving.contains_key(&id) || leaving.len() >= MOST {
            return None;
        }
        let (until, end) = (now + limit, watch::Sender::new(()));
        leaving.insert(id, Leaving { until, end });
        Some(Migration { all: self, id })
    }
}

/// Marks a grain as leaving, until it has left or its mover is gone: calls to it wait for no longer than that.
pub struct Migration<'a> {
    all: &'a Migrations,
    id: GrainId,
}

impl Drop for Migration<'_> {
    fn drop(&mut self) {
        self.all.0.lock().expect("no panic under this lock").remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_grain_leaves_once_at_a_time_and_no_longer_than_somebody_sees_to_it() {
        let (migrations, id) = (Migrations::default(), GrainId([1; 16]));
        let limit = Duration::from_secs(60);
        let leaving = migrations.begin(id, limit).unwrap();
        assert!(migrations.has(id) && migrations.count() == 1);
        assert!(migrations.begin(id, limit).is_none());
        let call = tokio::time::timeout(Duration::ZERO, migrations.ended(id));
        assert!(call.await.is_err(), "a call waits");
        // The mark also ends when the mover is cancelled: an operator's client that goes away.
        drop(leaving);
        migrations.ended(id).await;
        assert!(!migrations.has(id) && migrations.count() == 0);
        assert!(migrations.begin(id, limit).is_some());
    }
}
