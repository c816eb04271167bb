//! Finds the revisions that waiting tasks pin. Their code goes on calling other grains, whatever is deployed by then.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use granary_cluster::{Handler, RpcResult, rpc};
use granary_core::id::{GrainName, GrainType, HostId};
use granary_core::system::{Effects, Tasks};
use serde::{Deserialize, Serialize};

use super::DeployService;
use crate::upgrade::Division;

/// The runs that keep their grains on a revision.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Pins {
    /// By type and revision: how many they are, and the key of one.
    pub(super) runs: BTreeMap<(GrainType, u32), (u64, String)>,
    /// Why some may be missing.
    pub(super) skipped: BTreeSet<String>,
}

/// Asks a host to look at its share of the grains of these types.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct FindPins {
    kinds: BTreeSet<GrainType>,
    division: Division,
    timeout: Duration,
}
rpc!(FindPins => Pins, Services(42, 43));

impl DeployService {
    pub(super) async fn find_pins(self: &Arc<Self>, kinds: BTreeSet<GrainType>, timeout: Duration) -> Pins {
        if kinds.is_empty() {
            return Pins::default();
        }
        let request = |division| FindPins {
            kinds,
            division,
            timeout,
        };
        let (found, skipped) = self.survey(request, timeout).await;
        let mut pins = Pins {
            skipped,
            ..Pins::default()
        };
        for Pins { runs, skipped } in found {
            runs.into_iter()
                .for_each(|(code, (count, key))| pins.add(code, count, &key));
            pins.skipped.extend(skipped);
        }
        pins
    }
}

impl Handler<FindPins> for DeployService {
    async fn handle(self: &Arc<Self>, _: HostId, request: FindPins) -> RpcResult<FindPins> {
        let (mut pins, rank) = (Pins::default(), |grain: &GrainName| {
            request.kinds.contains(&grain.kind).then_some(false)
        });
        let count = |grain: &GrainName, effects: &Effects| {
            for (.., progress) in effects
                .tasks()
                .into_iter()
                .flat_map(Tasks::unfinished)
                .filter(|(.., it)| it.pins)
            {
                pins.add((grain.kind.clone(), progress.revision.0), 1, grain.key.as_str());
            }
        };
        let skipped = self
            .visit_share(&request.division, request.timeout, rank, count)
            .await?;
        pins.skipped.extend(skipped);
        Ok(pins)
    }
}

impl Pins {
    fn add(&mut self, code: (GrainType, u32), count: u64, key: &str) {
        self.runs.entry(code).or_insert_with(|| (0, key.to_owned())).0 += count;
    }
}
