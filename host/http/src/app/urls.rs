//! `/v1/resume/...`: the single-use URLs of tasks.

use axum::body::Bytes;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, header};
use granary_core::api::Code;
use granary_core::system::Resume;
use granary_grain::tasks::single_use;
use hyper::body::Body;
use url::Url;

use super::forwarded::Arrival;
use super::messages;
use crate::api::Api;
use crate::arguments::body::{self, Limits};
use crate::error::HttpError;
use crate::{Response, full};

/// Mail filters and chat previews follow links. So a link leads to this page, and only its button uses the URL up.
const PAGE: &str = "<!doctype html><meta charset=utf-8><meta name=viewport content='width=device-width'><title>Confirm</title>\
                    <form method=post><p>This link works once.</p><button>Confirm</button></form>\n";

pub(super) async fn answer<B: Body<Data = Bytes> + Unpin>(
    api: &Api,
    arrival: Arrival,
    (parts, url): (&Parts, &Url),
    body: &mut Option<B>,
) -> Result<Response, HttpError> {
    api.pace(None, arrival.address).await?;
    let subject = crate::access::subject_of(arrival.address).into();
    let spent = || {
        HttpError::new(
            Code::NotFound,
            "this URL has already been used, or its task no longer waits for it",
        )
    };
    let (task, grain) = single_use::parse(url.path()).ok_or_else(spent)?;
    match parts.method {
        Method::POST => {}
        Method::GET | Method::HEAD => return Ok(page("text/html; charset=utf-8", PAGE)),
        _ => return Err(HttpError::verb("GET, HEAD, POST", "a single-use URL takes a POST")),
    }
    let limits = Limits {
        bytes: single_use::BODY_LIMIT.min(api.config.body_limit),
        ..api.body_limits()
    };
    let read = match body {
        Some(body) => body::read(body, limits, &api.body_memory.for_user(Some(&subject))).await?,
        None => body::Read::default(),
    };
    let request = messages::request(&api.security, parts, (url.as_str(), arrival.address), &read.bytes);
    let value = serde_json::to_vec(&request).expect("strings have a JSON form").into();
    let _place = api.place()?;
    match api
        .services
        .tasks
        .resume(
            &grain,
            Resume {
                task,
                name: single_use::wait_name(url.path()),
                value,
            },
        )
        .await
    {
        Ok(true) => Ok(page("text/plain; charset=utf-8", "Received.\n")),
        Err(failure) if failure.code != Code::UnknownType => Err(failure.into()),
        // The same for every cause, so that nobody can find out which types and grains exist.
        _ => Err(spent()),
    }
}

fn page(kind: &'static str, text: &'static str) -> Response {
    let mut response = Response::new(full(text));
    for (name, value) in [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, "no-store"),
        (header::REFERRER_POLICY, "no-referrer"),
        (
            header::CONTENT_SECURITY_POLICY,
            "default-src 'none'; frame-ancestors 'none'",
        ),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
