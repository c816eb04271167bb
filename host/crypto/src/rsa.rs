//! RSA signatures with PKCS #1 v1.5 and PSS, and encryption with OAEP.

use std::ops::RangeInclusive;

use getrandom::SysRng;
use granary_core::guest::wit::crypto::{Algorithm, Format, Hash, KeyInfo, Request};
use rsa::pkcs1::RsaPrivateKeyRef;
use rsa::pkcs8::der::Decode;
use rsa::pkcs8::{DecodePublicKey, EncodePrivateKey, EncodePublicKey, PrivateKeyInfoRef};
use rsa::traits::{PrivateKeyParts, PublicKeyParts};
use rsa::{BoxedUint, Oaep, Pkcs1v15Sign, PrivateKey, Pss, PublicKey};

use crate::CryptoError;
use crate::key::{HIDDEN, Jwk, Key, Pair};
use crate::request::Parameters;

/// Longer keys can take minutes to generate, and an operation cannot be interrupted.
const GENERATED_BITS: RangeInclusive<u32> = 1024..=4096;

pub(crate) struct Rsa {
    public: PublicKey,
    private: Option<PrivateKey>,
}

/// Evaluates `$then` with `$digest` as the type of the request's hash.
macro_rules! with_hash {
    ($request:expr, $digest:ident => $then:expr) => {
        match $request.hash()? {
            Hash::Sha1 => {
                type $digest = sha1::Sha1;
                $then
            }
            Hash::Sha256 => {
                type $digest = sha2::Sha256;
                $then
            }
            Hash::Sha384 => {
                type $digest = sha2::Sha384;
                $then
            }
            Hash::Sha512 => {
                type $digest = sha2::Sha512;
                $then
            }
        }
    };
}

impl Rsa {
    fn of_private(key: PrivateKey) -> Rsa {
        let (public, private) = (key.to_public_key(), Some(key));
        Rsa { public, private }
    }

    fn of_public(public: PublicKey) -> Rsa {
        Rsa { public, private: None }
    }

    fn of_der(data: &[u8], is_secret: bool) -> Option<Rsa> {
        let numbers = match PrivateKeyInfoRef::from_der(data) {
            Ok(info) if info.algorithm.oid == rsa::pkcs1::ALGORITHM_OID => info.private_key.as_bytes(),
            // Some services hand out keys in PKCS #1, which a grain cannot convert once they are secrets.
            Err(_) if is_secret => data,
            _ => return None,
        };
        let numbers = RsaPrivateKeyRef::from_der(numbers).ok()?;
        // Only a public key's constructor bounds the modulus, and with it the time of an operation.
        PublicKey::new(
            number(numbers.modulus.as_bytes()),
            number(numbers.public_exponent.as_bytes()),
        )
        .ok()?;
        PrivateKey::try_from(numbers).ok().map(Rsa::of_private)
    }

    fn of_jwk(jwk: &Jwk) -> Result<Option<Rsa>, CryptoError> {
        let number = |name| jwk.get(name).map(|bytes| number(&bytes));
        let (n, e) = (number("n")?, number("e")?);
        // First, because it bounds the size of the modulus.
        let public = PublicKey::new(n.clone(), e.clone()).ok();
        if !jwk.has("d") || public.is_none() {
            return Ok(public.map(Rsa::of_public));
        }
        let key = PrivateKey::from_components(n, e, number("d")?, vec![number("p")?, number("q")?]);
        Ok(key.ok().map(Rsa::of_private))
    }

    fn private(&self) -> Result<&PrivateKey, CryptoError> {
        self.private.as_ref().ok_or_else(CryptoError::mismatch)
    }
}

impl Pair for Rsa {
    fn generate(request: &Request) -> Result<Rsa, CryptoError> {
        let exponent = trimmed(&request.public_exponent);
        if !GENERATED_BITS.contains(&request.length) || ![&[3][..], &[1, 0, 1]].contains(&exponent) {
            return Err(CryptoError::operation(
                "an RSA key needs 1,024 to 4,096 bits, and the exponent 65537 or 3",
            ));
        }
        let key = PrivateKey::new_with_exp(&mut SysRng, request.length as usize, number(exponent));
        key.map(Rsa::of_private).map_err(CryptoError::operation)
    }

    fn read(key: &Key) -> Result<Rsa, CryptoError> {
        let data = key.bounded()?;
        let read = match key.format {
            Format::Raw => return Err(CryptoError::mismatch()),
            Format::Spki => PublicKey::from_public_key_der(data).ok().map(Rsa::of_public),
            Format::Pkcs8 => Rsa::of_der(data, key.is_secret),
            Format::Jwk => Rsa::of_jwk(&key.jwk()?)?,
        };
        read.ok_or_else(|| key.invalid("1,024- to 8,192-bit RSA (with two primes of equal length)"))
    }

