//! Serves the directory of `--static` on the application's listener. Its files are public: no token is asked for.

mod cache;

use std::io;
use std::path::{Path, PathBuf};

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Request, StatusCode, header};
use granary_services::apps::contents::{is_hidden, media_type};
use http_body_util::Either;
use tower::ServiceExt;
use tower_http::services::ServeFile;

use self::cache::Opened;
use crate::Response;
use crate::arguments::percent;
use crate::blobs::range::{self, Wanted};
use crate::file_response::{self, REVALIDATED, bodiless};

/// Answers with the file at a URL's path, if there is one.
pub(super) async fn serve(root: &Path, path: &str, parts: &Parts) -> Option<Response> {
    let (root, path) = (root.to_owned(), path.to_owned());
    let opened = tokio::task::spawn_blocking(move || match find(&root, &path) {
        Some(Found::File(file)) => cache::open(file).map(Some),
        Some(Found::Directory) => Ok(None),
        None => Err(io::ErrorKind::NotFound.into()),
    });
    match opened.await.unwrap_or_else(|error| Err(error.into())) {
        Ok(Some(Opened::Loaded(contents))) => Some(file_response::send(parts, &contents, REVALIDATED)),
        Ok(Some(Opened::Streamed(file, version, size))) => Some(stream(&file, (&version, size), parts).await),
        Ok(None) => Some(file_response::to_directory(parts)),
        Err(error) => {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "cannot read a file of the static directory");
            }
            None
        }
    }
}

async fn stream(file: &Path, (version, size): (&str, u64), parts: &Parts) -> Response {
    let (etag, mut request) = (format!("\"{version}\""), Request::builder().method(&parts.method));
    match range::wanted(&parts.headers, &etag, size) {
        Wanted::Unchanged => return bodiless(StatusCode::NOT_MODIFIED, &etag, REVALIDATED),
        Wanted::Changed => return bodiless(StatusCode::PRECONDITION_FAILED, &etag, REVALIDATED),
        Wanted::Unsatisfiable => request = request.header(header::RANGE, format!("bytes={size}-")),
        Wanted::Part(part) => request = request.header(header::RANGE, format!("bytes={}-{}", part.start, part.end - 1)),
        Wanted::Whole => {}
    }
    let request = request.body(Body::empty()).expect("numbers are a header's value");
    let Ok(mut response) = ServeFile::new(file).oneshot(request).await;
    let own = bodiless(response.status(), &etag, REVALIDATED).into_parts().0.headers;
    let headers = response.headers_mut();
    headers.remove(header::LAST_MODIFIED);
    headers.insert(
        header::CONTENT_TYPE,
        file_response::value(&media_type(&file.to_string_lossy())),
    );
    headers.extend(own);
    response.map(|body| Either::Right(Body::new(body)))
}

#[derive(Debug, PartialEq, Eq)]
enum Found {
    File(PathBuf),
    /// A directory whose URL lacks the final slash.
    Directory,
}

fn find(root: &Path, url_path: &str) -> Option<Found> {
    let is_hidden = |path: &Path| is_hidden(&path.to_string_lossy());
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
        for file in [
            "index.html",
            "a b/index.html",
            ".env",
            ".git/config",
            ".well-known/a",
            "../secret",
        ] {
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
        assert_eq!(find(&root, "/.well-known/a"), file(".well-known/a"));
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
