//! Settles an intent whose root is lost: `POST /v1/cluster/settle`.

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Extension, State};
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
use granary_api::transactions::{SettleRequest, Settled};
use granary_core::id::{CallId, GrainKey, GrainName, GrainType};
use serde_json::json;

use crate::access::About;
use crate::api::Shared;
use crate::arguments::options::bad;
use crate::arguments::{encoding, query};
use crate::error::HttpError;

pub(super) async fn post(State(api): Shared, uri: Uri, body: Bytes) -> Result<Response, HttpError> {
    query::none(&uri)?;
    let expected = r#"{"type", "key", "transaction", "commit"}"#;
    let invalid = |error| bad(format!("invalid body, expected {expected}: {error}"));
    let request: SettleRequest = encoding::parse(&body).map_err(invalid)?;
    let kind = GrainType::new(&request.r#type).map_err(|error| bad(error.to_string()))?;
    let key = GrainKey::new(&request.key).map_err(|error| bad(error.to_string()))?;
    let id = request.transaction.parse::<CallId>();
    let id = id.map_err(|error| bad(format!("invalid transaction ID: {error}")))?;
    let (grain, committed) = (GrainName::new(kind, key), request.commit);
    let result = api.services.inspect.settle(&grain, id, committed).await;
    let settled = result.map(|failure| Settled {
        committed,
        root_error: failure.to_string(),
    });
    // A failure's audit record names the grain too, because its outcome may be unknown.
    Ok((
        Extension(About(json!(request))),
        settled.map(Json).map_err(HttpError::from),
    )
        .into_response())
}
