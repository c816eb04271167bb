//! `granary migrate`: migrates a grain to another host.

use clap::Args;
use serde_json::json;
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
        let body = json!({ "type": kind, "key": key, "host": self.to })
            .to_string()
            .into_bytes();
        let answer = Client::new(&self.target).send(Method::POST, "/v1/cluster/migrate", body)?;
        let pause = answer.value()?["pause_us"].as_u64().unwrap_or(0);
        out!("moved; the grain was paused for {:.1} ms", pause as f64 / 1000.0);
        Ok(())
    }
}
