//! Replaces the placeholders that a package has put into a request with their secrets.
//!
//! The guest says where each one is, and the operator where its secret may be. Nothing else is searched, so a user's text
//! cannot draw a secret into another part of the request.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use bytes::Bytes;
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue};
use hyper::{HeaderMap, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use url::form_urlencoded;

use crate::latin1;

/// Placeholders in one request.
pub(crate) const PLACEHOLDER_LIMIT: usize = 8;
const IN_FIELD: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Tokens in paths have colons, and the secret part of a webhook's URL has slashes.
const IN_PATH: &AsciiSet = &IN_FIELD.remove(b':').remove(b'/');

/// The part of a request that a secret is sent in.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum Place {
    Header(HeaderName),
    /// The user or the password of Basic credentials.
    Basic,
    Path,
    /// The whole value of the query parameter with this name.
    Query(String),
    /// The same in a URL-encoded body.
    Form(String),
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Placeholder {
    pub(crate) secret: String,
    text: String,
    pub(crate) place: Place,
}

/// The parts of a request that can have a placeholder.
pub(crate) struct Message<'a> {
    pub(crate) uri: &'a mut Uri,
    pub(crate) headers: &'a mut HeaderMap,
    pub(crate) body: &'a mut Bytes,
}

impl FromStr for Place {
    type Err = String;

    fn from_str(text: &str) -> Result<Place, String> {
        let is_name = |name: &str| (1..=128).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic());
        let place = match text.split_once(':').filter(|(_, name)| is_name(name)) {
            Some(("header", name)) => name.parse().ok().map(Place::Header),
            Some(("query", name)) => Some(Place::Query(name.to_owned())),
            Some(("form", name)) => Some(Place::Form(name.to_owned())),
            _ if text == "basic" => Some(Place::Basic),
            _ => (text == "path").then_some(Place::Path),
        };
        place.ok_or_else(|| {
            "invalid place of a secret: expected header:NAME, basic, path, query:NAME or form:NAME".into()
        })
    }
}

impl TryFrom<String> for Place {
    type Error = String;

    fn try_from(text: String) -> Result<Place, String> {
        text.parse()
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Header(name) => write!(f, "header:{name}"),
            Place::Basic => f.write_str("basic"),
            Place::Path => f.write_str("path"),
            Place::Query(name) => write!(f, "query:{name}"),
            Place::Form(name) => write!(f, "form:{name}"),
        }
    }
}

impl Placeholder {
    /// Replaces the first occurrence in its place. Returns the secret as it is encoded there, or `None` if there is none.
    pub(crate) fn replace(&self, request: &mut Message<'_>, secret: &str) -> Option<String> {
        let swap = |text: &str, new: &str| text.contains(&self.text).then(|| text.replacen(&self.text, new, 1));
        let set = if self.place == Place::Path { IN_PATH } else { IN_FIELD };
        let encoded = utf8_percent_encode(secret, set).to_string();
        let (path, query) = (request.uri.path(), request.uri.query());
        match &self.place {
            Place::Header(name) => {
                change_header(request.headers, name, |value| swap(value, secret)).map(|_| secret.to_owned())
            }
            Place::Basic => {
                let sent = change_header(request.headers, &AUTHORIZATION, |value| {
                    let (scheme, credentials) = value.split_once(' ')?;
                    let credentials =
                        latin1::decode(&BASE64_STANDARD_NO_PAD.decode(credentials.trim_end_matches('=')).ok()?);
                    // An OAuth client would have escaped the secret as it has the placeholder.
                    let secret = if self.text.contains('%') { &encoded } else { secret };
                    let credentials = swap(&credentials, secret).filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
                    Some(format!(
                        "{scheme} {}",
                        BASE64_STANDARD.encode(latin1::encode(&credentials)?)
                    ))
                })?;
                Some(sent.split_once(' ')?.1.to_owned())
            }
            Place::Path => {
                *request.uri = with_target(request.uri, &swap(path, &encoded)?, query)?;
                Some(encoded)
            }
            Place::Query(name) => {
                *request.uri = with_target(request.uri, path, Some(&self.in_field(query?, name, &encoded)?))?;
                Some(encoded)
            }
            Place::Form(name) => {
                *request.body = self
                    .in_field(str::from_utf8(request.body).ok()?, name, &encoded)?
                    .into();
                Some(encoded)
            }
        }
    }

