//! The keys that verify users' tokens, kept up to date as the provider rotates them.
//!
//! They are loaded again periodically, on SIGHUP, and when a token names an unknown key. A load that fails leaves the
//! previous keys in force, so an outage of the provider signs nobody out.

use std::path::Path;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use granary_base::text_file;
use granary_core::api::Code;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Header};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::discovery::Remote;
use crate::config::KeySource;
use crate::error::HttpError;

/// How long a key that the provider has withdrawn may still be accepted.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// The least time between two loads, however many tokens name unknown keys.
const REFETCH_PAUSE: Duration = Duration::from_secs(5);
/// The most keys in a set. A token without a key id is tried against all of them.
const KEYS_LIMIT: usize = 100;
/// The shortest HMAC secret, as RFC 7518 demands for HS256.
const SHORTEST_SECRET: usize = 32;

/// One key, and the tokens that it is for.
#[derive(Debug)]
pub(super) struct Key {
    id: Option<String>,
    algorithm: Option<Algorithm>,
    pub(super) key: DecodingKey,
}

impl Key {
    pub(super) fn fits(&self, header: &Header) -> bool {
        self.key.family() == header.alg.family()
            && self.algorithm.is_none_or(|algorithm| algorithm == header.alg)
            && (self.id.is_none() || header.kid.is_none() || self.id == header.kid)
    }
}

/// The keys of one source.
#[derive(Debug)]
pub(crate) struct KeySet {
    source: KeySource,
    /// Set if the source is a URL.
    remote: Option<Remote>,
    /// Empty until a URL has been fetched.
    keys: RwLock<Arc<[Key]>>,
    /// When the last load ended. Held during a load, so that there is one at a time.
    loaded: Mutex<Option<Instant>>,
}

impl KeySet {
    pub(super) fn open(source: &KeySource, ca_file: Option<&Path>) -> Result<KeySet, String> {
        let (remote, keys) = match source {
            KeySource::JwksUrl(url) => (Some(Remote::key_set(url, ca_file)?), Vec::new()),
            KeySource::Discovery(issuer) => (Some(Remote::discovery(issuer, ca_file)?), Vec::new()),
            _ => (None, read(source)?),
        };
        Ok(KeySet {
            source: source.clone(),
            remote,
            keys: RwLock::new(keys.into()),
            loaded: Mutex::new(None),
        })
    }

    fn current(&self) -> Arc<[Key]> {
        self.keys.read().expect("no panic under this lock").clone()
    }

    /// Returns all keys, after loading them again if none fits the token.
    pub(super) async fn find(self: &Arc<Self>, header: &Header) -> Result<Arc<[Key]>, HttpError> {
        let keys = self.current();
        if keys.iter().any(|key| key.fits(header)) {
            return Ok(keys);
        }
        // In a task of its own: a client that disconnects must not cancel the load, and with it the pause.
        let this = self.clone();
        let _ = tokio::spawn(async move { this.refresh(REFETCH_PAUSE).await }).await;
        Some(self.current()).filter(|keys| !keys.is_empty()).ok_or_else(|| {
            let detail =
                "cannot verify user tokens yet: the identity provider's keys are unavailable; see the host's log";
            HttpError::new(Code::Overloaded, detail)
        })
    }

    /// Loads the keys now and then; never ends.
    pub(crate) async fn keep_fresh(&self) {
        loop {
            self.refresh(REFETCH_PAUSE).await;
            let has_keys = !self.current().is_empty();
            tokio::time::sleep(if has_keys { REFRESH_INTERVAL } else { REFETCH_PAUSE }).await;
        }
    }

    /// Loads the keys, unless the last attempt ended less than `pause` ago.
    pub(crate) async fn refresh(&self, pause: Duration) {
        let mut loaded = self.loaded.lock().await;
        if loaded.is_some_and(|loaded| loaded.elapsed() < pause) {
            return;
        }
        match self.load().await {
            Ok(keys) => *self.keys.write().expect("no panic under this lock") = keys.into(),
            Err(error) => tracing::error!(
                error,
                "cannot load the keys for user tokens: any previous ones stay in force"
            ),
        }
        *loaded = Some(Instant::now());
    }

