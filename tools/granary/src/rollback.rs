//! `granary rollback`: a type goes back to the revision before.

use clap::Args;
use ureq::http::Method;

use crate::address::segment;
use crate::client::Client;
use crate::output::Format;
use crate::{Failure, Target, deploy};

/// Roll a grain type back to its previous revision
#[derive(Args, Debug)]
pub(crate) struct Rollback {
    /// Grain type
    #[arg(value_name = "TYPE")]
    kind: String,
    /// Roll back every grain now instead of on its next call, and show progress
    #[arg(long)]
    now: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Rollback {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = Client::new(&self.target);
        let path = format!("/v1/modules/{}/rollback", segment(&self.kind));
        let current = client.send(Method::POST, &path, Vec::new())?.read()?;
        deploy::finish(
            &client,
            &self.kind,
            current,
            None,
            "is current again",
            self.now,
            self.format,
        )
    }
}
