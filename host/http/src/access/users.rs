//! Verifies end users' JSON Web Tokens, and mints them under `granary dev`.
//!
//! **Not here:** what a user may do (`authorize`).

mod keys;
mod provider;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use granary_base::clock::wall_millis;
use granary_core::api::Code;
use granary_core::identity::User;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use serde_json::{Map, Value};

use self::keys::KeySet;
use crate::config::{DevKey, UserConfig};
use crate::error::HttpError;

/// The longest token. Its claims travel with each of the user's calls.
const TOKEN_LIMIT: usize = 16 << 10;
/// The longest subject, which is that of a grain's key.
const SUBJECT_LIMIT: usize = 1024;
/// How far the provider's clock may be ahead of ours, in seconds.
const CLOCK_SKEW: u64 = 60;
/// The issuer, audience and key id of `granary dev`'s own tokens.
const DEV: &str = "granary-dev";

/// The issuers that a host trusts. There may be none.
#[derive(Debug)]
pub(crate) struct Users {
    provider: Option<(UserConfig, Arc<KeySet>)>,
    dev: Option<DevKey>,
}

impl Users {
    /// Reads the keys that are in files. Connects to nothing.
    pub(super) fn open(config: Option<&UserConfig>, dev: Option<&DevKey>, ca: Option<&Path>) -> Result<Users, String> {
        provider::install();
        let open = |config: &UserConfig| KeySet::open(&config.keys, ca).map(|keys| (config.clone(), Arc::new(keys)));
        Ok(Users {
            provider: config.map(open).transpose()?,
            dev: dev.cloned(),
        })
    }

    /// Whether `token` is to be verified as a user's.
    pub(super) fn is_candidate(&self, token: &str) -> bool {
        (self.provider.is_some() || self.dev.is_some()) && token.matches('.').count() == 2
    }

    /// The provider's keys.
    pub(crate) fn keys(&self) -> Option<&Arc<KeySet>> {
        self.provider.as_ref().map(|(_, keys)| keys)
    }

    pub(super) async fn verify(&self, token: &str) -> Result<User, HttpError> {
        if token.len() > TOKEN_LIMIT {
            return Err(invalid(&format!("it is longer than {TOKEN_LIMIT} bytes")));
        }
        let header = jsonwebtoken::decode_header(token)
            .map_err(|_| invalid("it is unsigned, malformed or signed with an unsupported algorithm"))?;
        let (config, keys) = match (&self.provider, &self.dev) {
            (_, Some(DevKey(secret))) if header.kid.as_deref() == Some(DEV) => {
                let key = DecodingKey::from_secret(secret).expect("the secret is not empty");
                return decode(token, &key, &validation(Algorithm::HS256, DEV, &[DEV])).map_err(refusal);
            }
            (Some(provider), _) => provider,
            (None, _) => return Err(invalid("it was not minted by this `granary dev`")),
        };
        // The keys decide which algorithms are allowed, so a token cannot pass a public key off as an HMAC secret.
        let validation = validation(header.alg, &config.issuer, &config.audiences);
        let mut result = Err(ErrorKind::InvalidAlgorithm);
        for key in keys.find(&header).await?.iter().filter(|key| key.fits(&header)) {
            result = decode(token, &key.key, &validation);
            if !matches!(result, Err(ErrorKind::InvalidSignature)) {
                break;
            }
        }
        result.map_err(refusal)
    }

    /// A token with these claims; `None` unless the host runs under `granary dev`.
    pub(crate) fn mint(&self, mut claims: Map<String, Value>, lifetime: Duration) -> Option<String> {
        let key = EncodingKey::from_secret(&self.dev.as_ref()?.0).ok()?;
        let expires = (wall_millis() / 1000).saturating_add(lifetime.as_secs());
        let own = [("iss", DEV.into()), ("aud", DEV.into()), ("exp", Value::from(expires))];
        claims.extend(own.map(|(name, value)| (name.to_owned(), value)));
        let mut header = Header::new(Algorithm::HS256);
        header.kid = Some(DEV.to_owned());
        jsonwebtoken::encode(&header, &claims, &key).ok()
    }
}

fn validation(algorithm: Algorithm, issuer: &str, audiences: &[impl ToString]) -> Validation {
    let mut validation = Validation::new(algorithm);
    validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
    validation.set_issuer(&[issuer]);
    validation.set_audience(audiences);
    (validation.validate_nbf, validation.leeway) = (true, CLOCK_SKEW);
    validation
}

fn decode(token: &str, key: &DecodingKey, validation: &Validation) -> Result<User, ErrorKind> {
    let decoded = jsonwebtoken::decode::<Value>(token, key, validation);
    let claims = decoded.map_err(jsonwebtoken::errors::Error::into_kind)?.claims;
    // The library applies the leeway to `exp` too, but streams end at that very time.
    let expires_ms = (claims["exp"].as_f64().unwrap_or_default() * 1000.0) as u64;
    if expires_ms <= wall_millis() {
        return Err(ErrorKind::ExpiredSignature);
    }
    let subject = claims["sub"].as_str();
    let subject = subject.filter(|subject| (1..=SUBJECT_LIMIT).contains(&subject.len()));
    Ok(User {
        subject: subject.ok_or(ErrorKind::InvalidSubject)?.into(),
        claims: claims.to_string().into(),
        expires_ms,
    })
}

fn refusal(error: ErrorKind) -> HttpError {
    invalid(&match error {
        ErrorKind::ExpiredSignature => "it has expired".to_owned(),
        ErrorKind::ImmatureSignature => "it is not valid yet (`nbf`)".to_owned(),
        ErrorKind::InvalidIssuer => "its `iss` is not the host's --users-issuer".to_owned(),
        ErrorKind::InvalidAudience => "its `aud` does not contain the host's --users-audience".to_owned(),
        ErrorKind::InvalidSubject => format!("its `sub` must be 1 to {SUBJECT_LIMIT} bytes long"),
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            format!("its claim `{claim}` is missing or malformed")
        }
        ErrorKind::InvalidSignature => "its signature is wrong".to_owned(),
        ErrorKind::InvalidAlgorithm => "none of the host's keys has its `kid` and `alg`".to_owned(),
        _ => "it is malformed".to_owned(),
    })
}

fn invalid(why: &str) -> HttpError {
    HttpError::new(Code::Unauthenticated, format!("invalid user token: {why}"))
}
