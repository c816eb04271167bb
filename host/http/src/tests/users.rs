//! End users' tokens, their keys and their limits. Tokens are signed here with ring, not by the library that reads them.

use std::path::PathBuf;
use std::time::Duration;

use axum::routing::get;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use granary_base::clock::wall_millis;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::script::Served;
use super::wire::Got;
use crate::connection::arrival::Entrance;
use crate::{DevKey, HttpConfig, KeySource, UserConfig};

/// Open to the user whose subject is the key.
const OWN: &str = "/v1/grains/counter/ann/unit";
const LOGOUT: &str = "http://schemas.openid.net/event/backchannel-logout";

/// An identity provider with one ES256 key, and a directory for its files.
pub(super) struct Provider {
    key: EcdsaKeyPair,
    kid: &'static str,
    files: TempDir,
}

impl Provider {
    pub(super) fn new() -> Provider {
        let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let key = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        Provider {
            key: EcdsaKeyPair::from_pkcs8(algorithm, key.as_ref(), &random).unwrap(),
            kid: "first",
            files: TempDir::new().unwrap(),
        }
    }

    pub(super) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.files.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    }

    fn jwks(&self) -> String {
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|part| URL_SAFE_NO_PAD.encode(part));
        let ours = json!({"kty": "EC", "crv": "P-256", "use": "sig", "kid": self.kid, "x": x, "y": y});
        let secret = json!({"kty": "oct", "kid": "published", "k": URL_SAFE_NO_PAD.encode("x".repeat(32))});
        json!({"keys": [{"kty": "unknown"}, secret, ours]}).to_string()
    }

    pub(super) fn config(&self) -> HttpConfig {
        config_with(KeySource::JwksFile(self.write("jwks", &self.jwks())))
    }

    pub(super) fn token(&self, changes: Value) -> String {
        self.typed_token("JWT", changes)
    }

    fn typed_token(&self, kind: &str, changes: Value) -> String {
        let sign = |message: &[u8]| self.key.sign(&SystemRandom::new(), message).unwrap().as_ref().to_vec();
        token_with(&json!({"alg": "ES256", "kid": self.kid, "typ": kind}), changes, sign)
    }
}

fn config_with(keys: KeySource) -> HttpConfig {
    HttpConfig {
        users: vec![UserConfig {
            issuer: "provider".to_owned(),
            audiences: vec!["app".to_owned(), "web".to_owned()],
            subject_prefix: String::new(),
            keys,
        }],
        ..HttpConfig::default()
    }
}

/// A token of the user `ann`, with `changes` to its claims; null removes one.
pub(super) fn token_with(header: &Value, changes: Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let mut claims = json!({"iss": "provider", "aud": "app", "sub": "ann", "exp": wall_millis() / 1000 + 3600});
    let all = claims.as_object_mut().unwrap();
    all.extend(changes.as_object().unwrap().clone());
    all.retain(|_, value| !value.is_null());
    let message = [header, &claims]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(sign(message.as_bytes())))
}

fn hmac_token(kid: &str, secret: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let sign = |message: &[u8]| hmac::sign(&key, message).as_ref().to_vec();
    token_with(&json!({"alg": "HS256", "kid": kid}), json!({}), sign)
}

async fn post(served: &Served, path: &str, token: &str) -> Got {
    let headers = format!("authorization: Bearer {token}\r\nidempotency-key: k\r\n");
    served.connect().await.ask("POST", path, &headers, "").await
}

