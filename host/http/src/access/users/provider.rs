//! Gives `jsonwebtoken` the cryptography of ring, which TLS uses too. The library has no such backend of its own.

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::signature::{Error, Signer, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, EncodingKey};
use ring::hmac;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: signer,
    verifier_factory: verifier,
    // Only for making keys and thumbprints, which a host does not do.
    key_utils: KeyUtils::new_unimplemented(),
};

/// Installs the provider for this process, unless that has been done.
pub(super) fn install() {
    let _ = PROVIDER.install_default();
}

enum Scheme {
    Hmac(hmac::Algorithm),
    Rsa(&'static RsaParameters),
    Curve(&'static dyn VerificationAlgorithm),
}

fn scheme(algorithm: Algorithm) -> Option<Scheme> {
    let schemes = [
        (Algorithm::HS256, Scheme::Hmac(hmac::HMAC_SHA256)),
        (Algorithm::HS384, Scheme::Hmac(hmac::HMAC_SHA384)),
        (Algorithm::HS512, Scheme::Hmac(hmac::HMAC_SHA512)),
        (Algorithm::RS256, Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256)),
        (Algorithm::RS384, Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384)),
        (Algorithm::RS512, Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512)),
        (Algorithm::PS256, Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA256)),
        (Algorithm::PS384, Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA384)),
        (Algorithm::PS512, Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA512)),
        (Algorithm::ES256, Scheme::Curve(&signature::ECDSA_P256_SHA256_FIXED)),
        (Algorithm::ES384, Scheme::Curve(&signature::ECDSA_P384_SHA384_FIXED)),
        (Algorithm::EdDSA, Scheme::Curve(&signature::ED25519)),
    ];
    let mut schemes = schemes.into_iter();
    schemes.find_map(|(known, scheme)| (known == algorithm).then_some(scheme))
}

struct RingVerifier(Algorithm, Scheme, DecodingKey);

fn verifier(algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>> {
    let scheme = scheme(*algorithm).filter(|_| key.family() == algorithm.family());
    let scheme = scheme.ok_or(ErrorKind::InvalidAlgorithm)?;
    Ok(Box::new(RingVerifier(*algorithm, scheme, key.clone())))
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> std::result::Result<(), Error> {
        use DecodingKeyKind::{RsaModulusExponent, SecretOrDer};
        let verified = match (&self.1, self.2.kind()) {
            (Scheme::Hmac(hash), SecretOrDer(secret)) => {
                hmac::verify(&hmac::Key::new(*hash, secret), message, signature)
            }
            (Scheme::Rsa(padding), SecretOrDer(key)) => {
                UnparsedPublicKey::new(*padding, key).verify(message, signature)
            }
            (Scheme::Curve(curve), SecretOrDer(key)) => UnparsedPublicKey::new(*curve, key).verify(message, signature),
            (Scheme::Rsa(padding), RsaModulusExponent { n, e }) => {
                // Some providers write the modulus with a sign byte, which ring refuses.
                let (n, e) = (n.strip_prefix(&[0]).unwrap_or(n), &e[..]);
                RsaPublicKeyComponents { n, e }.verify(padding, message, signature)
            }
            (_, RsaModulusExponent { .. }) => return Err(Error::new()),
        };
        verified.map_err(|_| Error::new())
    }
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

/// Signs the tokens of `granary dev`.
struct HmacSigner(Algorithm, hmac::Key);

fn signer(algorithm: &Algorithm, key: &EncodingKey) -> Result<Box<dyn JwtSigner>> {
    match scheme(*algorithm) {
        Some(Scheme::Hmac(hash)) => Ok(Box::new(HmacSigner(*algorithm, hmac::Key::new(hash, key.as_bytes())))),
        _ => Err(ErrorKind::InvalidAlgorithm.into()),
    }
}

impl Signer<Vec<u8>> for HmacSigner {
    fn try_sign(&self, message: &[u8]) -> std::result::Result<Vec<u8>, Error> {
        Ok(hmac::sign(&self.1, message).as_ref().to_vec())
    }
}

impl JwtSigner for HmacSigner {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}
