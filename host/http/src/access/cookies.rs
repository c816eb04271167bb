//! The cookies that carry the tokens which hosts sign.
//!
//! **Not here:** which pages' requests may use them (`security`).

use axum::http::{HeaderMap, HeaderValue, header};
use granary_core::api::Code;
use granary_core::identity::User;

use crate::api::Api;
use crate::arguments::percent;
use crate::connection::arrival::Entrance;
use crate::error::HttpError;

/// Set by the application after a login, to a token that it has issued.
pub(crate) const USER: &str = "granary-token";
/// Set by the host. It is a cookie of its own, so that a visitor is the same one before a login and after a logout.
pub(crate) const VISITOR: &str = "granary-visitor";
pub(crate) const SIGNED_OUT: &str = "granary-token=; Path=/; HttpOnly; SameSite=Lax; Max-Age=0";
/// What a page sends in place of a token to use the sign-in cookie, optionally with a colon and the subject that it expects.
/// A link or a form cannot send it, so another site's cannot call a method as the user.
const STAND_IN: &str = "granary-cookie";

impl Api {
    /// Whom a request's cookie of this name signs in, which is nobody if a page that is not trusted has sent it.
    pub(crate) fn in_cookie<'a>(&self, headers: &'a HeaderMap, name: &'static str) -> Option<(&'a str, User)> {
        self.valid_in_cookie(headers, name)
            .filter(|_| self.security.trusts_cookies(headers))
    }

    /// The first valid token in a request's cookies of this name. One that has expired or was revoked is no error: its
    /// browser would go on sending it.
    pub(crate) fn valid_in_cookie<'a>(&self, headers: &'a HeaderMap, name: &'static str) -> Option<(&'a str, User)> {
        let configs = &self.services.configs;
        let mut verified = values(headers, name).filter_map(|token| Some((token, configs.verify_token(token).ok()?)));
        verified.find(|(_, user)| user.is_visitor() == (name == VISITOR) && !configs.is_revoked(user))
    }

    /// The token that [`Api::resolve`] may use for a request.
    pub(crate) fn sign_in_token<'a>(&self, headers: &'a HeaderMap, entrance: Entrance) -> Option<&'a str> {
        let (token, _) = self.in_cookie(headers, USER).filter(|_| entrance == Entrance::App)?;
        Some(token)
    }

    /// The token that a credential stands for. `cookie` gives the request's [`Api::sign_in_token`].
    pub(crate) fn resolve<'a>(
        &self,
        credential: &'a str,
        cookie: impl FnOnce() -> Option<&'a str>,
    ) -> Result<&'a str, HttpError> {
        if !is_stand_in(credential) {
            return Ok(credential);
        }
        let refusal = |why| HttpError::new(Code::Unauthenticated, why);
        let advice = "the sign-in cookie counts only on the address of --app-listen";
        let token = cookie().ok_or_else(|| refusal("nobody is signed in").with_advice(advice))?;
        let Some((_, expected)) = credential.split_once(':') else {
            return Ok(token);
        };
        match (self.services.configs.verify_token(token), percent::decode(expected)) {
            (Ok(user), Ok(expected)) if *user.subject == *expected => Ok(token),
            _ => Err(refusal("another user has signed in")),
        }
    }
}

pub(super) fn is_stand_in(credential: &str) -> bool {
    credential.split(':').next() == Some(STAND_IN)
}

/// The values that a response gives to a cookie.
pub(crate) fn set_by<'a>(response: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    let first = |line: &'a HeaderValue| value_in(line.as_bytes().split(|byte| *byte == b';').next()?, name);
    response.get_all(header::SET_COOKIE).into_iter().filter_map(first)
}

/// The values of the first few cookies of this name. Each costs a signature's check.
fn values<'a>(headers: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a str> {
    // Other cookies in the same header need not be ASCII.
    let lines = headers.get_all(header::COOKIE).into_iter();
    let pairs = lines.flat_map(|it| it.as_bytes().split(|byte| *byte == b';'));
    let values = pairs.filter_map(move |pair| value_in(pair, name));
    values.filter_map(|value| std::str::from_utf8(value).ok()).take(4)
}

fn value_in<'a>(pair: &'a [u8], name: &str) -> Option<&'a [u8]> {
    pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"=")
}
