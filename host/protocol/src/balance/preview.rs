//! The grains that would leave a host now, for people who want to know before they let it balance.

use std::sync::Arc;

use granary_core::id::HostId;
use granary_core::time::Time;

use super::{Balancer, GrainWork, Input, Output};
use crate::configuration::config::Config;
use crate::placement::LoadReport;

impl Balancer {
    /// Returns the next migrations for load, if the loads stay as they are and every host takes what it's asked to.
    /// Changes nothing.
    pub fn preview(
        &self,
        now: Time,
        load_reports: &[(HostId, LoadReport)],
        config: &Arc<Config>,
        work: &[GrainWork],
    ) -> Vec<Output> {
        let mut balancer = self.clone();
        let mut asks = Vec::new();
        for _ in 0..self.settings.sustained_seconds {
            asks.clear();
            let (load_reports, config) = (load_reports.to_vec(), config.clone());
            balancer.handle(now, Input::Tick { load_reports, config }, &mut asks);
        }
        let mut migrations = Vec::new();
        for ask in asks {
            let Output::Ask { to, resource, amount } = ask else {
                continue;
            };
            let granted = Input::Granted {
                by: to,
                resource,
                amount,
                work: work.to_vec(),
            };
            balancer.handle(now, granted, &mut migrations);
        }
        migrations
    }
}