    async fn load(&self) -> Result<Vec<Key>, String> {
        if let Some(remote) = &self.remote {
            return remote.load(jwks).await;
        }
        let source = self.source.clone();
        let read = tokio::task::spawn_blocking(move || read(&source)).await;
        read.map_err(|error| error.to_string())?
    }
}

fn read(source: &KeySource) -> Result<Vec<Key>, String> {
    type Parse = fn(&[u8]) -> Result<Vec<Key>, String>;
    let (flag, path, parse): (&str, &Path, Parse) = match source {
        KeySource::JwksUrl(_) | KeySource::Discovery(_) => unreachable!("a URL is fetched"),
        KeySource::JwksFile(path) => ("--users-jwks", path, jwks),
        KeySource::PublicKey(path) => ("--users-public-key", path, public_key),
        KeySource::Secret(path) => ("--users-secret-file", path, secret),
    };
    let text = match source {
        KeySource::PublicKey(_) => text_file::read_pem(path),
        _ => text_file::read(path),
    };
    let text = text.map_err(|error| error.to_string());
    let keys = text.and_then(|text| parse(text.trim().as_bytes()));
    keys.map_err(|why| format!("invalid {flag} {}: {why}", path.display()))
}

/// The public signing keys of a JSON Web Key Set. Providers list other keys too, which are passed over.
fn jwks(document: &[u8]) -> Result<Vec<Key>, String> {
    let document: Value = serde_json::from_slice(document).map_err(|error| format!("it is not JSON: {error}"))?;
    let listed = document["keys"].as_array();
    let listed = listed.ok_or("it is not a JSON Web Key Set: expected an object with the array `keys`")?;
    let usable = |listed: &Value| {
        let jwk: Jwk = serde_json::from_value(listed.clone()).ok()?;
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        let algorithm = jwk.common.key_algorithm.map(Algorithm::try_from).transpose().ok()?;
        let is_for_signatures = matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature));
        // A secret in a published set is no secret.
        let is_public = key.family() != AlgorithmFamily::Hmac;
        let id = jwk.common.key_id;
        (is_for_signatures && is_public).then_some(Key { id, algorithm, key })
    };
    let keys: Vec<Key> = listed.iter().filter_map(usable).collect();
    match keys.len() {
        0 => Err("it has no RSA, EC or Ed25519 key for signatures".to_owned()),
        1..=KEYS_LIMIT => Ok(keys),
        count => Err(format!("it has {count} keys, but the limit is {KEYS_LIMIT}")),
    }
}

fn public_key(pem: &[u8]) -> Result<Vec<Key>, String> {
    let parsers = [
        DecodingKey::from_rsa_pem,
        DecodingKey::from_ec_pem,
        DecodingKey::from_ed_pem,
    ];
    let key = parsers.into_iter().find_map(|parse| parse(pem).ok());
    let key = key.filter(|_| String::from_utf8_lossy(pem).contains("PUBLIC KEY-----"));
    key.map(only).ok_or_else(|| {
        "expected an RSA, EC or Ed25519 key that begins with `-----BEGIN PUBLIC KEY-----`; `openssl pkey -pubout` \
         makes one of a private key, and `openssl x509 -pubkey -noout` of a certificate"
            .to_owned()
    })
}

fn secret(secret: &[u8]) -> Result<Vec<Key>, String> {
    if secret.len() < SHORTEST_SECRET {
        return Err(format!("the secret must be at least {SHORTEST_SECRET} bytes long"));
    }
    if secret.starts_with(b"{") || String::from_utf8_lossy(secret).contains("-----BEGIN") {
        // Whoever has the public key could sign with it.
        return Err("this looks like a public key: use --users-public-key or --users-jwks".to_owned());
    }
    DecodingKey::from_secret(secret)
        .map(only)
        .map_err(|error| error.to_string())
}

fn only(key: DecodingKey) -> Vec<Key> {
    let (id, algorithm) = (None, None);
    vec![Key { id, algorithm, key }]
}
