//! Decides whether a request gets in at all: by which host name, from which page, with which token.
//!
//! A browser sends requests to this host for any page that its user visits. Two checks stop them. A request that says
//! it comes from a page (`origin`, `sec-fetch-site`) must come from a page of this host or an origin on the list. The
//! name in `host` must be one of ours, so that no foreign name can be pointed at this address and then pass for ours.
//! Programs send no such headers and aren't bothered.
//!
//! **Not here:** who may do what (`rights`).

#[cfg(test)]
mod tests;

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Uri, Version, header};
use granary_base::clock::wall_millis;
use granary_core::api::Code;
use granary_core::identity::User;

use super::allowed::{AppPages, HostPattern, OriginPattern};
use super::rate_limit::RateLimit;
use super::rights::Rights;
use super::tokens::{Bearer, Changes, TokenFile, TokenFileError};
use super::users::Users;
use crate::config::HttpConfig;
use crate::connection::arrival::{Ends, Entrance};
use crate::connection::tls::Tls;
use crate::error::HttpError;

/// Why a listener doesn't start.
#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    /// The listener can be reached from other machines, and neither tokens nor `insecure` are given.
    #[error(
        "{0} is reachable from other machines: require tokens with --token-file, listen on 127.0.0.1, or \
         allow unauthenticated access with --insecure"
    )]
    Open(SocketAddr),
    /// The token file can't be used.
    #[error(transparent)]
    Tokens(TokenFileError),
    /// An entry of the allowed origins is no origin.
    #[error("invalid --allow-origin `{0}`: {1}")]
    Origin(String, &'static str),
    /// A certificate or a key is unusable, as the text says.
    #[error("{0}")]
    File(String),
}

/// The checks of one listener.
#[derive(Debug)]
pub(crate) struct Security {
    hosts: Vec<HostPattern>,
    origins: Vec<OriginPattern>,
    tokens: Option<TokenFile>,
    /// Whether a request without a valid token is refused.
    requires_token: bool,
    pub(crate) users: Users,
    pub(super) user_rate: RateLimit,
    pub(super) address_rate: RateLimit,
    app_pages: AppPages,
    pub(crate) tls: Option<Tls>,
}

/// The purpose of a request, where that decides who may send it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Asks whether the host is there, in this version of HTTP. Balancers do so, and call the host whatever they like;
    /// they learn no more than that it answers.
    Probe(Version),
    /// A browser asks whether a page may ask.
    Preflight,
    /// Asks for the dashboard's files, which are the same on every host. A browser has no token to show yet.
    Page,
    /// Anything else.
    Use,
}

/// A request that passed.
#[derive(Debug)]
pub(crate) struct Pass {
    pub(crate) by: Principal,
    pub(crate) rights: Rights,
    /// The allowed foreign origin of the page that asks; its browser wants to hear so in the reply.
    pub(crate) origin: Option<HeaderValue>,
}

/// The caller of a request, as far as it's known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Principal {
    /// The owner of the data folder, by its socket.
    Owner,
    /// A caller that shows the token of this name.
    Token(Arc<str>),
    /// Anybody: no tokens are asked for.
    Anybody,
    /// An end user with a verified token.
    User(Arc<User>),
}

impl Principal {
    /// How long the principal's token is still valid; `None` if it does not expire.
    pub(crate) fn expires_in(&self) -> Option<Duration> {
        match self {
            Principal::User(user) => Some(Duration::from_millis(user.expires_ms.saturating_sub(wall_millis()))),
            Principal::Owner | Principal::Token(_) | Principal::Anybody => None,
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Principal::Owner => f.write_str("owner"),
            Principal::Token(name) => write!(f, "token {name}"),
            Principal::Anybody => f.write_str("anybody"),
            Principal::User(user) => write!(f, "user {}", user.subject),
        }
    }
}

impl Security {
    /// The checks for a listener at `address`.
    pub(crate) fn open(config: &HttpConfig, address: SocketAddr) -> Result<Security, SecurityError> {
        let tokens = config
            .token_file
            .as_deref()
            .map(TokenFile::open)
            .transpose()
            .map_err(SecurityError::Tokens)?;
        // Rules for users would mean nothing if leaving the token out gave more rights.
        let requires_token = tokens.is_some() || (!config.users.is_empty() && config.dev_key.is_none());
        if !address.ip().to_canonical().is_loopback() && !requires_token && !config.insecure {
            return Err(SecurityError::Open(address));
        }
        let users = Users::open(&config.users, config.dev_key.as_ref(), config.ca_file.as_deref());
        let tls = config.tls.as_ref().map(Tls::open).transpose();
        let origin = |text: &String| OriginPattern::parse(text).map_err(|why| SecurityError::Origin(text.clone(), why));
        Ok(Security {
            hosts: config.allow_hosts.iter().map(|text| HostPattern::parse(text)).collect(),
            origins: config.allow_origins.iter().map(origin).collect::<Result<_, _>>()?,
            tokens,
            requires_token,
            users: users.map_err(SecurityError::File)?,
            user_rate: RateLimit::new(config.user_rate),
            address_rate: RateLimit::new(config.app.rate),
            app_pages: AppPages::of(config),
            tls: tls.map_err(SecurityError::File)?,
        })
    }

