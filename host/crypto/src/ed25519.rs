//! Ed25519.

use ed25519_dalek::pkcs8::{DecodePrivateKey, DecodePublicKey, EncodePrivateKey, EncodePublicKey, KeypairBytes};
use ed25519_dalek::{Signature, Signer, SigningKey, VerifyingKey};
use granary_core::guest::wit::crypto::{Format, Request};

use crate::CryptoError;
use crate::key::{Jwk, Key, Pair};

pub(crate) struct Ed25519 {
    public: VerifyingKey,
    private: Option<SigningKey>,
}

impl Ed25519 {
    fn of_private(key: SigningKey) -> Ed25519 {
        let (public, private) = (key.verifying_key(), Some(key));
        Ed25519 { public, private }
    }

    fn of_public(public: VerifyingKey) -> Ed25519 {
        Ed25519 { public, private: None }
    }

    fn of_jwk(jwk: &Jwk) -> Result<Option<Ed25519>, CryptoError> {
        let public = VerifyingKey::try_from(&jwk.get("x")?[..]).ok();
        if !jwk.has("d") {
            return Ok(public.map(Ed25519::of_public));
        }
        let key = SigningKey::try_from(&jwk.get("d")?[..]).ok().map(Ed25519::of_private);
        Ok(key.filter(|key| Some(key.public) == public))
    }

    fn private(&self) -> Result<&SigningKey, CryptoError> {
        self.private.as_ref().ok_or_else(CryptoError::mismatch)
    }
}

impl Pair for Ed25519 {
    fn generate(_: &Request) -> Result<Ed25519, CryptoError> {
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).map_err(CryptoError::operation)?;
        Ok(Ed25519::of_private(SigningKey::from_bytes(&seed)))
    }

    fn read(key: &Key) -> Result<Ed25519, CryptoError> {
        let data = key.bounded()?;
        let read = match key.format {
            Format::Raw => VerifyingKey::try_from(data).ok().map(Ed25519::of_public),
            Format::Spki => VerifyingKey::from_public_key_der(data).ok().map(Ed25519::of_public),
            Format::Pkcs8 => SigningKey::from_pkcs8_der(data).ok().map(Ed25519::of_private),
            Format::Jwk => Ed25519::of_jwk(&key.jwk()?)?,
        };
        read.ok_or_else(|| key.invalid("Ed25519"))
    }

    fn is_private(&self) -> bool {
        self.private.is_some()
    }

    fn pkcs8(&self) -> Result<Vec<u8>, CryptoError> {
        // With the public key it would be version 2, which many readers refuse.
        let key = KeypairBytes {
            secret_key: self.private()?.to_bytes(),
            public_key: None,
        };
        Ok(key.to_pkcs8_der().map_err(CryptoError::operation)?.as_bytes().to_vec())
    }

    fn spki(&self) -> Result<Vec<u8>, CryptoError> {
        Ok(self
            .public
            .to_public_key_der()
            .map_err(CryptoError::operation)?
            .into_vec())
    }

    fn raw(&self) -> Result<Vec<u8>, CryptoError> {
        Ok(self.public.as_bytes().to_vec())
    }

    fn jwk(&self) -> Jwk {
        let mut jwk = Jwk::default();
        jwk.set("x", self.public.as_bytes());
        self.private.iter().for_each(|key| jwk.set("d", key.as_bytes()));
        jwk
    }

    fn sign(&self, request: &Request) -> Result<Vec<u8>, CryptoError> {
        Ok(self.private()?.sign(&request.data).to_bytes().to_vec())
    }

    fn verify(&self, request: &Request) -> Result<bool, CryptoError> {
        // The Web Crypto API refuses points of small order.
        let verify = |signature| self.public.verify_strict(&request.data, &signature);
        Ok(Signature::from_slice(&request.signature).and_then(verify).is_ok())
    }
}
