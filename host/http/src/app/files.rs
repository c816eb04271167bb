//! The files on the application's listener: first those of the deployed application, then those of `--static`.

use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use granary_services::apps::Package;
use granary_services::apps::contents::Contents;

use crate::api::Api;
use crate::error::HttpError;
use crate::file_response::{self, IMMUTABLE, REVALIDATED};
use crate::{Response, static_files};

/// The file at a decoded path, if there is one.
pub(super) async fn find(
    api: &Api,
    app: Option<&Package>,
    path: &str,
    parts: &Parts,
) -> Result<Option<Response>, HttpError> {
    if !matches!(parts.method, Method::GET | Method::HEAD) {
        return Ok(None);
    }
    if let Some(app) = app {
        let page = |directory: &str| app.files.get(&format!("{directory}/index.html"));
        if let Some(file) = path.strip_suffix('/').map_or_else(|| app.files.get(path), page) {
            return Ok(Some(send(app, file, app.declared.is_immutable(path), parts)));
        }
        if page(path).is_some() {
            return Ok(Some(file_response::to_directory(parts)));
        }
        if app.declared.is_immutable(path)
            && let Some(file) = api.services.apps.old_file(&app.declared.kind, path).await?
        {
            return Ok(Some(send(app, &file, true, parts)));
        }
    }
    Ok(of_directory(api, parts.uri.path(), parts).await)
}

/// The page for a navigation that nothing else answers. A missing script or image stays a 404.
pub(super) async fn fallback(api: &Api, app: Option<&Package>, path: &str, parts: &Parts) -> Option<Response> {
    if !file_response::is_navigation(parts) || path.starts_with("/v1/") || path.starts_with("/.") {
        return None;
    }
    if let Some(app) = app {
        let page = app.fallback().filter(|_| !app.declared.is_immutable(path));
        return page.map(|page| send(app, page, false, parts));
    }
    // Conditions and ranges would be about the page that is missing.
    let mut plain = parts.clone();
    plain.headers.clear();
    match of_directory(api, "/404.html", &plain).await {
        Some(mut page) => {
            *page.status_mut() = StatusCode::NOT_FOUND;
            page.headers_mut().remove(header::ETAG);
            Some(page)
        }
        None => of_directory(api, "/index.html", parts).await,
    }
}

async fn of_directory(api: &Api, path: &str, parts: &Parts) -> Option<Response> {
    static_files::serve(api.config.static_dir.as_deref()?, path, parts).await
}

fn send(app: &Package, file: &Contents, is_immutable: bool, parts: &Parts) -> Response {
    let mut response = file_response::send(parts, file, if is_immutable { IMMUTABLE } else { REVALIDATED });
    for (name, value) in app.declared.files.iter().flat_map(|it| &it.headers) {
        // The deploy has checked both.
        let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
        response.headers_mut().extend(header);
    }
    response
}
