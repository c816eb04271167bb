//! What `granary config`, `granary secret` and `granary origin` share: requests to `/v1/config/{type}`.

use clap::Args;
use granary_api::config::TypeConfig;
use serde::Serialize;
use ureq::http::Method;

use crate::address::segment;
use crate::client::Client;
use crate::document::Document;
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
    pub(crate) fn get(&self) -> Result<Document<TypeConfig>, Failure> {
        Client::new(&self.target).get(&self.path())
    }

    /// Prints a section: its JSON, or the `lines` that describe its entries.
    pub(crate) fn list(
        &self,
        section: &str,
        format: Format,
        lines: fn(&TypeConfig) -> Vec<String>,
    ) -> Result<(), Failure> {
        let config = self.get()?;
        if format.is_json() {
            out!("{}", config.json[section]);
        } else {
            lines(&config).iter().for_each(|line| out!("{line}"));
        }
        Ok(())
    }

    /// Sets an entry and returns the type's whole configuration.
    pub(crate) fn put(&self, section: &str, name: &str, body: &impl Serialize) -> Result<TypeConfig, Failure> {
        let client = Client::new(&self.target);
        let path = format!("{}/{section}/{}", self.path(), segment(name));
        let config = client.submit(Method::PUT, &path, body)?;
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
