//! Certificates and users' tokens, as operators and identity providers would make them.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rcgen::{CertificateParams, IsCa, KeyPair, PublicKeyData, SigningKey};
use serde_json::{Value, json};
use tempfile::TempDir;

/// 2048 bits in PKCS #8. It is stored because ring cannot generate RSA keys.
const RSA_KEY: &[u8] = include_bytes!("throwaway-rsa-key.der");

/// A self-signed certificate for this machine and its key, in `cert.pem`, `key.pem` and `public.pem`.
#[derive(Debug)]
pub struct Keys {
    directory: TempDir,
    key: KeyPair,
}

impl Keys {
    /// A new certificate for the tests' RSA key, which also signs tokens.
    pub fn generate() -> Keys {
        Keys::of(KeyPair::try_from(RSA_KEY).unwrap())
    }

    /// A certificate for a new ECDSA key, which is only for TLS.
    pub fn ecdsa() -> Keys {
        Keys::of(KeyPair::generate().unwrap())
    }

    fn of(key: KeyPair) -> Keys {
        let mut params = CertificateParams::new(["localhost", "127.0.0.1"].map(String::from)).unwrap();
        params.is_ca = IsCa::ExplicitNoCa;
        let certificate = params.self_signed(&key).unwrap();
        let directory = TempDir::new().unwrap();
        for (file, label, der) in [
            ("cert.pem", "CERTIFICATE", certificate.der().to_vec()),
            ("key.pem", "PRIVATE KEY", key.serialize_der()),
            ("public.pem", "PUBLIC KEY", key.subject_public_key_info()),
        ] {
            let lines: String = der.chunks(48).map(|line| STANDARD.encode(line) + "\n").collect();
            let pem = format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n");
            let path = directory.path().join(file);
            fs::write(&path, pem).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
        }
        Keys { directory, key }
    }

    /// The path of a file in the keys' directory.
    pub fn path(&self, name: &str) -> String {
        self.directory.path().join(name).to_str().unwrap().to_owned()
    }

    /// The public key as a JSON Web Key Set.
    pub fn jwks(&self) -> String {
        // The modulus follows two DER headers and a sign byte.
        let n = URL_SAFE_NO_PAD.encode(&self.key.public_key_raw()[9..9 + 256]);
        json!({"keys": [{"kty": "RSA", "kid": "k", "alg": "RS256", "n": n, "e": "AQAB"}]}).to_string()
    }

    /// An RS256 token of the issuer `provider` for the audience `app`, with these claims besides.
    pub fn token(&self, mut claims: Value) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let expires = claims["exp"].as_u64().unwrap_or(now + 3600);
        (claims["iss"], claims["aud"], claims["exp"]) = (json!("provider"), json!("app"), json!(expires));
        let parts = [json!({"alg": "RS256", "kid": "k"}), claims];
        let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.key.sign(message.as_bytes()).unwrap();
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

/// The flags that make a host accept [`Keys::token`], given the flag for the key.
pub fn user_flags<'a>(key_flag: &'a str, value: &'a str) -> [&'a str; 6] {
    ["--users-issuer", "provider", "--users-audience", "app", key_flag, value]
}

/// HMAC-SHA256.
pub fn hmac(key: &str, message: &str) -> Vec<u8> {
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key.as_bytes());
    ring::hmac::sign(&key, message.as_bytes()).as_ref().to_vec()
}
