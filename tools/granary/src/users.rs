//! A host's settings for end users.

use std::path::PathBuf;

use clap::Args;
use granary_host::http::{HttpConfig, KeySource, UserConfig};
use serde::{Deserialize, Deserializer};

use crate::units;

/// End users
#[derive(Args, Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct Users {
    /// Accept end users' JWTs whose `iss` is exactly this, with keys from its OpenID Connect discovery unless others are given; every request then needs a token
    #[arg(id = "users-issuer", long, env = "GRANARY_USERS_ISSUER", value_name = "ISSUER")]
    issuer: Option<String>,
    /// A value that a user token's `aud` must contain, or without `aud` its `azp` or `client_id`; if repeated, any of them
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
    #[arg(skip)]
    provider: Vec<Provider>,
}

/// An identity provider: an entry of `[[users.provider]]`, or the one that the flags describe.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
struct Provider {
    issuer: Option<String>,
    #[serde(deserialize_with = "one_or_more")]
    audience: Vec<String>,
    subject_prefix: Option<String>,
    jwks: Option<String>,
    public_key: Option<PathBuf>,
    secret_file: Option<PathBuf>,
}

impl Users {
    /// Applies the flags, or else the settings of the file.
    pub(crate) fn apply(self, mut file: Users, config: &mut HttpConfig) -> Result<(), String> {
        match self.rate.or(file.rate) {
            Some(0) => return Err(units::invalid("--users-rate", "0", "must be at least 1")),
            Some(rate) => config.user_rate = rate,
            None => {}
        }
        let listed = std::mem::take(&mut file.provider);
        let (flags, file) = (self.main_provider(), file.main_provider());
        let first = Provider {
            issuer: flags.issuer.clone().or(file.issuer.clone()),
            audience: if flags.audience.is_empty() { &file } else { &flags }.audience.clone(),
            ..if flags.keys()?.is_some() { flags } else { file }
        };
        config.users = Vec::from_iter(first.config()?);
        for (number, provider) in (1..).zip(listed) {
            let added = provider.beside(&config.users);
            // Such an entry has keys instead of flags.
            let explain = |why: String| format!("[[users.provider]] number {number}: {}", why.replace("--users-", ""));
            config.users.push(added.map_err(explain)?);
        }
        Ok(())
    }

    fn main_provider(self) -> Provider {
        Provider {
            issuer: self.issuer,
            audience: self.audience,
            subject_prefix: None,
            jwks: self.jwks,
            public_key: self.public_key,
            secret_file: self.secret_file,
        }
    }
}

impl Provider {
    /// `None` if nothing is set.
    fn config(self) -> Result<Option<UserConfig>, String> {
        let keys = self.keys()?;
        let audiences = Vec::from_iter(self.audience.into_iter().filter(|audience| !audience.is_empty()));
        let issuer = self.issuer.filter(|issuer| !issuer.is_empty());
        let is_url = |issuer: &String| issuer.starts_with("https://") || issuer.starts_with("http://");
        let keys = keys.or_else(|| issuer.clone().filter(is_url).map(KeySource::Discovery));
        let missing = match (issuer, audiences.is_empty(), keys) {
            (None, true, None) => return Ok(None),
            (Some(issuer), false, Some(keys)) => {
                return Ok(Some(UserConfig {
                    issuer,
                    audiences,
                    subject_prefix: self.subject_prefix.unwrap_or_default(),
                    keys,
                }));
            }
            (None, ..) => "--users-issuer",
            (_, true, _) => "--users-audience",
            (.., None) => "one of --users-jwks, --users-public-key and --users-secret-file",
        };
        Err(format!("verifying user tokens also requires {missing}"))
    }

    fn beside(self, others: &[UserConfig]) -> Result<UserConfig, String> {
        if self.subject_prefix.is_none() && !others.is_empty() {
            return Err(
                "two providers may give the same `sub` to different people: set `subject-prefix`, for example to \
                        \"staff:\", or to \"\" if they share their users"
                    .to_owned(),
            );
        }
        let config = self.config()?.ok_or("it needs `issuer` and `audience`")?;
        match others.iter().any(|other| other.issuer == config.issuer) {
            true => Err(format!("another provider has the issuer `{}` too", config.issuer)),
            false => Ok(config),
        }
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

fn one_or_more<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a string or an array of strings")]
    enum Given {
        One(String),
        More(Vec<String>),
    }
    Ok(match Given::deserialize(deserializer)? {
        Given::One(one) => vec![one],
        Given::More(more) => more,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "issuer = 'https://a.example/'\naudience = ['app']\n[[provider]]\n";

    fn providers(text: &str) -> Result<Vec<UserConfig>, String> {
        let mut config = HttpConfig::default();
        let file = toml::from_str(&format!("{FIRST}{text}")).unwrap();
        Users::default().apply(file, &mut config).map(|()| config.users)
    }

    #[test]
    fn a_further_provider_must_say_whose_users_it_has() {
        let both = providers("issuer = 'own'\naudience = 'app'\nsecret-file = 'key'\nsubject-prefix = ''").unwrap();
        let keys = Vec::from_iter(both.into_iter().map(|provider| provider.keys));
        let discovery = KeySource::Discovery("https://a.example/".to_owned());
        assert_eq!(keys, [discovery, KeySource::Secret("key".into())]);
        for (text, says) in [
            ("issuer = 'https://b.example'\naudience = 'app'", "set `subject-prefix`"),
            (
                "issuer = 'https://b.example'\nsubject-prefix = 'b:'",
                "also requires audience",
            ),
            ("issuer = 'b'\naudience = 'app'\nsubject-prefix = 'b:'", "one of jwks"),
            (
                "issuer = 'https://a.example/'\naudience = 'b'\nsubject-prefix = ''",
                "another provider",
            ),
        ] {
            let error = providers(text).unwrap_err();
            assert!(error.contains("number 1") && error.contains(says), "{error}");
        }
    }
}
