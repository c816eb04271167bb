//! `granary user-token`: has the host of `granary dev` mint an end user's token.

use clap::Args;
use granary_api::credentials::{self, UserTokenRequest};
use serde_json::{Map, Value};
use ureq::http::Method;

use crate::client::Client;
use crate::output::out;
use crate::{Failure, Target, units};

/// Print a token for an end user; works only with `granary dev`
#[derive(Args, Debug)]
pub(crate) struct UserToken {
    /// The user's ID, which becomes the claim `sub`
    subject: String,
    /// More claims, each as NAME=VALUE; a value that is not JSON is a string
    #[arg(value_name = "CLAIM")]
    claims: Vec<String>,
    /// How long the token is valid
    #[arg(long, value_name = "DURATION", default_value = "24h")]
    valid: String,
    #[command(flatten)]
    target: Target,
}

impl UserToken {
    pub(crate) fn run(self) -> Result<(), Failure> {
        units::duration_of("--valid", &self.valid).map_err(Failure::Usage)?;
        let claim = |claim: &String| {
            let usage = || Failure::Usage(format!("invalid claim `{claim}`: expected NAME=VALUE"));
            let (name, value) = claim.split_once('=').ok_or_else(usage)?;
            Ok((
                name.to_owned(),
                serde_json::from_str(value).unwrap_or_else(|_| value.into()),
            ))
        };
        let claims = self
            .claims
            .iter()
            .map(claim)
            .collect::<Result<Map<String, Value>, Failure>>()?;
        let request = UserTokenRequest {
            subject: self.subject,
            claims,
            valid: Some(self.valid),
        };
        let issued: credentials::UserToken =
            Client::new(&self.target).submit(Method::POST, "/v1/dev/token", &request)?;
        out!("{}", issued.token);
        Ok(())
    }
}
