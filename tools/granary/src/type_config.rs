//! What `granary config`, `granary secret` and `granary origin` share: requests to `/v1/config/{type}`.

use clap::Args;
use serde_json::Value;
use ureq::http::Method;

use crate::address::segment;
use crate::client::Client;
use crate::output::{Format, note, out};
use crate::{Failure, Target};

/// A type on a host.
#[derive(Args, Debug)]
pub(crate) struct OfType {
    /// Grain type
    #[arg(value_name = "TYPE")]
    pub(crate) kind: String,
    #[command(flatten)]
    target: Target,
}

impl OfType {
    /// Returns the entries of `values`, `secrets` or `origins`.
    pub(crate) fn section(&self, section: &str) -> Result<Value, Failure> {
        Ok(Client::new(&self.target).value(&self.path())?[section].take())
    }

    /// Prints a section, with `line` for each name and entry.
    pub(crate) fn list(&self, section: &str, format: Format, line: fn(&str, &Value) -> String) -> Result<(), Failure> {
        let entries = self.section(section)?;
        if format.is_json() {
            out!("{entries}");
            return Ok(());
        }
        for (name, entry) in entries.as_object().into_iter().flatten() {
            out!("{}", line(name, entry));
        }
        Ok(())
    }

    /// Sets an entry and returns the type's whole configuration.
    pub(crate) fn put(&self, section: &str, name: &str, body: &Value) -> Result<Value, Failure> {
        let client = Client::new(&self.target);
        let path = format!("{}/{section}/{}", self.path(), segment(name));
        let config = client
            .send(Method::PUT, &path, body.to_string().into_bytes())?
            .value()?;
        // Configuring before the first deploy is fine, but a misspelt type looks the same.
        let module = client.answer(Method::GET, &format!("/v1/modules/{}", segment(&self.kind)), Vec::new());
        if module.is_ok_and(|answer| answer.status == 404) {
            note!("note: `{}` is not deployed yet", self.kind);
        }
        Ok(config)
    }

    pub(crate) fn remove(&self, section: &str, name: &str) -> Result<(), Failure> {
        let path = format!("{}/{section}/{}", self.path(), segment(name));
        Client::new(&self.target).send(Method::DELETE, &path, Vec::new())?;
        out!("removed {name}");
        Ok(())
    }

    fn path(&self) -> String {
        format!("/v1/config/{}", segment(&self.kind))
    }
}
