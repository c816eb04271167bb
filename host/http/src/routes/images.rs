//! The handler of the routes that work on a grain's image: [`states`] and [`history`].

use std::sync::Arc;

use axum::extract::{Extension, Request, State};
use axum::response::Response;
use granary_core::api::Code;

use super::{history, states};
use crate::api::{Api, Caller, refuse};
use crate::arguments::body;
use crate::backend::Backend;
use crate::headers;

pub(super) async fn answer<H: Backend>(
    State(api): State<Arc<Api<H>>>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Response {
    let (parts, mut body) = request.into_parts();
    let answer = match parts.uri.path().starts_with("/v1/history/") {
        true => history::route(&api, &caller, &parts, &mut body).await,
        false => states::route(&api, &caller, &parts, &mut body).await,
    };
    match answer {
        Ok(mut response) => {
            headers::not_cached(response.headers_mut());
            response
        }
        Err(refusal) => {
            // A client that is still sending its body would not get to see the refusal.
            if refusal.code() != Code::SlowClient {
                body::discard(&mut body, &parts.headers, api.config.body_timeout).await;
            }
            refuse(refusal, &caller)
        }
    }
}
