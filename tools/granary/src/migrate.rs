//! `granary migrate`: migrates a grain to another host.

use clap::Args;
use granary_api::cluster::{MigrateRequest, Migrated};
use ureq::http::Method;

use crate::address::Address;
use crate::client::Client;
use crate::output::out;
use crate::{Failure, Target};

/// Migrate a grain to another host
#[derive(Args, Debug)]
pub(crate) struct Migrate {
    /// Grain address, as TYPE/KEY
    grain: Address,
    /// ID of the destination host, as shown by `granary status`
    #[arg(value_name = "HOST")]
    to: String,
    #[command(flatten)]
    target: Target,
}

impl Migrate {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (kind, key) = self.grain.parts();
        let request = MigrateRequest {
            r#type: kind.to_owned(),
            key: key.to_owned(),
            host: self.to,
        };
        let moved: Migrated = Client::new(&self.target).submit(Method::POST, "/v1/cluster/migrate", &request)?;
        out!(
            "moved; the grain was paused for {:.1} ms",
            moved.pause_us as f64 / 1000.0
        );
        Ok(())
    }
}
