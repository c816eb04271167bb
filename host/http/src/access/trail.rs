//! An administrative act's lines in the audit log: one before it begins, one when it has ended.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{Extensions, Method};
use granary_base::audit::{Audit, Entry};
use granary_core::api::Code;
use serde_json::Value;
use tokio::sync::Mutex;

use super::security::Principal;
use crate::api::Caller;
use crate::error::HttpError;

/// How long a line may take. Without a limit, a hung disk would leave the operator without a response.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Held by the thread that writes, so that a hung disk takes only one.
static WRITING: Mutex<()> = Mutex::const_new(());

/// The subject of an act, which its handler adds to its response.
#[derive(Clone, Debug)]
pub(crate) struct About(pub(crate) Value);

/// An act that has begun.
pub(crate) struct Trail {
    audit: Arc<Audit>,
    caller: Caller,
    act: String,
}

impl Trail {
    /// Writes down that an act begins. An act that can't be written down doesn't.
    pub(crate) async fn begin(
        audit: &Arc<Audit>,
        caller: &Caller,
        verb: &Method,
        path: &str,
    ) -> Result<Trail, HttpError> {
        let trail = Trail {
            audit: audit.clone(),
            caller: caller.clone(),
            act: format!("{verb} {}", path.chars().take(256).collect::<String>()),
        };
        match trail.write("begun", Value::Null).await {
            Ok(()) => Ok(trail),
            Err(error) => {
                tracing::error!(%error, audit = %trail.audit, "rejected an administrative action: cannot write the audit log");
                let detail = format!("the action was not performed because the audit log cannot be written: {error}");
                Err(HttpError::new(Code::Internal, detail))
            }
        }
    }

    /// Writes down the act's outcome.
    pub(crate) async fn end(self, code: Option<Code>, told: &Extensions) {
        let about = told.get::<About>().map_or(Value::Null, |About(about)| about.clone());
        if let Err(error) = self.write(code.map_or("done", Code::as_str), about).await {
            tracing::error!(%error, act = self.act, audit = %self.audit, "cannot write the outcome of an administrative action to the audit log");
        }
    }

    async fn write(&self, outcome: &'static str, about: Value) -> io::Result<()> {
        let (audit, act, caller) = (self.audit.clone(), self.act.clone(), self.caller.clone());
        let write = move || {
            audit.write(&Entry {
                request_id: Some(caller.id.to_string()),
                by: caller.by.to_string(),
                from: match caller.by {
                    Principal::Owner => "the owner's socket".to_owned(),
                    _ => caller.client.address.to_canonical().to_string(),
                },
                act: &act,
                about,
                outcome,
            })
        };
        let written = async {
            let writing = WRITING.lock().await;
            tokio::task::spawn_blocking(move || (write(), writing).0).await
        };
        let hung = |_| io::Error::other(format!("the disk has not responded for {} s", TIMEOUT.as_secs()));
        (tokio::time::timeout(TIMEOUT, written).await.map_err(hung)?).map_err(io::Error::other)?
    }
}