    /// Leaves the other fields as they are, since a signature may cover them.
    fn in_field(&self, fields: &str, name: &str, encoded: &str) -> Option<String> {
        let mut start = 0;
        for field in fields.split('&') {
            let decoded = form_urlencoded::parse(field.as_bytes()).next();
            if decoded.is_some_and(|(key, value)| key == name && value == self.text) {
                let (before, after) = (&fields[..=start + field.find('=')?], &fields[start + field.len()..]);
                return Some([before, encoded, after].concat());
            }
            start += field.len() + 1;
        }
        None
    }
}

/// The forms in which servers repeat a secret from a URL or a form, besides the one that was sent.
pub(crate) fn echoes(secret: &str) -> Vec<String> {
    let mut forms = vec![secret.replace('/', "\\/")];
    for set in [IN_FIELD, IN_PATH] {
        let parts = || utf8_percent_encode(secret, set);
        let lower = parts().map(|part| {
            if part.starts_with('%') {
                part.to_lowercase()
            } else {
                part.to_owned()
            }
        });
        forms.extend([parts().collect(), lower.collect()]);
    }
    forms.sort();
    forms.dedup();
    forms.retain(|form| form != secret);
    forms
}

fn change_header(
    headers: &mut HeaderMap,
    name: &HeaderName,
    change: impl Fn(&str) -> Option<String>,
) -> Option<String> {
    let mut named = headers.iter_mut().filter(|(each, _)| *each == name);
    named.find_map(|(_, value)| {
        let changed = change(&latin1::decode(value.as_bytes()))?;
        *value = HeaderValue::try_from(latin1::encode(&changed)?).ok()?;
        value.set_sensitive(true);
        Some(changed)
    })
}

fn with_target(uri: &Uri, path: &str, query: Option<&str>) -> Option<Uri> {
    let mut parts = uri.clone().into_parts();
    let target = query.map_or(path.to_owned(), |query| format!("{path}?{query}"));
    parts.path_and_query = Some(target.parse().ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The URL, headers and body after `PH` was replaced in `place`.
    fn replaced(place: &str) -> Option<String> {
        let given = [
            ("authorization", "Basic dXNlcjpQSA=="),
            ("x-token", "a PH b"),
            ("x-user", "PH"),
        ];
        let headers =
            &mut HeaderMap::from_iter(given.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())));
        let uri = &mut Uri::from_static("https://a.example/botPH/x?q=PH&key=PH+1&key=PH&z=%7e");
        let body = &mut Bytes::from("text=PH&a%5B0%5D=PH");
        let placeholder: Placeholder =
            serde_json::from_value(json!({ "secret": "s", "text": "PH", "place": place })).unwrap();
        placeholder.replace(&mut Message { uri, headers, body }, "s:&/?")?;
        let headers = given.map(|(name, _)| headers[name].to_str().unwrap()).join(",");
        Some(format!("{uri} {headers} {}", str::from_utf8(body).unwrap()))
    }

    #[test]
    fn a_placeholder_is_replaced_only_in_its_place() {
        let given =
            "https://a.example/botPH/x?q=PH&key=PH+1&key=PH&z=%7e Basic dXNlcjpQSA==,a PH b,PH text=PH&a%5B0%5D=PH";
        for (place, old, new) in [
            ("header:X-Token", "a PH b", "a s:&/? b"),
            ("basic", "dXNlcjpQSA==", &BASE64_STANDARD.encode("user:s:&/?")),
            ("path", "botPH", "bots:%26/%3F"),
            ("query:key", "key=PH&z", "key=s%3A%26%2F%3F&z"),
            ("form:a[0]", "5D=PH", "5D=s%3A%26%2F%3F"),
        ] {
            assert_eq!(replaced(place).unwrap(), given.replace(old, new));
            assert_eq!(place.parse::<Place>().unwrap().to_string(), place.to_lowercase());
        }
        assert_eq!(
            [replaced("query:z"), replaced("form:key"), replaced("header:accept")],
            [None, None, None]
        );
        for invalid in ["", "header", "header:a b", "query:", "basic:x", "body"] {
            assert!(invalid.parse::<Place>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_secret_is_masked_as_servers_escape_it() {
        assert_eq!(
            echoes("A:/="),
            ["A%3A%2F%3D", "A%3a%2f%3d", "A:/%3D", "A:/%3d", "A:\\/="]
        );
        assert!(echoes("sk-plain_1").is_empty());
    }
}
