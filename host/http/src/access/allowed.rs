//! The patterns of `--allow-origin` and `--allow-host`, normalized to the form in which browsers send them.
//!
//! **Not here:** when a request must match one (`security`).

use axum::http::HeaderValue;
use url::Url;

use crate::config::HttpConfig;

const EXPECTED_ORIGIN: &str =
    "expected a scheme and a host without a path, such as https://app.example or capacitor://localhost";
const MISPLACED_WILDCARD: &str = "`*` can only stand for the subdomains of a domain, as in https://*.example.org, or for \
                                  the port, as in http://localhost:*";

/// A host name, or all subdomains of one.
#[derive(Debug)]
pub(crate) struct HostPattern(String);

impl HostPattern {
    /// Reads an allowed host. A scheme or port is ignored, because requests are matched by name alone.
    pub(crate) fn parse(text: &str) -> HostPattern {
        let text = text.trim();
        let authority = text.split_once("://").map_or(text, |(_, rest)| rest);
        let url = Url::parse(&format!("http://{authority}")).ok();
        let name = url.as_ref().and_then(Url::host_str).unwrap_or(text);
        HostPattern(name.strip_suffix('.').unwrap_or(name).to_owned())
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        let Some(suffix) = self.wildcard_suffix() else {
            return name.eq_ignore_ascii_case(&self.0);
        };
        let is_label =
            |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
        let parts = name.split_at_checked(name.len().saturating_sub(suffix.len()));
        parts.is_some_and(|(labels, rest)| rest.eq_ignore_ascii_case(suffix) && labels.split('.').all(is_label))
    }

    /// Whether the pattern has a `*` that matches nothing.
    pub(crate) fn has_misplaced_wildcard(&self) -> bool {
        self.wildcard_suffix().unwrap_or(&self.0).contains('*')
    }

    /// `.example.org` for `*.example.org`. `*.org` has none, since anybody can register a name that it would match.
    fn wildcard_suffix(&self) -> Option<&str> {
        let domain = self.0.strip_prefix("*.")?;
        (domain.trim_end_matches('.').contains('.') || domain == "localhost").then(|| &self.0[1..])
    }
}

/// An origin whose pages may call this host.
#[derive(Debug)]
pub(crate) struct OriginPattern {
    /// `http://`, `https://`, or the scheme of an app's web view.
    prefix: String,
    host: HostPattern,
    /// `:8080`, or empty for the scheme's default port. `None` matches every port.
    port: Option<String>,
}

impl OriginPattern {
    /// Reads an allowed origin. The error is the cause.
    pub(crate) fn parse(text: &str) -> Result<OriginPattern, &'static str> {
        let text = text.trim().trim_end_matches('/');
        let without_port = text.strip_suffix(":*");
        let invalid = if text.contains('*') {
            MISPLACED_WILDCARD
        } else {
            EXPECTED_ORIGIN
        };
        let url = Url::parse(without_port.unwrap_or(text)).map_err(|_| invalid)?;
        let name = url.host_str().filter(|name| !name.is_empty()).ok_or(EXPECTED_ORIGIN)?;
        let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
        let is_bare = url.as_str().trim_end_matches('/') == format!("{}://{name}{port}", url.scheme());
        // No page has such an origin.
        if ["file", "ftp", "ws", "wss"].contains(&url.scheme()) || !is_bare {
            return Err(EXPECTED_ORIGIN);
        }
        let host = HostPattern(name.to_owned());
        if host.has_misplaced_wildcard() {
            return Err(MISPLACED_WILDCARD);
        }
        Ok(OriginPattern {
            prefix: format!("{}://", url.scheme()),
            host,
            port: without_port.is_none().then_some(port),
        })
    }

    /// Whether the value of an `origin` header matches.
    pub(crate) fn matches(&self, origin: &str) -> bool {
        let parts = origin.split_at_checked(self.prefix.len());
        let Some((_, authority)) = parts.filter(|(prefix, _)| prefix.eq_ignore_ascii_case(&self.prefix)) else {
            return false;
        };
        let colon = authority
            .rfind(':')
            .filter(|at| authority[at + 1..].parse::<u16>().is_ok());
        let (name, port) = authority.split_at(colon.unwrap_or(authority.len()));
        // Browsers leave the default port out, but other clients may send it.
        let is_default = [("http://", ":80"), ("https://", ":443")].contains(&(self.prefix.as_str(), port));
        let port = if is_default { "" } else { port };
        self.host.matches(name) && self.port.as_ref().is_none_or(|allowed| allowed == port)
    }
}

