//! The tokens that hosts sign themselves: for visitors, and for the users whom an application has signed in.
//!
//! They are JSON Web Tokens with one fixed header, so a token cannot choose how it is verified.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use granary_core::api::{CallFailure, Code};
use granary_core::guest::wit::tokens::Grant;
use granary_core::id::GrainType;
use granary_core::identity::User;
use serde_json::{Map, Value, json};

use super::revocations::{ISSUED_MS, session_id};
use super::{ISSUE_PERMISSION, Issuer, LIFETIME_LIMIT_MS, Permissions, SUBJECT_LIMIT, is_granted, time_of_issue};

/// `{"alg":"HS256","kid":"granary"}`.
const HEADER: &str = "eyJhbGciOiJIUzI1NiIsImtpZCI6ImdyYW5hcnkifQ.";
const ISSUER: &str = "granary";
const VISITOR_PREFIX: &str = "visitor:";
/// Browsers drop a cookie of more than 4,096 bytes without an error, and its name counts too.
const TOKEN_LIMIT: usize = 4064;
const OWN_CLAIMS: [&str; 7] = ["iss", "sub", "exp", "iat", "azp", "nbf", "aud"];

/// Whether a token claims to be one of these.
pub fn is_own_token(token: &str) -> bool {
    token.starts_with(HEADER)
}

/// A token for a new visitor, or a later one for a known visitor.
pub fn issue_to_visitor(issuer: &dyn Issuer, known: Option<&User>, now_ms: u64) -> Result<(String, User), CallFailure> {
    let new = || format!("{VISITOR_PREFIX}{:032x}", u128::from_be_bytes(random(issuer)));
    let subject = known.map_or_else(new, |visitor| visitor.subject.to_string());
    let expires = now_ms.saturating_add(LIFETIME_LIMIT_MS) / 1000;
    let token = sign(issuer, &json!({ "iss": ISSUER, "sub": subject, "exp": expires }))?;
    Ok((token, User::visitor(&subject, expires * 1000)))
}

/// The host function `tokens.issue`, for a grain of the type `kind`.
pub fn issue(
    issuer: &dyn Issuer,
    permissions: &dyn Permissions,
    kind: &GrainType,
    grant: Grant,
    now_ms: u64,
) -> Result<String, CallFailure> {
    if !is_granted(permissions, kind, ISSUE_PERMISSION) {
        let advice = permissions.advice(kind, ISSUE_PERMISSION);
        let detail = format!("`{kind}` may not issue users' tokens: {advice}");
        return Err(CallFailure::before(Code::Forbidden, detail));
    }
    let invalid = |why: &str| CallFailure::before(Code::BadArguments, format!("cannot issue the token: {why:.200}"));
    let (subject, lifetime_ms) = (grant.subject, grant.lifetime_ms);
    let mut claims: Map<String, Value> = serde_json::from_str(&grant.claims).map_err(|error| {
        invalid(&format!(
            "its claims must be an object whose strings are valid Unicode ({error})"
        ))
    })?;
    if !(1..=SUBJECT_LIMIT).contains(&subject.len()) || subject.starts_with(VISITOR_PREFIX) {
        return Err(invalid(
            "its subject must have 1 to 1024 bytes, and not begin with `visitor:`",
        ));
    }
    if !(1..=LIFETIME_LIMIT_MS).contains(&lifetime_ms) {
        return Err(invalid("its lifetime must be above zero, and at most 400 days"));
    }
    if let Some(name) = OWN_CLAIMS.iter().find(|name| claims.contains_key(**name)) {
        return Err(invalid(&format!("the host sets the claim `{name}`")));
    }
    let own = [
        ("iss", json!(ISSUER)),
        ("sub", json!(subject)),
        ("azp", json!(kind.as_str())),
        ("exp", json!(now_ms.saturating_add(lifetime_ms).div_ceil(1000))),
    ];
    claims.extend(own.map(|(name, value)| (name.to_owned(), value)));
    add_session_claims(issuer, &subject, now_ms, &mut claims);
    let token = sign(issuer, &Value::Object(claims))?;
    if token.len() > TOKEN_LIMIT {
        return Err(invalid(&format!(
            "it would be longer than {TOKEN_LIMIT} bytes: use fewer claims"
        )));
    }
    Ok(token)
}

