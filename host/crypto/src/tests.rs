//! Secrets and limits. The end-to-end tests compare the algorithms with Node.js.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use granary_core::guest::wit::crypto::Scheme;
use serde_json::{Value, json};

use super::{CryptoError, Operation, earlier};

fn run(method: &str, request: &Value, secret: &str) -> Result<Value, CryptoError> {
    let operation = Operation::new(earlier::read_request(method, request.to_string().as_bytes())?, |_| {
        Ok(secret.into())
    })?;
    Ok(serde_json::from_slice(&earlier::write_output(operation.run()?)).unwrap())
}

#[test]
fn a_secret_signs_in_each_of_its_encodings_and_is_never_returned() {
    let pair = run("generate", &json!({"name": "Ed25519"}), "").unwrap();
    let der = pair["pkcs8"].as_str().unwrap();
    let pem = format!("-----BEGIN PRIVATE KEY-----\n{der}\n-----END PRIVATE KEY-----");
    let held = json!({"name": "Ed25519", "key": {"format": "pkcs8", "secret": "k"}, "data": "aGk="});
    for secret in [der, &pem, &pem.replace('\n', "\r\n"), &pem.replace('\n', "\\n")] {
        let (key, signature) = (
            json!({"format": "spki", "data": pair["spki"]}),
            run("sign", &held, secret).unwrap(),
        );
        let verify = json!({"name": "Ed25519", "key": key, "data": "aGk=", "signature": signature});
        assert_eq!(run("verify", &verify, ""), Ok(json!(true)), "{secret}");
        assert_eq!(run("import", &held, secret), Ok(json!({"sizes": {}})));
        assert_eq!(run("export", &held, secret).unwrap_err().name, "DataError");
    }
    let error = run("sign", &held, "hunter2!").unwrap_err();
    assert!(
        error.message.contains("`k` is not") && !error.message.contains("hunter2"),
        "{error:?}"
    );
}

#[test]
fn work_that_cannot_be_interrupted_is_bounded() {
    let key = json!({"format": "raw", "data": ""});
    let derive = |iterations: u32, length: u32| {
        let request =
            json!({"name": "PBKDF2", "hash": "SHA-1", "key": key, "iterations": iterations, "length": length});
        run("derive", &request, "").unwrap_err().name
    };
    assert_eq!([derive(2_000_001, 8), derive(1_000_001, 168)], ["NotSupportedError"; 2]);
    assert_eq!(
        [derive(0, 8), derive(1, 7), derive(1, u32::MAX - 7)],
        ["OperationError"; 3]
    );
    let generate = json!({"name": "RSA-PSS", "length": 8192, "publicExponent": "AQAB"});
    assert_eq!(run("generate", &generate, "").unwrap_err().name, "OperationError");
}

#[test]
fn degenerate_rsa_keys_are_refused() {
    let (even, large) = ("_".repeat(340) + "_g", "_".repeat(4000));
    let odd = "_".repeat(340) + "_w";
    for (n, e, d) in [
        ("", "", ""),
        (&even, "AQAB", "AQ"),
        (&large, "AQAB", "AQ"),
        (&odd, "AQAB", ""),
        (&odd, "AQAB", &large),
    ] {
        let jwk = json!({"n": n, "e": e, "d": d, "p": d, "q": d}).to_string();
        let request = json!({"name": "RSA-PSS", "key": {"format": "jwk", "data": BASE64_STANDARD.encode(jwk)}});
        assert_eq!(run("import", &request, "").unwrap_err().name, "DataError");
    }
}

#[test]
fn a_scheme_derives_only_hmac_keys() {
    let sign = |name: &str, scheme: Option<Scheme>, secret: &str| {
        let json = json!({"name": name, "hash": "SHA-256", "key": {"format": "raw", "secret": "k"}, "data": "aGk="});
        let mut request = earlier::read_request("sign", json.to_string().as_bytes())?;
        request.key.as_mut().unwrap().scheme = scheme;
        Operation::new(request, |_| Ok(secret.into()))?.run()
    };
    for (scheme, secret, key) in [
        (Scheme::Aws4, "abc", "AWS4abc"),
        (Scheme::Whsec, "whsec_YWJj", "abc"),
        (Scheme::Whsec, "abc", "abc"),
    ] {
        assert_eq!(
            sign("HMAC", Some(scheme), secret).unwrap(),
            sign("HMAC", None, key).unwrap()
        );
    }
    assert_eq!(sign("Ed25519", Some(Scheme::Aws4), "abc"), Err(CryptoError::mismatch()));
}

#[test]
fn oaep_refuses_an_encoding_that_does_not_begin_with_zero() {
    use rsa::pkcs8::DecodePrivateKey;
    use rsa::traits::PublicKeyParts;
    use rsa::{BoxedUint, hazmat};

    let order = json!({"name": "RSA-OAEP", "hash": "SHA-1", "length": 1024, "publicExponent": "AQAB"});
    let der = run("generate", &order, "").unwrap()["pkcs8"].take();
    let apply = |method, data: &Value| {
        let key = json!({"format": "pkcs8", "data": der});
        run(
            method,
            &json!({"name": "RSA-OAEP", "hash": "SHA-1", "key": key, "data": data}),
            "",
        )
    };
    let bytes = |text: &Value| BASE64_STANDARD.decode(text.as_str().unwrap()).unwrap();
    let key = rsa::PrivateKey::from_pkcs8_der(&bytes(&der)).unwrap();
    let number = |bytes: &[u8]| BoxedUint::from_be_slice(bytes, key.n_bits_precision()).unwrap();
    let ciphertext = number(&bytes(&apply("encrypt", &json!("aGk=")).unwrap()));
    let mut encoded = hazmat::rsa_decrypt(None::<&mut getrandom::SysRng>, &key, &ciphertext)
        .unwrap()
        .to_be_bytes();
    for first in [0, 1] {
        encoded[0] = first;
        let changed = hazmat::rsa_encrypt(&key, &number(&encoded)).unwrap().to_be_bytes();
        assert_eq!(
            apply("decrypt", &json!(BASE64_STANDARD.encode(changed))).is_ok(),
            first == 0
        );
    }
}
