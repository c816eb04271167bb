//! `granary token`: a word with which one more host joins the cluster.

use clap::Args;
use granary_api::cluster::{JoinToken, JoinTokenRequest};
use ureq::http::Method;

use crate::client::Client;
use crate::output::out;
use crate::{Failure, Target, units};

/// Print a join token for one new host
#[derive(Args, Debug)]
pub(crate) struct Token {
    /// How long the token is valid
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    valid: String,
    #[command(flatten)]
    target: Target,
}

impl Token {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let valid = units::duration_of("--valid", &self.valid).map_err(Failure::Usage)?;
        let request = JoinTokenRequest {
            valid_s: valid.as_secs(),
        };
        let issued: JoinToken = Client::new(&self.target).submit(Method::POST, "/v1/cluster/token", &request)?;
        out!("{}", issued.token);
        Ok(())
    }
}