/// Adds what a revocation goes by: the time of issue, and a new session unless the claims name one.
pub fn add_session_claims(issuer: &dyn Issuer, subject: &str, now_ms: u64, claims: &mut Map<String, Value>) {
    claims.insert("iat".to_owned(), json!(now_ms / 1000));
    let issued_ms = time_of_issue(issuer, subject, now_ms);
    claims.insert(ISSUED_MS.to_owned(), json!(issued_ms));
    claims
        .entry("sid")
        .or_insert_with(|| session_id(issued_ms, random(issuer)).into());
}

/// The error says what is wrong with the token. A valid one may still have been revoked.
pub fn verify(
    issuer: &dyn Issuer,
    permissions: &dyn Permissions,
    token: &str,
    now_ms: u64,
) -> Result<User, &'static str> {
    let malformed = "it is malformed";
    let (signed, signature) = token.rsplit_once('.').ok_or(malformed)?;
    let payload = signed
        .strip_prefix(HEADER)
        .filter(|_| token.len() <= TOKEN_LIMIT)
        .ok_or(malformed)?;
    let signature = BASE64.decode(signature).map_err(|_| malformed)?;
    if !issuer.has_signed(signed.as_bytes(), &signature) {
        return Err("it was not signed with this host's key");
    }
    let text = BASE64
        .decode(payload)
        .ok()
        .and_then(|bytes| String::from_utf8(bytes).ok());
    let text = text.ok_or(malformed)?;
    let claims: Value = serde_json::from_str(&text).map_err(|_| malformed)?;
    let (subject, expires) = claims["sub"].as_str().zip(claims["exp"].as_u64()).ok_or(malformed)?;
    let expires_ms = Some(expires.saturating_mul(1000)).filter(|at_ms| *at_ms > now_ms);
    let expires_ms = expires_ms.ok_or("it has expired")?;
    match claims["azp"].as_str().map(GrainType::new) {
        None => Ok(User::visitor(subject, expires_ms)),
        Some(Ok(kind)) if is_granted(permissions, &kind, ISSUE_PERMISSION) => Ok(User {
            subject: subject.into(),
            claims: text.into(),
            expires_ms,
            address: None,
            connection: None,
        }),
        Some(_) => Err("the type that has issued it may no longer issue tokens"),
    }
}

fn sign(issuer: &dyn Issuer, claims: &Value) -> Result<String, CallFailure> {
    let signed = format!("{HEADER}{}", BASE64.encode(claims.to_string()));
    let signature = BASE64.encode(issuer.sign(signed.as_bytes())?);
    Ok(format!("{signed}.{signature}"))
}

fn random<const N: usize>(issuer: &dyn Issuer) -> [u8; N] {
    let mut bytes = [0; N];
    issuer.fill_random(&mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Signs without a key, and lets every type issue tokens.
    struct Trusting;

    impl Issuer for Trusting {
        fn fill_random(&self, bytes: &mut [u8]) {
            bytes.fill(7);
        }

        fn latest_revocation_ms(&self, _: &str) -> Option<u64> {
            None
        }

        fn sign(&self, text: &[u8]) -> Result<Vec<u8>, CallFailure> {
            Ok(blake3::hash(text).as_bytes().to_vec())
        }

        fn has_signed(&self, text: &[u8], signature: &[u8]) -> bool {
            blake3::hash(text).as_bytes() == signature
        }
    }

    impl Permissions for Trusting {
        fn value(&self, _: &GrainType, _: &str) -> Option<String> {
            Some("true".to_owned())
        }

        fn advice(&self, _: &GrainType, _: &str) -> String {
            String::new()
        }
    }

    #[test]
    fn a_token_is_refused_from_the_end_of_its_lifetime() {
        let (now_ms, kind) = (1_000_000, GrainType::new("login").unwrap());
        let grant = Grant {
            subject: "ann".to_owned(),
            claims: "{}".to_owned(),
            lifetime_ms: 60_000,
        };
        let of_user = issue(&Trusting, &Trusting, &kind, grant, now_ms).unwrap();
        let (of_visitor, _) = issue_to_visitor(&Trusting, None, now_ms).unwrap();
        for (token, lifetime_ms) in [(of_user, 60_000), (of_visitor, LIFETIME_LIMIT_MS)] {
            let error_at = |at_ms| verify(&Trusting, &Trusting, &token, at_ms).err();
            assert_eq!(error_at(now_ms + lifetime_ms - 1), None);
            assert_eq!(error_at(now_ms + lifetime_ms), Some("it has expired"));
        }
    }
}
