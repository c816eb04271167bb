//! JSON documents of types and their upgrades, for several routes.

use granary_api::modules::{self as body, MethodSummary, Module, UpgradeCounts};
use granary_core::id::GrainType;
use granary_runtime::modules::{UpgradeProgress, UpgradeStatus};
use granary_schema::description::{Method, MethodKind};
use granary_services::deploy::Deployed;
use granary_services::upgrade::upgrade_failure;
use serde_json::json;

use crate::access::About;
use crate::api::Api;

/// A deployed revision, with its methods.
pub(super) fn summary(deployment: &Deployed) -> Module {
    let methods = &deployment.contract.description.methods;
    module(deployment, methods.iter().map(method).collect())
}

pub(super) fn module<M>(deployment: &Deployed, methods: M) -> Module<M> {
    let contract = &deployment.contract;
    Module {
        r#type: deployment.kind.as_str().into(),
        revision: deployment.revision.0,
        blake3: deployment.module.to_string(),
        deployed_at_ms: deployment.at_ms,
        durability: contract.durability.as_str().into(),
        placement: contract.placement.as_str().into(),
        rules: contract.rules(),
        methods,
        upgrade: None,
    }
}

/// The audit log's subject for a change of code.
pub(super) fn about(deployment: &Deployed) -> About {
    About(json!({
        "type": deployment.kind.as_str(),
        "revision": deployment.revision.0,
        "blake3": deployment.module.to_string(),
    }))
}

fn method(method: &Method) -> MethodSummary {
    let kind = match method.kind {
        MethodKind::Read => "read",
        MethodKind::Write => "write",
    };
    MethodSummary {
        name: method.name.clone(),
        kind: kind.into(),
        params: method.params.iter().map(|param| param.name.clone()).collect(),
    }
}

/// All revisions of a type, oldest first.
pub(super) fn history(api: &Api, kind: &GrainType) -> Vec<body::Revision> {
    let revisions = api
        .services
        .deploy
        .history(kind)
        .into_iter()
        .map(|revision| body::Revision {
            revision: revision.revision.0,
            blake3: revision.module.to_string(),
            deployed_at_ms: revision.at_ms,
            current: revision.is_current,
            follows: (revision.follows.0 > 0).then_some(revision.follows.0),
        });
    revisions.collect()
}

/// How far each type's upgrade is, without the list of failures. Null when a host doesn't answer, for then it can't be
/// told.
pub(super) async fn upgrades(api: &Api, kinds: &[GrainType]) -> Vec<Option<UpgradeCounts>> {
    match api.services.upgrade.upgrade_statuses(kinds).await {
        Ok(all) => all.iter().map(|status| counts(&status.progress)).map(Some).collect(),
        Err(_) => vec![None; kinds.len()],
    }
}

fn counts(status: &UpgradeProgress) -> UpgradeCounts {
    UpgradeCounts {
        running: status.running,
        total: status.total,
        moved: status.moved,
        failed: status.failed,
        left: status.left,
        stuck: status.stuck,
        held_back: status.held.0,
    }
}

/// How far a type's upgrade is, with the grains that could not be upgraded.
pub(super) fn upgrade(status: &UpgradeStatus) -> body::UpgradeStatus {
    body::UpgradeStatus {
        r#type: status.kind.as_str().into(),
        revision: status.revision.0,
        counts: counts(&status.progress),
        failures: status.progress.failures.iter().map(upgrade_failure).collect(),
        held: status.progress.held.1.iter().map(upgrade_failure).collect(),
    }
}
