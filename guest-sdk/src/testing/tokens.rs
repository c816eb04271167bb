//! The tokens that the test host issues. They are keys of a table, and no JSON Web Tokens.

use granary_core::api::{CallFailure, Code};
use granary_core::guest::wit::tokens::{Grant, Revocation};
use serde_json::{Map, Value};

use crate::access::User;

use super::notebook::Notes;
use super::{Host, ids};

// The rules of a real host.
pub(super) const LIFETIME_LIMIT_MS: u64 = 400 * 86_400_000;
const PERMISSION: &str = "issues-user-tokens";
const REVOKE_PERMISSION: &str = "revokes-user-tokens";
const HOST_CLAIMS: [&str; 7] = ["iss", "sub", "exp", "iat", "azp", "nbf", "aud"];
const SUBJECT_BYTES: usize = 1024;
/// A token has at most 4,064 bytes. Its header and signature take 87, and its claims are Base64.
const CLAIMS_BYTES: usize = (4064 - 87) * 3 / 4;

#[derive(Debug)]
pub(super) struct Issued {
    user: User,
    expires_ms: u64,
}

impl Host {
    /// Returns the user of a token that a grain has [issued](crate::access::Token), which has an example. `None` if it
    /// is no such token, if it has expired or was revoked, or if its type may no longer issue tokens.
    pub fn user_of(&self, token: &str) -> Option<User> {
        let notes = self.notes();
        let Issued { user, expires_ms } = notes.settings.tokens.get(token)?;
        let is_valid = *expires_ms > notes.now_ms() && user.claim("azp").is_none_or(|issuer| notes.may_issue(issuer));
        is_valid.then(|| user.clone())
    }
}

impl Notes {
    pub(super) fn issue_token(&mut self, issuer: &str, grant: Grant) -> Result<String, CallFailure> {
        if !self.may_issue(issuer) {
            let why = format!("`{issuer}` may not issue users' tokens: set its configuration `{PERMISSION}` to `true`");
            return Err(CallFailure::before(Code::Forbidden, why));
        }
        let lifetime_ms = grant.lifetime_ms;
        let user = user_of(grant, issuer, self.now_ms(), self.settings.tokens.len());
        let user =
            user.map_err(|why| CallFailure::before(Code::BadArguments, format!("cannot issue the token: {why}")))?;
        Ok(self.add_token(user, lifetime_ms))
    }

    pub(super) fn revoke_tokens(&mut self, kind: &str, order: &Revocation) -> Result<(), CallFailure> {
        if !self.may_issue(kind) && !self.is_set(kind, REVOKE_PERMISSION) {
            let why =
                format!("`{kind}` may not revoke users' tokens: set its configuration `{REVOKE_PERMISSION}` to `true`");
            return Err(CallFailure::before(Code::Forbidden, why));
        }
        self.revoke(&order.subject, order.session.as_deref());
        Ok(())
    }

    pub(super) fn add_token(&mut self, user: User, lifetime_ms: u64) -> String {
        let token = format!("test.{:032x}", ids::derive(("token", self.settings.tokens.len())));
        let expires_ms = self.now_ms() + lifetime_ms;
        self.settings.tokens.insert(token.clone(), Issued { user, expires_ms });
        token
    }

    /// The entries stay, because their number makes each token unique.
    pub(super) fn revoke(&mut self, subject: &str, session: Option<&str>) {
        for Issued { user, expires_ms } in self.settings.tokens.values_mut() {
            if user.subject == subject && session.is_none_or(|id| user.claim("sid") == Some(id)) {
                *expires_ms = 0;
            }
        }
    }

    fn may_issue(&self, grain_type: &str) -> bool {
        self.is_set(grain_type, PERMISSION)
    }

    fn is_set(&self, grain_type: &str, permission: &str) -> bool {
        let value = self
            .settings
            .values
            .get(&(grain_type.to_owned(), permission.to_owned()));
        value.is_some_and(|value| value == "true")
    }
}

fn user_of(grant: Grant, issuer: &str, now_ms: u64, number: usize) -> Result<User, String> {
    if !(1..=SUBJECT_BYTES).contains(&grant.subject.len()) || grant.subject.starts_with("visitor:") {
        return Err("its subject must have 1 to 1024 bytes, and not begin with `visitor:`".to_owned());
    }
    if !(1..=LIFETIME_LIMIT_MS).contains(&grant.lifetime_ms) {
        return Err("its lifetime must be above zero, and at most 400 days".to_owned());
    }
    let claims: Map<String, Value> = serde_json::from_str(&grant.claims).map_err(|error| error.to_string())?;
    if let Some(name) = HOST_CLAIMS.iter().find(|name| claims.contains_key(**name)) {
        return Err(format!("the host sets the claim `{name}`"));
    }
    let mut user = User::new(grant.subject)
        .with_claim("iss", "granary")
        .with_claim("azp", issuer)
        .with_claim("sid", format!("{number:016}"))
        .with_claim("iat", now_ms / 1000)
        .with_claim("iat_ms", now_ms)
        .with_claim("exp", (now_ms + grant.lifetime_ms).div_ceil(1000));
    user.claims.extend(claims);
    match Value::Object(user.claims.clone()).to_string().len() > CLAIMS_BYTES {
        true => Err("it would be longer than 4064 bytes: use fewer claims".to_owned()),
        false => Ok(user),
    }
}