    /// Whether callers need a token.
    pub(crate) fn has_tokens(&self) -> bool {
        self.requires_token
    }

    /// Says in the log what is open at `address`.
    pub(crate) fn warn(&self, address: SocketAddr) {
        if !address.ip().to_canonical().is_loopback() && !self.requires_token {
            tracing::warn!(%address, "insecure: anyone who can reach this address can deploy, call and delete");
        }
        if self.hosts.iter().any(HostPattern::has_misplaced_wildcard) {
            tracing::warn!(
                "an --allow-host pattern matches nothing: `*` only stands for subdomains, as in *.example.org"
            );
        }
    }

    /// Reads the token file again, if there is one. A file that is wrong leaves the tokens as they were.
    pub(crate) fn read_again(&self) -> Option<Result<Changes, TokenFileError>> {
        self.tokens.as_ref().map(TokenFile::read_again)
    }

    /// Checks a request. Probes and a browser's question whether it may ask need no token.
    pub(crate) fn check(
        &self,
        uri: &Uri,
        headers: &HeaderMap,
        ends: Ends,
        purpose: Purpose,
    ) -> Result<Pass, HttpError> {
        let host = host(headers, purpose)?;
        // `app` has checked the name, because it also knows those of the mounts.
        if ends.entrance != Entrance::App && !matches!(purpose, Purpose::Probe(_)) {
            let mut names = host.iter().chain(uri.authority());
            names.try_for_each(|name| self.check_name(name.host(), ends.local.ip()))?;
        }
        let origin = self.origin(headers, host.as_ref());
        // This comes before the refusal of an unlisted origin, which advises to list it.
        let foreign = headers.get(header::ORIGIN).filter(|_| !matches!(origin, Ok(None)));
        let is_open = ends.entrance == Entrance::Port && !self.requires_token;
        if is_open && foreign.is_some_and(|it| self.app_pages.may_include(it)) {
            let detail = "this address grants service rights without a token, so the application's pages may not use \
                          it: send the request to the address of --app-listen";
            return Err(HttpError::new(Code::Forbidden, detail));
        }
        let origin = origin?;
        let (by, rights) = match ends.entrance {
            Entrance::OwnerSocket => (Principal::Owner, Rights::All),
            Entrance::App if purpose == Purpose::Use => return Err(only_users()),
            Entrance::App => (Principal::Anybody, Rights::User),
            Entrance::Port if purpose == Purpose::Use && self.requires_token => {
                self.service_or_anybody(bearer(headers))?
            }
            Entrance::Port => (Principal::Anybody, Rights::Callers),
        };
        Ok(Pass { by, rights, origin })
    }

    /// The bearer of a token in the token file.
    pub(crate) fn service(&self, token: &str) -> Option<Bearer> {
        self.tokens.as_ref()?.bearer(token)
    }

    /// The principal of a request that has no user's token.
    pub(super) fn service_or_anybody(&self, token: Option<&str>) -> Result<(Principal, Rights), HttpError> {
        let kinds = match token.and_then(|token| self.service(token)) {
            Some(Bearer { name, rights }) => return Ok((Principal::Token(name), rights)),
            None if !self.requires_token => return Ok((Principal::Anybody, Rights::Callers)),
            None if self.users.keys().next().is_some() => "a user's token or a token from its token file",
            None => "a token from its token file",
        };
        let detail = format!("this host requires a token: send `authorization: Bearer TOKEN` with {kinds}");
        Err(HttpError::new(Code::Unauthenticated, detail))
    }

    /// The request's origin if it is on the list, whatever else is wrong with the request.
    pub(crate) fn listed_origin(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        self.origin(headers, None).ok().flatten()
    }

    /// Whether a request may be taken for the wish of the browser's user, so that its cookies count: no foreign page has made it.
    pub(crate) fn trusts_cookies(&self, headers: &HeaderMap) -> bool {
        // Under `referrer-policy: no-referrer`, a form's `origin` is `null`. No page can set this header.
        headers.get("sec-fetch-site").is_some_and(|site| site == "same-origin")
            || host(headers, Purpose::Use).is_ok_and(|host| self.origin(headers, host.as_ref()).is_ok())
    }

