//! Checks the directory of `--static`, whose files are served without a token.

use std::path::{Path, PathBuf, absolute};

use granary_host::config::HostConfig;
use granary_host::http::KeySource;

/// Refuses a directory that is missing, has no listener, or would publish the host's data or keys. `key_files` are those
/// whose paths `config` no longer has.
pub(crate) fn check(config: &HostConfig, key_files: &[Option<PathBuf>]) -> Result<(), String> {
    let http = &config.http;
    let Some(directory) = &http.static_dir else {
        return Ok(());
    };
    let invalid = |why: &dyn std::fmt::Display| format!("invalid --static {}: {why}", directory.display());
    if http.app.listen.is_none() {
        return Err(invalid(
            &"files are served only on the application's listener: add --app-listen ADDR",
        ));
    }
    directory.read_dir().map_err(|error| invalid(&error))?;
    let user_secrets = http.users.iter().map(|users| match &users.keys {
        KeySource::Secret(path) => Some(path),
        _ => None,
    });
    let tls_key = http.tls.as_ref().map(|tls| &tls.key);
    let archive = config
        .archive
        .as_ref()
        .filter(|archive| !archive.url.starts_with("s3://"));
    let archive = archive.map(|archive| PathBuf::from(&archive.url));
    let blobs = config.blobs.as_ref().filter(|blobs| !blobs.url.starts_with("s3://"));
    let blobs = blobs.map(|blobs| PathBuf::from(blobs.url.trim_start_matches("file://")));
    let private = [
        Some(&config.data),
        archive.as_ref(),
        blobs.as_ref(),
        http.token_file.as_ref(),
        tls_key,
    ];
    let private = private
        .into_iter()
        .chain(user_secrets)
        .chain(key_files.iter().map(Option::as_ref));
    let root = resolved(directory);
    let overlaps = |path: &&PathBuf| resolved(path).starts_with(&root) || root.starts_with(resolved(path));
    match private.flatten().find(overlaps) {
        Some(path) => Err(invalid(&format!(
            "it would publish {}: put the page in a directory of its own",
            path.display()
        ))),
        None => Ok(()),
    }
}

/// The path without links, as far as it exists yet.
fn resolved(path: &Path) -> PathBuf {
    let path = absolute(path).unwrap_or_default();
    let through = |ancestor: &Path| Some(ancestor.canonicalize().ok()?.join(path.strip_prefix(ancestor).ok()?));
    path.ancestors().find_map(through).unwrap_or_default()
}
