//! What a page may be missing, and how callers are told.

use std::collections::BTreeSet;

use granary_api::rows::Missing;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainType, HostId};
use granary_storage::LACKING_KEYS;

/// The reasons for which rows may be missing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gaps {
    /// Set if those hosts that have responded do not cover all slots.
    pub(crate) lacks_hosts: bool,
    /// Hosts that were asked in vain, even if the others make up for them.
    pub(crate) silent: BTreeSet<HostId>,
    /// Why one of them has failed.
    pub(crate) error: Option<String>,
    pub(crate) is_building: bool,
    /// About how many grains lack the index's fields, and some of them.
    pub(crate) lacking: u64,
    pub(crate) lacking_keys: BTreeSet<GrainKey>,
    pub(crate) unconfirmed: Vec<GrainKey>,
}

impl Gaps {
    /// Whether the hosts have listed every entry that there is.
    pub(crate) fn is_covered(&self) -> bool {
        !self.lacks_hosts && !self.is_building
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.is_covered() && self.lacking == 0 && self.unconfirmed.is_empty()
    }

    /// Adds those of the next page.
    pub(crate) fn add(&mut self, other: Gaps) {
        self.lacks_hosts |= other.lacks_hosts;
        self.silent.extend(other.silent);
        self.error = self.error.take().or(other.error);
        self.is_building |= other.is_building;
        self.lacking = self.lacking.max(other.lacking);
        self.lacking_keys.extend(other.lacking_keys);
        self.unconfirmed.extend(other.unconfirmed);
    }

    /// End users get neither keys nor counts.
    pub(crate) fn missing(&self, kind: &GrainType, is_for_user: bool) -> Vec<Missing> {
        let mut missing = Vec::new();
        let mut note = |reason: &str, (what, advice): (&str, String), keys: &mut dyn Iterator<Item = &GrainKey>| {
            let keys = keys.take(if is_for_user { 0 } else { LACKING_KEYS });
            missing.push(Missing {
                reason: reason.to_owned(),
                detail: if is_for_user {
                    what.to_owned()
                } else {
                    format!("{what}: {advice}")
                },
                keys: keys.map(|key| key.as_str().to_owned()).collect(),
            });
        };
        let (status, follow) = (
            || "check `granary status`".to_owned(),
            format!("see `granary indexes {kind}`"),
        );
        if self.lacks_hosts {
            let advice = self
                .error
                .as_ref()
                .map_or_else(status, |it| format!("{it}; {}", status()));
            note(
                "hosts",
                ("too few replicas have responded", advice),
                &mut std::iter::empty(),
            );
        }
        if self.is_building {
            note(
                "building",
                ("the index is still being built", follow.clone()),
                &mut std::iter::empty(),
            );
        }
        if self.lacking > 0 {
            let what = "some grains have not been upgraded to a revision whose row has the index's fields";
            note("grains", (what, follow), &mut self.lacking_keys.iter());
        }
        if !self.unconfirmed.is_empty() {
            let what = "the replicas of some grains disagree, and those grains have not responded";
            note("unconfirmed", (what, status()), &mut self.unconfirmed.iter());
        }
        missing
    }
}

/// The failure of a request that needs every row.
pub(super) fn incomplete(missing: &[Missing]) -> CallFailure {
    let details = Vec::from_iter(missing.iter().map(|it| it.detail.as_str()));
    CallFailure {
        error: Some(serde_json::json!({ "missing": missing }).to_string().into_bytes()),
        ..CallFailure::before(
            Code::Incomplete,
            format!("rows may be missing, because {}", details.join("; and ")),
        )
    }
}
