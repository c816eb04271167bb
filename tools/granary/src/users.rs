//! A host's settings for end users.

use std::path::PathBuf;

use clap::Args;
use granary_host::http::{HttpConfig, KeySource, UserConfig};
use serde::Deserialize;

use crate::units;

/// End users
#[derive(Args, Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct Users {
    /// Accept end users' JWTs whose `iss` is exactly this; every request then needs a token
    #[arg(id = "users-issuer", long, env = "GRANARY_USERS_ISSUER", value_name = "ISSUER")]
    issuer: Option<String>,
    /// A value that a user token's `aud` must contain; if repeated, any of them
    #[arg(
        id = "users-audience",
        long,
        env = "GRANARY_USERS_AUDIENCE",
        value_name = "AUDIENCE",
        value_delimiter = ','
    )]
    audience: Vec<String>,
    /// Verify user tokens with this JSON Web Key Set
    #[arg(id = "users-jwks", long, env = "GRANARY_USERS_JWKS", value_name = "URL|FILE")]
    jwks: Option<String>,
    /// Verify user tokens with this PEM public key
    #[arg(id = "users-public-key", long, env = "GRANARY_USERS_PUBLIC_KEY", value_name = "FILE")]
    public_key: Option<PathBuf>,
    /// Verify user tokens with the HMAC secret in this file
    #[arg(
        id = "users-secret-file",
        long,
        env = "GRANARY_USERS_SECRET_FILE",
        value_name = "FILE"
    )]
    secret_file: Option<PathBuf>,
    /// Maximum requests per second of one user to this host [default: 100]
    #[arg(id = "users-rate", long, env = "GRANARY_USERS_RATE", value_name = "N")]
    rate: Option<u32>,
}

impl Users {
    /// Applies the flags, or else the settings of the file.
    pub(crate) fn apply(self, file: Users, config: &mut HttpConfig) -> Result<(), String> {
        match self.rate.or(file.rate) {
            Some(0) => return Err(units::invalid("--users-rate", "0", "must be at least 1")),
            Some(rate) => config.user_rate = rate,
            None => {}
        }
        let keys = match self.keys()? {
            None => file.keys()?,
            of_flags => of_flags,
        };
        let mut audiences = if self.audience.is_empty() {
            file.audience
        } else {
            self.audience
        };
        audiences.retain(|audience| !audience.is_empty());
        let issuer = self.issuer.or(file.issuer).filter(|issuer| !issuer.is_empty());
        let missing = match (issuer, audiences.is_empty(), keys) {
            (None, true, None) => return Ok(()),
            (Some(issuer), false, Some(keys)) => {
                config.users = Some(UserConfig {
                    issuer,
                    audiences,
                    keys,
                });
                return Ok(());
            }
            (None, ..) => "--users-issuer",
            (_, true, _) => "--users-audience",
            (.., None) => "one of --users-jwks, --users-public-key and --users-secret-file",
        };
        Err(format!("verifying user tokens also requires {missing}"))
    }

    fn keys(&self) -> Result<Option<KeySource>, String> {
        let jwks = self.jwks.clone().map(|jwks| match jwks.contains("://") {
            true => KeySource::JwksUrl(jwks),
            false => KeySource::JwksFile(jwks.into()),
        });
        let public_key = self.public_key.clone().map(KeySource::PublicKey);
        let secret = self.secret_file.clone().map(KeySource::Secret);
        let mut given = [jwks, public_key, secret].into_iter().flatten();
        match (given.next(), given.next()) {
            (only, None) => Ok(only),
            _ => Err("give only one of --users-jwks, --users-public-key and --users-secret-file".to_owned()),
        }
    }
}