    fn is_private(&self) -> bool {
        self.private.is_some()
    }

    fn pkcs8(&self) -> Result<Vec<u8>, CryptoError> {
        let encoded = self.private()?.to_pkcs8_der().map_err(CryptoError::operation)?;
        Ok(encoded.as_bytes().to_vec())
    }

    fn spki(&self) -> Result<Vec<u8>, CryptoError> {
        Ok(self
            .public
            .to_public_key_der()
            .map_err(CryptoError::operation)?
            .into_vec())
    }

    fn sizes(&self) -> KeyInfo {
        KeyInfo {
            modulus_length: Some(self.public.n().bit_width()),
            public_exponent: Some(trimmed(&self.public.e_bytes()).to_vec()),
            ..HIDDEN
        }
    }

    fn jwk(&self) -> Jwk {
        let mut numbers = vec![
            ("n", Some(self.public.n().as_ref().clone())),
            ("e", Some(self.public.e().clone())),
        ];
        if let Some(key) = &self.private {
            let prime = |at: usize| key.primes().get(at).map(|prime| prime.as_ref().clone());
            numbers.extend([("d", Some(key.d().clone())), ("p", prime(0)), ("q", prime(1))]);
            numbers.extend([
                ("dp", key.dp().cloned()),
                ("dq", key.dq().cloned()),
                ("qi", key.crt_coefficient()),
            ]);
        }
        let mut jwk = Jwk::default();
        for (name, number) in numbers {
            number
                .iter()
                .for_each(|number| jwk.set(name, trimmed(&number.to_be_bytes())));
        }
        jwk
    }

    fn sign(&self, request: &Request) -> Result<Vec<u8>, CryptoError> {
        let (key, digest, salt) = (self.private()?, request.digest()?, request.salt_length.into());
        let signed = with_hash!(request, D => match request.algorithm {
            Some(Algorithm::RsassaPkcs1V15) => key.sign(Pkcs1v15Sign::new::<D>(), &digest),
            Some(Algorithm::RsaPss) => key.sign(Pss::<D>::new_blinded_with_salt(salt), &digest),
            _ => return Err(CryptoError::mismatch()),
        });
        signed.map_err(|_| CryptoError::operation("the key is too short for this hash and salt"))
    }

    fn verify(&self, request: &Request) -> Result<bool, CryptoError> {
        let (digest, salt, signature) = (request.digest()?, request.salt_length.into(), &request.signature);
        let verified = with_hash!(request, D => match request.algorithm {
            Some(Algorithm::RsassaPkcs1V15) => self.public.verify(Pkcs1v15Sign::new::<D>(), &digest, signature),
            Some(Algorithm::RsaPss) => self.public.verify(Pss::<D>::new_with_salt(salt), &digest, signature),
            _ => return Err(CryptoError::mismatch()),
        });
        Ok(verified.is_ok())
    }

    fn encrypt(&self, request: &Request) -> Result<Vec<u8>, CryptoError> {
        let (label, data) = (&*request.context, &request.data);
        let encrypted =
            with_hash!(request, D => self.public.encrypt(&mut SysRng, Oaep::<D>::new_with_label(label), data));
        encrypted.map_err(|_| CryptoError::operation("the data is too long for this key and hash"))
    }

    fn decrypt(&self, request: &Request) -> Result<Vec<u8>, CryptoError> {
        let (key, label) = (self.private()?, &*request.context);
        let decrypted = with_hash!(request, D => key.decrypt(Oaep::<D>::new_with_label(label), &request.data));
        // The crate does not check the first encoded byte (RFC 8017, section 7.1.2), nor show it. This runs whatever the
        // result above, so that the time does not tell which check has failed.
        let ciphertext = BoxedUint::from_be_slice(&request.data, key.n_bits_precision()).ok();
        let encoded = ciphertext.and_then(|it| rsa::hazmat::rsa_decrypt(Some(&mut SysRng), key, &it).ok());
        let begins_with_zero = encoded.is_some_and(|it| it.bit_width() as usize <= 8 * (key.size() - 1));
        // One message for all causes, which would otherwise be an oracle.
        (decrypted.ok().filter(|_| begins_with_zero)).ok_or_else(|| {
            CryptoError::operation("cannot decrypt: the key or `label` is wrong, or the data was changed")
        })
    }
}

fn trimmed(bytes: &[u8]) -> &[u8] {
    &bytes[bytes.iter().take_while(|byte| **byte == 0).count()..]
}

fn number(bytes: &[u8]) -> BoxedUint {
    match trimmed(bytes) {
        [] => BoxedUint::zero(),
        bytes => BoxedUint::from_be_slice_vartime(bytes),
    }
}