    /// Refuses a name that is not one of this host's.
    pub(crate) fn check_name(&self, name: &str, local: IpAddr) -> Result<(), HttpError> {
        if self.is_known(name, local) {
            return Ok(());
        }
        let refusal = HttpError::new(Code::Forbidden, format!("the host name `{name:.80}` is not allowed"));
        Err(refusal.with_advice(&format!("to allow it, start the host with --allow-host {name:.80}")))
    }

    fn is_known(&self, name: &str, local: IpAddr) -> bool {
        let name = name.strip_suffix('.').unwrap_or(name);
        let address = name.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
        // An address can't be pointed elsewhere as a name can. The addresses listed here lead to this machine.
        let ours = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified() || ip == local.to_canonical();
        name.eq_ignore_ascii_case("localhost")
            || address.is_ok_and(|ip| ours(ip.to_canonical()))
            || self.hosts.iter().any(|known| known.matches(name))
    }

    /// The request's foreign origin if it is an allowed one.
    fn origin(&self, headers: &HeaderMap, host: Option<&Authority>) -> Result<Option<HeaderValue>, HttpError> {
        let refuse = |from: &str| {
            let from: String = from.chars().take(80).collect();
            let refusal = HttpError::new(
                Code::Forbidden,
                format!("cross-origin requests from {from} are not allowed"),
            );
            refusal.with_advice(&format!("to allow them, start the host with --allow-origin {from}"))
        };
        let mut values = headers.get_all(header::ORIGIN).iter();
        match (values.next(), values.next()) {
            (Some(_), Some(_)) => Err(refuse("several origins")),
            (Some(value), None) => {
                let text = value.to_str().map_err(|_| refuse("an invalid origin"))?;
                let own = ["http://", "https://"].iter().any(|scheme| {
                    let from = text.strip_prefix(scheme);
                    from.zip(host)
                        .is_some_and(|(from, host)| from.eq_ignore_ascii_case(host.as_str()))
                });
                if own {
                    Ok(None)
                } else if self.origins.iter().any(|known| known.matches(text)) {
                    Ok(Some(value.clone()))
                } else {
                    Err(refuse(text))
                }
            }
            (None, _) => {
                // A page's image or script has no origin. A followed link has none either, and only shows a reply to
                // its user.
                let is = |name: &str, word: &str| headers.get(name).is_some_and(|value| value == word);
                let foreign = is("sec-fetch-site", "cross-site") || is("sec-fetch-site", "same-site");
                if foreign && !is("sec-fetch-mode", "navigate") {
                    Err(refuse("another site"))
                } else {
                    Ok(None)
                }
            }
        }
    }
}

/// The name that the request calls this host by; none where it has none and needs none.
pub(crate) fn host(headers: &HeaderMap, purpose: Purpose) -> Result<Option<Authority>, HttpError> {
    let wrong = |detail: &str| HttpError::new(Code::BadArguments, detail);
    let mut values = headers.get_all(header::HOST).iter();
    let value = match (values.next(), values.next()) {
        (Some(value), None) => value,
        // HTTP/1.0 has no such header.
        (None, _) if purpose == Purpose::Probe(Version::HTTP_10) => return Ok(None),
        _ => return Err(wrong("a request must have exactly one `host` header")),
    };
    let host = value.as_bytes().try_into().ok().filter(is_name_and_port);
    let invalid = || wrong("invalid `host` header: expected a host name with an optional port");
    host.ok_or_else(invalid).map(Some)
}

/// The same for a service token as for none, so that the public cannot try tokens out.
pub(super) fn only_users() -> HttpError {
    let detail = "the application's address takes only users' tokens: send one as `authorization: Bearer TOKEN`, or `Bearer granary-cookie` with the sign-in cookie";
    HttpError::new(Code::Unauthenticated, detail)
}

/// An authority may hold more: a user before the name, and anything for a port.
fn is_name_and_port(host: &Authority) -> bool {
    let port = host.as_str().strip_prefix(host.host());
    port.is_some_and(|port| port.is_empty() || port == ":" || host.port_u16().is_some())
}

/// The token in a request's `authorization` header.
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    bearer_in(headers.get(header::AUTHORIZATION)?)
}

/// The token in one value of that header.
pub(crate) fn bearer_in(value: &HeaderValue) -> Option<&str> {
    let (scheme, token) = value.to_str().ok()?.split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then(|| token.trim_start_matches(' '))
}

impl HttpConfig {
    /// Whether a listener at `address` may start with these settings: asked before anything else is started.
    pub fn check(&self, address: SocketAddr) -> Result<(), SecurityError> {
        Security::open(self, address).map(|_| ())
    }
}
