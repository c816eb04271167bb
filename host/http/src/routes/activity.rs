//! What all hosts do now: `GET /v1/activity`.

use axum::Json;
use axum::extract::{RawQuery, State};
use axum::response::{IntoResponse, Response};
use granary_api::activity as body;
use granary_api::grains::GrainAddress;
use granary_core::api::CallFailure;
use granary_core::id::{GrainType, HostId};
use granary_runtime::calls::{CallCounts, Wait};
use granary_services::inspect::{Activity, ActivityFilter, BusyGrain, HostActivity, WorkOrder};

use crate::api::Shared;
use crate::arguments::options::{Options, bad};
use crate::error::HttpError;

/// Grains in an answer unless the caller says otherwise.
const GRAINS_DEFAULT: usize = 20;
/// Grains in an answer at most.
const GRAINS_LIMIT: usize = 100;
/// The kinds of work by which grains are compared, as the query names them.
const ORDERS: [(&str, WorkOrder); 6] = [
    ("cpu", WorkOrder::Cpu),
    ("turns", WorkOrder::Turns),
    ("memory", WorkOrder::Memory),
    ("slowest", WorkOrder::Slowest),
    ("failed", WorkOrder::Failed),
    ("held", WorkOrder::Held),
];

/// `GET /v1/activity`.
pub(crate) async fn read(State(api): Shared, RawQuery(query): RawQuery) -> Result<Response, HttpError> {
    let filter = filter(query.as_deref().unwrap_or_default())?;
    Ok(Json(shown(&api.services.inspect.activity(&filter).await, &filter)).into_response())
}

fn filter(query: &str) -> Result<ActivityFilter, CallFailure> {
    let options = Options::read(query, &["type", "by", "limit"])?;
    let order = options
        .text("by")
        .map(|word| order_of(word).ok_or_else(|| bad(orders())));
    Ok(ActivityFilter {
        kind: options.parsed("type", GrainType::new)?,
        order: order.transpose()?.unwrap_or_default(),
        most: options.number_in("limit", 0..=GRAINS_LIMIT)?.unwrap_or(GRAINS_DEFAULT),
    })
}

fn order_of(word: &str) -> Option<WorkOrder> {
    let found = ORDERS.iter().find(|(name, _)| *name == word);
    found.map(|(_, order)| *order)
}

fn orders() -> String {
    let names: Vec<&str> = ORDERS.iter().map(|(name, _)| *name).collect();
    format!("`by` must be one of {}", names.join(", "))
}

fn shown(activity: &Activity, filter: &ActivityFilter) -> body::Activity {
    let buckets = activity.hosts.iter().map(|(_, host)| host.calls.by_time.len()).max();
    let grains = activity.grains(filter.order, filter.most);
    body::Activity {
        bounds_us: (0..buckets.unwrap_or(0)).map(CallCounts::bound_us).collect(),
        hosts: activity.hosts.iter().map(host).collect(),
        grains: grains.into_iter().map(grain).collect(),
        silent: activity.silent.iter().map(HostId::to_string).collect(),
    }
}

fn host((id, activity): &(HostId, HostActivity)) -> body::HostActivity {
    body::HostActivity {
        host: id.to_string(),
        calls: activity.calls.by_time.clone(),
        failed: activity.calls.failed,
        waits: activity.waits.iter().map(wait).collect(),
    }
}

fn wait(wait: &Wait) -> body::Wait {
    let name = |(r#type, key)| GrainAddress { r#type, key };
    body::Wait {
        caller: name(wait.caller.clone()),
        callee: name(wait.callee.clone()),
        callee_host: wait.callee_host.to_string(),
    }
}

fn grain((host, grain): (HostId, &BusyGrain)) -> body::BusyGrain {
    let activity = grain.activity;
    body::BusyGrain {
        r#type: grain.kind.clone(),
        key: grain.key.clone(),
        host: host.to_string(),
        turns_per_s: activity.turns_per_s,
        running_us_per_s: activity.running_us_per_s,
        memory_bytes: activity.memory_bytes,
        slowest_us: activity.slowest_us,
        failed: activity.failed,
        held: grain.held.as_ref().map(|held| body::Held {
            us_per_s: held.us_per_s,
            holds_per_s: held.holds_per_s,
            r#type: held.kind.to_string(),
            method: held.method.clone(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use granary_core::api::Code;

    use super::*;

    #[test]
    fn options_are_checked() {
        let read = |query: &str| filter(query).map(|filter| (filter.order, filter.most));
        assert_eq!(read(""), Ok((WorkOrder::Cpu, 20)));
        assert_eq!(read("by=memory&limit=0"), Ok((WorkOrder::Memory, 0)));
        for wrong in ["by=size", "limit=101", "limit=-1", "type=A", "by=cpu&by=cpu", "kind=a"] {
            assert_eq!(read(wrong).unwrap_err().code, Code::BadArguments, "{wrong}");
        }
    }
}
