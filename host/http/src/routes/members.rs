//! Takes hosts out of a cluster: by a drain, by removing one that is down, or by giving up lost disks.

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Extension, Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use granary_api::cluster::{Draining, RecoverRequest, Removed};
use serde_json::json;

use super::cluster::host_id;
use crate::access::About;
use crate::api::Shared;
use crate::arguments::encoding;
use crate::arguments::options::bad;
use crate::error::HttpError;

/// `POST /v1/cluster/drain`: everything migrates off this host, in the background.
pub(crate) async fn drain(State(api): Shared) -> Result<Response, HttpError> {
    api.services.balance.drain()?;
    Ok((
        StatusCode::ACCEPTED,
        Json(Draining {
            draining: true,
            restarting: false,
        }),
    )
        .into_response())
}

/// `DELETE /v1/cluster/drain`: this host takes grains and replicas again.
pub(crate) async fn cancel_drain(State(api): Shared) -> Result<Response, HttpError> {
    let restarting = api.services.balance.cancel_drain()?;
    if restarting {
        api.services.restart.restart(None, None).await?;
    }
    Ok(Json(Draining {
        draining: false,
        restarting,
    })
    .into_response())
}

/// `DELETE /v1/cluster/hosts/{host}`: removes a host that is down.
pub(crate) async fn remove(State(api): Shared, Path(host): Path<String>) -> Result<Response, HttpError> {
    let removed = api.services.cluster.remove(&[host_id(&host)?], false).await?;
    Ok((Extension(About(json!({ "host": host }))), Json(Removed { removed })).into_response())
}

/// `POST /v1/cluster/recover`: serves slots from their last replica, without the disks of `hosts`.
pub(crate) async fn recover(State(api): Shared, body: Bytes) -> Result<Response, HttpError> {
    let invalid = |error| {
        bad(format!(
            r#"invalid body, expected {{"hosts": [ID], "accept_data_loss": true}}: {error}"#
        ))
    };
    let request: RecoverRequest = encoding::parse(&body).map_err(invalid)?;
    if !request.accept_data_loss {
        return Err(
            bad("commits that only these hosts have will be lost: confirm with `accept_data_loss`".to_owned()).into(),
        );
    }
    let hosts = request
        .hosts
        .iter()
        .map(|host| host_id(host))
        .collect::<Result<Vec<_>, _>>()?;
    let removed = api.services.cluster.remove(&hosts, true).await?;
    Ok((
        Extension(About(json!({ "hosts": request.hosts }))),
        Json(Removed { removed }),
    )
        .into_response())
}
