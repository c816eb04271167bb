//! JSON documents of types and their upgrades, for several routes.

use granary_core::id::GrainType;
use granary_schema::description::Method;
use granary_services::{UpgradeFailure, UpgradeStatus};
use serde_json::{Value, json};

use crate::access::About;
use crate::backend::{Backend, Deployed};

/// A deployed revision, with its methods.
pub(super) fn summary(deployment: &Deployed) -> Value {
    let contract = &deployment.contract;
    let methods: Vec<Value> = contract.description.methods.iter().map(method).collect();
    json!({
        "type": deployment.kind.as_str(),
        "revision": deployment.revision.0,
        "blake3": deployment.module.to_string(),
        "deployed_at_ms": deployment.at_ms,
        "durability": contract.durability.as_str(),
        "placement": contract.placement.as_str(),
        "methods": methods,
    })
}

/// The audit log's subject for a change of code.
pub(super) fn about(deployment: &Deployed) -> About {
    About(json!({
        "type": deployment.kind.as_str(),
        "revision": deployment.revision.0,
        "blake3": deployment.module.to_string(),
    }))
}

fn method(method: &Method) -> Value {
    let params: Vec<&str> = method.params.iter().map(|param| param.name.as_str()).collect();
    json!({ "name": method.name, "kind": method.kind, "params": params })
}

/// All revisions of a type, oldest first.
pub(super) fn history(backend: &impl Backend, kind: &GrainType) -> Value {
    let revisions = backend.history(kind).into_iter().map(|revision| {
        json!({
            "revision": revision.revision.0,
            "blake3": revision.module.to_string(),
            "deployed_at_ms": revision.at_ms,
            "current": revision.is_current,
            "follows": (revision.follows.0 > 0).then_some(revision.follows.0),
        })
    });
    revisions.collect()
}

/// How far each type's upgrade is, without the list of failures. Null when a host doesn't answer, for then it can't be
/// told.
pub(super) async fn upgrades(backend: &impl Backend, kinds: &[GrainType]) -> Vec<Value> {
    match backend.upgrade_statuses(kinds).await {
        Ok(all) => all.iter().map(counts).collect(),
        Err(_) => vec![Value::Null; kinds.len()],
    }
}

fn counts(status: &UpgradeStatus) -> Value {
    json!({
        "running": status.running,
        "total": status.total,
        "moved": status.moved,
        "failed": status.failed,
        "left": status.left,
        "stuck": status.stuck,
    })
}

/// How far a type's upgrade is, with the grains that could not be upgraded.
pub(super) fn upgrade(status: &UpgradeStatus) -> Value {
    let mut shown = counts(status);
    shown["type"] = json!(status.kind.as_str());
    shown["revision"] = json!(status.revision.0);
    shown["failures"] = status.failures.iter().map(failure).collect();
    shown
}

/// Why a grain isn't on the current revision.
pub(super) fn failure(failure: &UpgradeFailure) -> Value {
    json!({
        "key": failure.key.as_str(),
        "revision": failure.revision.0,
        "code": failure.code.as_str(),
        "reason": failure.reason,
    })
}
