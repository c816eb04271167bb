//! What a switch of revisions means for the rows of a type's grains.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use granary_api::modules::DryRunReport;
use granary_core::api::CallFailure;
use granary_runtime::modules::Switch;
use granary_schema::compat::generations::renewed;

use super::DeployService;
use crate::upgrade::DryRunOptions;

impl DeployService {
    /// If the sample shows that properties of the row are computed differently, `switch` becomes one that makes them new.
    /// `timeout` is for reading the stored rows.
    pub(super) async fn try_grains(
        self: &Arc<Self>,
        switch: &mut Switch,
        (options, timeout): (DryRunOptions, Duration),
    ) -> Result<DryRunReport, CallFailure> {
        let kind = switch.to.kind.clone();
        let mut tried = self.upgrade.dry_run(switch, options).await?;
        let changed: BTreeSet<String> = tried.changed.clone();
        let mut undeclared = Vec::new();
        if let Some(module) = switch.module.clone().filter(|_| !changed.is_empty()) {
            let renewing = self.modules.plan_with_changes(&kind, module, &changed).await?;
            if renewing.to.module != switch.to.module {
                // Colliding values are duplicates of a new index now, and no longer keep their grains from the upgrade.
                (*switch, undeclared) = (renewing, Vec::from_iter(changed));
                tried = self.upgrade.dry_run(switch, options).await?;
            }
        }
        let Some(from) = &switch.from else {
            return Ok(tried.into_body(&kind));
        };
        let is_whole = self.rows.find_misfits(from, &switch.to, timeout, |key, failure| {
            tried.fail_untried(key.as_str(), from.revision, &failure);
        });
        if let Err(failure) = is_whole.await {
            tried.skip(&format!(
                "not all rows were checked against the new indexes: {}",
                failure.detail
            ));
        }
        let mut report = tried.into_body(&kind);
        report.new_properties = renewed(&from.contract, &switch.to.contract);
        report.undeclared_properties = undeclared;
        report
            .changed_properties
            .retain(|name| !report.new_properties.contains(name));
        Ok(report)
    }
}
