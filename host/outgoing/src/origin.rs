//! An origin: the scheme, host and port that an operator allows and binds secrets to.

use std::fmt;
use std::sync::Arc;

use url::{Host, Url};

use crate::address;

/// A normalized `http` or `https` origin. Equal origins have equal text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin(Arc<str>);

impl Origin {
    /// Parses an origin as an operator writes it. The error is a message for them.
    pub fn parse(text: &str) -> Result<Origin, String> {
        let url = parse_url(text)?;
        let origin = Origin::of(&url);
        if origin.0.contains('*') {
            return Err("wildcards are not supported: allow each host".to_owned());
        }
        if url.path() != "/" || url.query().is_some() || url.fragment().is_some() {
            return Err(format!("an origin has no path or query: use {origin}"));
        }
        Ok(origin)
    }

    pub(crate) fn of(url: &Url) -> Origin {
        Origin(url.origin().ascii_serialization().into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the host is `localhost` or a literal address that is not public. Makes no DNS query.
    pub fn is_evidently_private(&self) -> bool {
        Url::parse(&self.0).is_ok_and(|url| match literal_address(&url) {
            Some(address) => !address::is_allowed(address, false),
            None => url.host_str() == Some("localhost"),
        })
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Parses an absolute HTTP URL. The error does not repeat the text, which may contain a password.
pub(crate) fn parse_url(text: &str) -> Result<Url, String> {
    let expected = "expected http:// or https:// and a host, such as https://api.example.com";
    let url = Url::parse(text).map_err(|error| format!("{error}: {expected}"))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(expected.to_owned());
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err("a URL cannot contain credentials: send them in a header, as a secret".to_owned());
    }
    Ok(url)
}

/// The URL's host, if it is an IP address.
pub(crate) fn literal_address(url: &Url) -> Option<std::net::IpAddr> {
    match url.host()? {
        Host::Ipv4(address) => Some(address.into()),
        Host::Ipv6(address) => Some(address.into()),
        Host::Domain(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_origin_are_equal() {
        for (text, normalized) in [
            ("HTTPS://API.Example.com:443/", "https://api.example.com"),
            (" http://api.example.com:80\n", "http://api.example.com"),
            ("http://api.example.com:443", "http://api.example.com:443"),
            ("https://bücher.example", "https://xn--bcher-kva.example"),
            ("http://0x7f.1:8080", "http://127.0.0.1:8080"),
            ("http://2130706433", "http://127.0.0.1"),
            ("http://[0:0::1]:81", "http://[::1]:81"),
        ] {
            assert_eq!(Origin::parse(text).unwrap().as_str(), normalized, "{text}");
        }
    }

    #[test]
    fn what_is_no_origin_is_explained() {
        for (text, says) in [
            ("api.example.com", "expected http://"),
            ("localhost:8080", "expected http://"),
            ("ftp://example.com", "expected http://"),
            ("https://example.com:99999", "invalid port"),
            ("https://example.com/v1", "use https://example.com"),
            ("https://example.com?a", "no path or query"),
            ("https://*.example.com", "wildcards"),
            ("https://example.com@other.example", "credentials"),
        ] {
            let error = Origin::parse(text).unwrap_err();
            assert!(error.contains(says), "{text}: {error}");
        }
    }

    #[test]
    fn literal_private_addresses_are_recognized() {
        let is_private = |text| Origin::parse(text).unwrap().is_evidently_private();
        assert!(
            ["http://localhost:1", "http://0177.1", "http://[::ffff:a00:1]"]
                .into_iter()
                .all(is_private)
        );
        assert!(!["https://example.com", "http://11.0.0.0"].into_iter().any(is_private));
    }
}