/// The origins at which a handler may have served a page.
#[derive(Debug)]
pub(super) enum AppPages {
    None,
    /// Under `granary dev`, which has no proxy in front: those with the port of the application's listener.
    AtPort(u16),
    /// A proxy can give that listener any origin.
    Anywhere,
}

impl AppPages {
    pub(super) fn of(config: &HttpConfig) -> AppPages {
        match config.app.listen {
            None => AppPages::None,
            Some(address) if config.dev_key.is_some() => AppPages::AtPort(address.port()),
            Some(_) => AppPages::Anywhere,
        }
    }

    pub(super) fn may_include(&self, origin: &HeaderValue) -> bool {
        let port = || Url::parse(origin.to_str().ok()?).ok()?.port_or_known_default();
        match self {
            AppPages::None => false,
            AppPages::AtPort(own) => port() == Some(*own),
            AppPages::Anywhere => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_match_what_browsers_send_and_nothing_else() {
        for (pattern, matching, others) in [
            (
                "https://app.example.org:443",
                "https://app.example.org https://app.example.org:443",
                "http://app.example.org https://app.example.org:80 https://x.app.example.org",
            ),
            (
                " HTTP://App.Example:80/",
                "http://app.example",
                "http://app.example:443",
            ),
            (
                "https://*.example.org",
                "https://a.example.org https://a.b.example.org https://A.Example.org",
                "https://example.org https://.example.org https://aexample.org http://a.example.org null \
                 https://a.example.org:8443 https://a.example.org.other.example https://other.example/a.example.org \
                 https://other.example:1@a.example.org",
            ),
            (
                "http://localhost:*",
                "http://localhost http://localhost:5173",
                "http://localhost:x http://localhost.example:1",
            ),
            ("http://[0::1]:3000", "http://[::1]:3000", "http://[::1]"),
            (
                "capacitor://localhost/",
                "capacitor://localhost",
                "tauri://localhost http://localhost capacitor://localhost:1 capacitor://other null",
            ),
            (
                "https://bücher.example",
                "https://xn--bcher-kva.example",
                "https://bucher.example",
            ),
        ] {
            let pattern = OriginPattern::parse(pattern).unwrap();
            for origin in matching.split(' ') {
                assert!(pattern.matches(origin), "{pattern:?} {origin}");
            }
            for origin in others.split(' ') {
                assert!(!pattern.matches(origin), "{pattern:?} {origin}");
            }
        }
    }

    #[test]
    fn an_origin_that_could_never_match_is_refused() {
        for text in [
            "",
            "null",
            "app.example",
            "localhost:3000",
            "ftp://a.example",
            "tauri://localhost/app",
            "tauri://",
            "https://a.example/app",
            "https://u@a.example",
        ] {
            assert_eq!(OriginPattern::parse(text).unwrap_err(), EXPECTED_ORIGIN, "{text}");
        }
        for text in [
            "*",
            "https://*",
            "https://*.org",
            "https://*.org.",
            "https://pr-*.example.org",
            "https://*.*.example.org",
        ] {
            assert_eq!(OriginPattern::parse(text).unwrap_err(), MISPLACED_WILDCARD, "{text}");
        }
    }

    #[test]
    fn a_host_matches_by_its_name_alone() {
        for text in [
            "api.example.org",
            " API.example.org.",
            "api.example.org:7777",
            "https://api.example.org/",
            "*.example.org",
        ] {
            let pattern = HostPattern::parse(text);
            assert!(
                pattern.matches("api.example.org") && !pattern.matches("example.org"),
                "{text}"
            );
        }
        assert!(HostPattern::parse("[2001:db8::1]").matches("[2001:db8::1]"));
        assert!(!HostPattern::parse("*").matches("example.org"));
    }
}
