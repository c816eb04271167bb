//! Who a handler sees as its caller: a user, a visitor, or nobody known.

use std::sync::Arc;

use granary_core::identity::{Identity, User};
use granary_grain::sessions::{LIFETIME_LIMIT_MS, tokens};
use http::HeaderMap;
use http::header::{AUTHORIZATION, COOKIE, SET_COOKIE};

use crate::access;
use crate::handlers::Request;
use crate::testing::Host;
use crate::testing::users::engine_user;

/// A cookie of its own, so that a visitor is the same one before a login and after a logout.
const VISITOR_COOKIE: &str = "granary-visitor";

/// The identities that a request shows.
pub(super) struct Callers<'h> {
    host: &'h Host,
    user: Option<Arc<User>>,
    visitor: Option<Arc<User>>,
    has_invalid_token: bool,
}

impl<'h> Callers<'h> {
    /// `given` stands for a token in the request.
    pub(super) fn of(host: &'h Host, given: Option<access::User>, request: &Request) -> Self {
        let header = request.headers().get(AUTHORIZATION);
        let bearer = header.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let user_of = |token| host.notes().user_of(token).map(Arc::new);
        let from_cookie = |name, is_visitor| {
            let mut users = cookies(request, name).filter_map(user_of);
            users.find(|user| user.is_visitor() == is_visitor)
        };
        let shown = given.as_ref().map(engine_user).or_else(|| user_of(bearer?));
        let has_invalid_token = shown.is_none() && bearer.is_some();
        let (user, visitor) = match shown {
            Some(visitor) if visitor.is_visitor() => (None, Some(visitor)),
            None if !has_invalid_token => (from_cookie(access::COOKIE, false), from_cookie(VISITOR_COOKIE, true)),
            user => (user, None),
        };
        Self {
            host,
            user,
            visitor,
            has_invalid_token,
        }
    }

    /// `None` if the handler with this rule needs another token. A new visitor's cookie goes to `added`.
    pub(super) fn for_rule(
        &mut self,
        admits_visitors: Option<bool>,
        request: &Request,
        added: &mut Vec<HeaderMap>,
    ) -> Option<Identity> {
        match (admits_visitors, &self.user) {
            (_, Some(user)) => Some(Identity::User(Arc::clone(user))),
            (None, None) => Some(Identity::User(Arc::new(User::anonymous("test")))),
            (Some(true), None) if !self.has_invalid_token => {
                let visitor = self.visitor.get_or_insert_with(|| {
                    let (visitor, headers) = new_visitor(self.host, request);
                    added.push(headers);
                    Arc::new(visitor)
                });
                Some(Identity::User(Arc::clone(visitor)))
            }
            (Some(_), None) => None,
        }
    }
}

fn new_visitor(host: &Host, request: &Request) -> (User, HeaderMap) {
    let notes = host.notes();
    let issued = tokens::issue_to_visitor(&notes.settings.sessions, None, notes.now_ms());
    let (token, visitor) = issued.expect("the test host has a key");
    let is_secure = request.uri().scheme_str() == Some("https");
    let (seconds, secure) = (LIFETIME_LIMIT_MS / 1000, if is_secure { "; Secure" } else { "" });
    let cookie = format!("{VISITOR_COOKIE}={token}; Path=/; HttpOnly; SameSite=Lax; Max-Age={seconds}{secure}");
    let cookie = cookie.parse().expect("the cookie is printable ASCII");
    (visitor, HeaderMap::from_iter([(SET_COOKIE, cookie)]))
}

pub(super) fn cookies<'r>(request: &'r Request, name: &'r str) -> impl Iterator<Item = &'r str> {
    let lines = request.headers().get_all(COOKIE).into_iter();
    let pairs = lines.filter_map(|line| line.to_str().ok()).flat_map(|it| it.split(';'));
    pairs.filter_map(move |pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}