#[tokio::test]
async fn a_refused_token_is_told_why() {
    let (provider, now) = (Provider::new(), wall_millis() / 1000);
    let served = Served::with(provider.config()).await;
    for (token, says) in [
        (provider.token(json!({"exp": now - 1})), "has expired"),
        (provider.token(json!({"exp": null})), "`exp` is missing"),
        (provider.token(json!({"exp": "never"})), "invalid user token"),
        (provider.token(json!({"nbf": now + 600})), "not valid yet"),
        (provider.token(json!({"iss": null})), "`iss` is missing"),
        (provider.token(json!({"iss": "provider/"})), "--users-issuer"),
        (provider.token(json!({"aud": null})), "`aud` is missing"),
        (provider.token(json!({"aud": []})), "--users-audience"),
        (provider.token(json!({"aud": null, "azp": "other"})), "`aud` is missing"),
        (
            provider.token(json!({"aud": "other", "azp": "app"})),
            "--users-audience",
        ),
        (provider.token(json!({"aud": 7, "client_id": "app"})), "`aud`"),
        (provider.token(json!({"cnf": {"jkt": "x"}})), "bound to a key"),
        (provider.token(json!({"events": {LOGOUT: {}}})), "reports a logout"),
        (
            provider.typed_token("application/Logout+JWT", json!({})),
            "reports a logout",
        ),
        (provider.token(json!({"sub": null})), "`sub` is missing"),
        (provider.token(json!({"sub": ""})), "1 to 1024 bytes"),
        (provider.token(json!({"pad": "x".repeat(16 << 10)})), "longer than"),
        (Provider::new().token(json!({})), "signature is wrong"),
        (hmac_token("first", &provider.jwks()), "none of the host's keys"),
        (hmac_token("published", &"x".repeat(32)), "none of the host's keys"),
        (hmac_token("granary-dev", &"\0".repeat(32)), "none of the host's keys"),
        ("a.b.c".to_owned(), "malformed"),
    ] {
        let problem = post(&served, OWN, &token).await.problem(401, "unauthenticated");
        assert!(problem["detail"].as_str().unwrap().contains(says), "{says}: {problem}");
    }
    assert!(served.calls().is_empty());

    let token = provider.token(json!({"aud": ["other", "web"], "nbf": now + 30, "name": "Ann"}));
    assert_eq!(post(&served, OWN, &token).await.status, 200);
    let call = served.calls().remove(0);
    assert!(call.identity.user().unwrap().claims.contains(r#""name":"Ann""#));
    assert_eq!(call.idempotency.unwrap().scope, "user:ann");
    let left = served
        .api
        .authenticate(&token, ([127, 0, 0, 1].into(), Entrance::Port))
        .await
        .unwrap()
        .0
        .expires_in();
    assert!((3000..=3600).contains(&left.unwrap().as_secs()));
}

#[tokio::test]
async fn a_token_without_an_audience_names_the_application_otherwise() {
    let provider = Provider::new();
    let served = Served::with(provider.config()).await;
    for claims in [
        json!({"aud": null, "azp": "web"}),
        json!({"aud": null, "client_id": "app"}),
    ] {
        assert_eq!(post(&served, OWN, &provider.token(claims)).await.status, 200);
    }
}

#[tokio::test]
async fn no_provider_speaks_for_the_users_of_another() {
    let (first, second) = (Provider::new(), Provider::new());
    let mut config = first.config();
    config.users.push(UserConfig {
        issuer: "second".to_owned(),
        subject_prefix: "staff:".to_owned(),
        ..second.config().users.remove(0)
    });
    let served = Served::with(config).await;
    let (of_first, of_second) = (first.token(json!({})), second.token(json!({"iss": "second"})));
    let staff = "/v1/grains/counter/staff:ann/unit";
    for (path, token, status) in [
        (OWN, &of_first, 200),
        (staff, &of_second, 200),
        (OWN, &of_second, 403),
        (staff, &of_first, 403),
        (staff, &first.token(json!({"sub": "staff:ann"})), 401),
        (staff, &first.token(json!({"iss": "second"})), 401),
        (OWN, &second.token(json!({})), 401),
        (OWN, &first.token(json!({"iss": "third"})), 401),
    ] {
        assert_eq!(post(&served, path, token).await.status, status, "{path} {token}");
    }
}

#[tokio::test]
async fn keys_are_discovered_only_from_a_document_of_the_same_issuer() {
    let provider = Provider::new();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    let (issuer, keys) = (format!("{origin}/realm/"), provider.jwks());
    let document = json!({"issuer": issuer, "jwks_uri": format!("{origin}/keys")}).to_string();
    let routes = axum::Router::new()
        .route("/realm/.well-known/openid-configuration", get(async move || document))
        .route("/keys", get(async move || keys));
    tokio::spawn(async { axum::serve(listener, routes).await });
    for (issuer, status) in [(issuer.as_str(), 200), (issuer.trim_end_matches('/'), 503)] {
        let mut config = config_with(KeySource::Discovery(issuer.to_owned()));
        config.users[0].issuer = issuer.to_owned();
        let served = Served::with(config).await;
        let token = provider.token(json!({"iss": issuer}));
        assert_eq!(post(&served, OWN, &token).await.status, status, "{issuer}");
    }
}

#[tokio::test(start_paused = true)]
async fn keys_rotate_and_unknown_ones_cause_few_loads() {
    let (old, mut new) = (Provider::new(), Provider::new());
    new.kid = "second";
    let served = Served::with(old.config()).await;
    let status = async |provider: &Provider| post(&served, OWN, &provider.token(json!({}))).await.status;
    assert_eq!((status(&old).await, status(&new).await), (200, 401));
    old.write("jwks", &new.jwks());
    assert_eq!(status(&new).await, 401, "the keys have just been loaded");
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!((status(&new).await, status(&old).await), (200, 401));
    old.write("jwks", "{");
    served.reload().await;
    assert_eq!(status(&new).await, 200, "a failed load keeps the keys");
    old.config();
    served.reload().await;
    assert_eq!((status(&new).await, status(&old).await), (401, 200));
}

#[tokio::test]
async fn static_keys_verify_only_their_own_kind_of_token() {
    let (files, secret) = (Provider::new(), "s".repeat(32));
    let key = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
    let info = [
        b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00",
        key.public_key().as_ref(),
    ]
    .concat();
    let pem = format!(
        "-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----",
        STANDARD.encode(info)
    );
    let sign = |message: &[u8]| key.sign(message).as_ref().to_vec();
    let signed = token_with(&json!({"alg": "EdDSA", "kid": "any"}), json!({}), sign);
    let tokens = [signed, hmac_token("any", &secret), hmac_token("any", &pem)];
    for (keys, expected) in [
        (KeySource::PublicKey(files.write("key", &pem)), [200, 401, 401]),
        (
            KeySource::Secret(files.write("secret", &format!("{secret}\r\n"))),
            [401, 200, 401],
        ),
    ] {
        let served = Served::with(config_with(keys)).await;
        for (token, expected) in tokens.iter().zip(expected) {
            assert_eq!(post(&served, OWN, token).await.status, expected);
        }
    }
    for (keys, says) in [
        (KeySource::Secret(files.write("key", &pem)), "looks like a public key"),
        (KeySource::Secret(files.write("short", "s")), "at least 32 bytes"),
        (KeySource::PublicKey(files.write("secret", &secret)), "BEGIN PUBLIC KEY"),
        (
            KeySource::JwksFile(files.write("empty", r#"{"keys": []}"#)),
            "no RSA, EC or Ed25519 key",
        ),
        (
            KeySource::JwksFile(files.write("discovery", "{}")),
            "not a JSON Web Key Set",
        ),
        (KeySource::JwksUrl("http://id.example/keys".to_owned()), "use https://"),
    ] {
        let error = config_with(keys).check(([127, 0, 0, 1], 0).into()).unwrap_err();
        assert!(error.to_string().contains(says), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_user_s_requests_are_limited() {
    let provider = Provider::new();
    let mut config = provider.config();
    config.user_rate = 1;
    let served = Served::with(config).await;
    let status = async |claims| post(&served, "/v1/tickets", &provider.token(claims)).await.status;
    assert_eq!((status(json!({})).await, status(json!({"jti": 2})).await), (200, 200));
    let refused = post(&served, OWN, &provider.token(json!({"jti": 3}))).await;
    assert_eq!(refused.problem(429, "quota")["retryable"], true);
    assert_eq!(status(json!({"sub": "bob"})).await, 200);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(status(json!({})).await, 200);
}

#[tokio::test]
async fn only_a_dev_host_mints_tokens_and_serves_requests_without_one() {
    let (provider, order) = (Provider::new(), r#"{"subject": "ann", "claims": {"exp": 1}}"#);
    let mint = async |served: &Served| served.connect().await.ask("POST", "/v1/dev/token", "", order).await;
    mint(&Served::start().await).await.problem(404, "not_found");
    let mut config = provider.config();
    config.insecure = true;
    let production = Served::with(config.clone()).await;
    mint(&production).await.problem(401, "unauthenticated");

    config.dev_key = Some(DevKey([1; 32]));
    let dev = Served::with(config).await;
    let minted = mint(&dev).await.json();
    let token = minted["token"].as_str().unwrap();
    assert_eq!(post(&dev, OWN, token).await.status, 200);
    assert_eq!(post(&dev, OWN, &provider.token(json!({}))).await.status, 200);
    post(&dev, "/v1/grains/counter/bob/unit", token)
        .await
        .problem(403, "forbidden");
    post(&production, OWN, token).await.problem(401, "unauthenticated");
}
