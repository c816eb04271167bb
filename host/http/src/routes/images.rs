//! The handler of the routes that work on a grain's image: [`states`] and [`history`].

use axum::extract::{Extension, Request, State};
use axum::response::Response;

use super::{history, states};
use crate::api::{Caller, Shared};
use crate::error::HttpError;
use crate::headers;

pub(super) async fn answer(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Result<Response, HttpError> {
    let (parts, mut body) = request.into_parts();
    let result = match parts.uri.path().starts_with("/v1/history/") {
        true => history::route(&api, &caller, &parts, &mut body).await,
        false => states::route(&api, &caller, &parts, &mut body).await,
    };
    let mut response = api.finish(result, &parts.headers, body).await?;
    headers::not_cached(response.headers_mut());
    Ok(response)
}
