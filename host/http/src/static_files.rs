//! Serves an application's page and its files from the API's origin. They are public: no token is asked for.

use std::path::{Path, PathBuf};

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, Request, header};
use axum::response::{IntoResponse, Redirect};
use granary_core::api::Code;
use http_body_util::Either;
use tower::ServiceExt;
use tower_http::services::ServeFile;

use crate::Response;
use crate::arguments::percent;
use crate::error::HttpError;

/// The first path segments that stay the host's.
const RESERVED: [&str; 5] = ["v1", "dashboard", "healthz", "readyz", "metrics"];

/// Whether a request is for a static file, given that the host serves some.
pub(super) fn is_wanted(parts: &Parts) -> bool {
    let first = parts.uri.path().split('/').nth(1).unwrap_or_default();
    matches!(parts.method, Method::GET | Method::HEAD) && !RESERVED.contains(&first)
}

pub(super) async fn serve(root: &Path, parts: &Parts) -> Result<Response, HttpError> {
    let (root, path) = (root.to_owned(), parts.uri.path().to_owned());
    let found = tokio::task::spawn_blocking(move || find(&root, &path)).await;
    let mut response = match found.ok().flatten() {
        Some(Found::File(file)) => {
            let request = Request::from_parts(parts.clone(), Body::empty());
            let Ok(response) = ServeFile::new(file).oneshot(request).await;
            response.map(Body::new)
        }
        Some(Found::Directory) => {
            // Relative, so that it holds below a proxy's sub-path and cannot lead to another site.
            let name = parts.uri.path().rsplit('/').next().unwrap_or_default();
            let query = parts.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
            Redirect::temporary(&format!("./{name}/{query}")).into_response()
        }
        None => {
            let detail = "the static directory has no such file; the dashboard is at /dashboard";
            return Err(HttpError::new(Code::NotFound, detail));
        }
    };
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    Ok(response.map(Either::Right))
}

#[derive(Debug, PartialEq, Eq)]
enum Found {
    File(PathBuf),
    /// A directory whose URL lacks the final slash, without which its page's relative links would miss.
    Directory,
}

fn find(root: &Path, url_path: &str) -> Option<Found> {
    let is_hidden = |path: &Path| path.iter().any(|name| name.as_encoded_bytes().starts_with(b"."));
    let mut relative = PathBuf::from(percent::decode(url_path).ok()?.trim_start_matches('/'));
    if url_path.ends_with('/') {
        relative.push("index.html");
    }
    if is_hidden(&relative) {
        return None;
    }
    // Resolved for each request: a build may replace the directory, and a link in it may lead anywhere.
    let root = root.canonicalize().ok()?;
    let file = root.join(relative).canonicalize().ok()?;
    if is_hidden(file.strip_prefix(&root).ok()?) {
        return None;
    }
    match file.is_dir() && !url_path.ends_with('/') {
        true => Some(Found::Directory),
        false => file.is_file().then_some(Found::File(file)),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_visible_files_inside_the_directory_are_found() {
        let outside = tempfile::tempdir().unwrap();
        let root = outside.path().canonicalize().unwrap().join("web");
        for file in ["index.html", "a b/index.html", ".env", ".git/config", "../secret"] {
            fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            fs::write(root.join(file), "").unwrap();
        }
        for (link, target) in [
            ("out", "../secret"),
            ("env", ".env"),
            ("up", ".."),
            ("home", "index.html"),
        ] {
            symlink(target, root.join(link)).unwrap();
        }
        let file = |name: &str| Some(Found::File(root.join(name)));
        assert_eq!(find(&root, "/"), file("index.html"));
        assert_eq!(find(&root, "/home"), file("index.html"));
        assert_eq!(find(&root, "/a%20b/"), file("a b/index.html"));
        assert_eq!(find(&root, "/a%20b"), Some(Found::Directory));
        let absolute = format!("/{}/secret", outside.path().display());
        let refused = "/.env /%2eenv /.git/config /../secret /%2e%2e%2fsecret /a%20b/../index.html /out /env /up/secret \
                       /index.html%00 /%ff /absent";
        for path in refused.split(' ').chain([&*absolute]) {
            assert_eq!(find(&root, path), None, "{path}");
        }
    }
}
