//! ECDSA on P-256, P-384 and P-521.

use granary_core::guest::wit::crypto::{Curve, Format, Output, Request};
use p256::ecdsa::signature::hazmat::{PrehashSigner, PrehashVerifier};
use p256::elliptic_curve::Generate;
use p256::elliptic_curve::sec1::ToSec1Point;
use p256::pkcs8::{DecodePrivateKey, DecodePublicKey, EncodePrivateKey, EncodePublicKey};

use crate::key::{Jwk, Key, Pair};
use crate::request::Parameters;
use crate::{CryptoError, Operation};

/// The first byte of a point that has both coordinates.
const UNCOMPRESSED: u8 = 4;

pub(crate) fn run(operation: &Operation) -> Result<Output, CryptoError> {
    match operation.request.curve {
        Some(Curve::P256) => operation.with_pair::<P256>(),
        Some(Curve::P384) => operation.with_pair::<P384>(),
        Some(Curve::P521) => operation.with_pair::<P521>(),
        None => Err(CryptoError::unsupported("ECDSA without a curve")),
    }
}

// The bounds that a generic version needs are longer than its code.
macro_rules! curve {
    ($name:ident, $library:ident, $label:literal) => {
        struct $name {
            public: $library::PublicKey,
            private: Option<$library::SecretKey>,
        }

        impl $name {
            fn of_private(key: $library::SecretKey) -> $name {
                let (public, private) = (key.public_key(), Some(key));
                $name { public, private }
            }

            fn of_public(public: $library::PublicKey) -> $name {
                $name {
                    public,
                    private: None,
                }
            }

            fn of_jwk(jwk: &Jwk) -> Result<Option<$name>, CryptoError> {
                let (x, y) = (jwk.get("x")?, jwk.get("y")?);
                let point = [&[UNCOMPRESSED][..], &x, &y].concat();
                let public = $library::PublicKey::from_sec1_bytes(&point)
                    .ok()
                    .filter(|_| x.len() == y.len());
                if !jwk.has("d") {
                    return Ok(public.map($name::of_public));
                }
                let key = $library::SecretKey::from_slice(&jwk.get("d")?)
                    .ok()
                    .map($name::of_private);
                Ok(key.filter(|key| Some(key.public) == public))
            }

            fn private(&self) -> Result<&$library::SecretKey, CryptoError> {
                self.private.as_ref().ok_or_else(CryptoError::mismatch)
            }

            fn point(&self) -> Vec<u8> {
                self.public.to_sec1_point(false).as_bytes().to_vec()
            }
        }

        impl Pair for $name {
            fn generate(_: &Request) -> Result<$name, CryptoError> {
                let key = $library::SecretKey::try_generate().map_err(CryptoError::operation)?;
                Ok($name::of_private(key))
            }

            fn read(key: &Key) -> Result<$name, CryptoError> {
                let data = key.bounded()?;
                let read = match key.format {
                    // The library also reads compact points, which no standard has.
                    Format::Raw => $library::PublicKey::from_sec1_bytes(data)
                        .ok()
                        .filter(|_| data[0] <= UNCOMPRESSED)
                        .map($name::of_public),
                    Format::Spki => $library::PublicKey::from_public_key_der(data)
                        .ok()
                        .map($name::of_public),
                    // Also SEC 1, which `openssl ecparam` writes, and a grain cannot convert once it is a secret.
                    Format::Pkcs8 if key.is_secret => $library::SecretKey::from_der(data).ok().map($name::of_private),
                    Format::Pkcs8 => $library::SecretKey::from_pkcs8_der(data)
                        .ok()
                        .map($name::of_private),
                    Format::Jwk => $name::of_jwk(&key.jwk()?)?,
                };
                read.ok_or_else(|| key.invalid($label))
            }

            fn is_private(&self) -> bool {
                self.private.is_some()
            }

            fn pkcs8(&self) -> Result<Vec<u8>, CryptoError> {
                let encoded = self.private()?.to_pkcs8_der().map_err(CryptoError::operation)?;
                Ok(encoded.as_bytes().to_vec())
            }

            fn spki(&self) -> Result<Vec<u8>, CryptoError> {
                let encoded = self.public.to_public_key_der().map_err(CryptoError::operation)?;
                Ok(encoded.into_vec())
            }

            fn raw(&self) -> Result<Vec<u8>, CryptoError> {
                Ok(self.point())
            }

            fn jwk(&self) -> Jwk {
                let (mut jwk, point) = (Jwk::default(), self.point());
                let (x, y) = point[1..].split_at(point.len() / 2);
                jwk.set("x", x);
                jwk.set("y", y);
                self.private.iter().for_each(|key| jwk.set("d", &key.to_bytes()));
                jwk
            }

            fn sign(&self, request: &Request) -> Result<Vec<u8>, CryptoError> {
                let key = $library::ecdsa::SigningKey::from(self.private()?);
                let signed: Result<$library::ecdsa::Signature, _> = key.sign_prehash(&request.digest()?);
                Ok(signed.map_err(CryptoError::operation)?.to_bytes().to_vec())
            }

            fn verify(&self, request: &Request) -> Result<bool, CryptoError> {
                let (key, digest) = (
                    $library::ecdsa::VerifyingKey::from(&self.public),
                    request.digest()?,
                );
                let signature = $library::ecdsa::Signature::from_slice(&request.signature);
                Ok(signature
                    .and_then(|signature| key.verify_prehash(&digest, &signature))
                    .is_ok())
            }
        }
    };
}

curve!(P256, p256, "P-256");
curve!(P384, p384, "P-384");
curve!(P521, p521, "P-521");
