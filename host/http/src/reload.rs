//! Reads a host's files again when it's told to: the token file, the TLS certificate and the keys for users' tokens. A
//! file that is wrong leaves in force what was before.
//!
//! **Not here:** the certificates of a cluster, which hosts make and renew by themselves (`cluster`).

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use granary_base::audit::{Audit, Entry};
use granary_core::api::Code;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::api::Api;
use super::connection::tls::Tls;

/// Tells a host to read again what it was given in files.
#[derive(Clone, Debug)]
pub struct Reloader(mpsc::Sender<()>);

/// The host's end of a [`Reloader`].
#[derive(Debug)]
pub struct Reloads(mpsc::Receiver<()>);

/// Makes a [`Reloader`] and the host's end of it.
pub fn reloader() -> (Reloader, Reloads) {
    let (told, hears) = mpsc::channel(1);
    (Reloader(told), Reloads(hears))
}

impl Reloader {
    /// Tells the host to read its files again, and returns at once. A host that has yet to begin with an earlier order
    /// reads once for both.
    pub fn reload(&self) {
        let _ = self.0.try_send(());
    }
}

impl Reloads {
    /// Reads the files at each order, and the keys for users' tokens periodically too; never ends.
    pub(super) async fn run(mut self, api: Arc<Api>) {
        let on_order = async {
            while self.0.recv().await.is_some() {
                reload(&api).await;
            }
        };
        let periodically = join_all(api.security.users.keys().map(|keys| keys.keep_fresh()));
        tokio::join!(on_order, periodically);
        std::future::pending().await
    }
}

pub(super) async fn reload(api: &Arc<Api>) {
    let shared = api.clone();
    let read = tokio::task::spawn_blocking(move || read_again(&shared));
    if let Err(error) = read.await {
        tracing::error!(%error, "reload failed");
    }
    join_all(api.security.users.keys().map(|keys| keys.refresh(Duration::ZERO))).await;
}

/// Reads the token file and the certificate again. May wait for a disk.
fn read_again(api: &Api) {
    // As with each administrative act, reading that can't be written down isn't done.
    if let Err(error) = write(&api.audit, Value::Null, "begun") {
        tracing::error!(%error, audit = %api.audit, "reload skipped: cannot write the audit log");
        return;
    }
    let certificate = api.security.tls.as_ref().map(Tls::reload);
    let (mut about, mut outcome) = match api.security.read_again() {
        None if certificate.is_some() || !api.config.users.is_empty() => (Value::Null, "done"),
        None => {
            tracing::info!("nothing to reload: no token file is configured");
            (Value::Null, "done")
        }
        Some(Ok(changes)) => {
            if changes.revokes() {
                api.streams.tokens_changed.send_replace(());
            }
            let about = json!(changes);
            tracing::info!(%about, "reloaded the token file");
            (about, "done")
        }
        Some(Err(error)) => {
            tracing::error!(%error, "cannot reload the token file: the previous tokens remain valid");
            (Value::from(error.to_string()), Code::BadArguments.as_str())
        }
    };
    match certificate {
        None => {}
        Some(Ok(())) => tracing::info!("reloaded the TLS certificate"),
        Some(Err(error)) => {
            tracing::error!(
                error,
                "cannot reload the TLS certificate: the previous one stays in use"
            );
            (about, outcome) = (json!({"tls": error, "tokens": about}), Code::BadArguments.as_str());
        }
    }
    if let Err(error) = write(&api.audit, about, outcome) {
        tracing::error!(%error, audit = %api.audit, "cannot write the outcome of the reload to the audit log");
    }
}

/// Writes a line about the reading into the audit log. Only the user who runs the host, its folder's owner, can send it
/// a signal.
fn write(audit: &Audit, about: Value, outcome: &'static str) -> std::io::Result<()> {
    audit.write(&Entry {
        request_id: None,
        by: "owner".to_owned(),
        from: "a signal".to_owned(),
        act: "reload",
        about,
        outcome,
    })
}
