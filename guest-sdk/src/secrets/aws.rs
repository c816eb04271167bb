//! AWS Signature Version 4, with the secret access key as a secret.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use http::Uri;

use super::{hmac, raw_key, secret, sha256};
use crate::Context;
use crate::effects::request::percent_encode;
use crate::effects::{EffectError, Request};
use crate::host_functions::wit::crypto::Scheme;

/// Signs requests to AWS, or to a service with its API, such as R2 or MinIO.
///
/// ```
/// use granary_sdk::effects::{EffectError, Request};
/// use granary_sdk::prelude::*;
/// use granary_sdk::secrets::Aws;
///
/// fn upload(ctx: &Context, name: &str, content: Vec<u8>) -> Result<Request, EffectError> {
///     let s3 = Aws { access_key_id: "AKIAEXAMPLE", secret_name: "aws", region: "eu-west-1", service: "s3" };
///     s3.sign(ctx, Request::put(format!("https://invoices.s3.eu-west-1.amazonaws.com/{name}")).body(content))
/// }
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Aws<'a> {
    /// The public half of the credentials.
    pub access_key_id: &'a str,
    /// The name under which `granary secret set --crypto` has stored the secret access key.
    pub secret_name: &'a str,
    /// Such as `eu-west-1`.
    pub region: &'a str,
    /// Such as `s3` or `sqs`.
    pub service: &'a str,
}

impl Aws<'_> {
    /// Adds the headers that authenticate a request, which must not be changed afterwards. A server accepts them for some minutes.
    ///
    /// # Errors
    /// `unknown_secret`, and `bad_request` for a URL that is not percent-encoded or has a secret in its query.
    pub fn sign(&self, ctx: &Context, request: Request) -> Result<Request, EffectError> {
        let seconds = ctx.now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        ctx.note_effect(self.sign_at(ctx, request, &timestamp(seconds)))
    }

    fn sign_at(&self, ctx: &Context, mut request: Request, time: &str) -> Result<Request, EffectError> {
        let invalid = || {
            EffectError::new(
                "bad_request",
                "cannot sign the request: its URL must be absolute and percent-encoded, without secrets or the segments `.` and `..`",
            )
        };
        let url = Url::parse(&request.url)
            .filter(|_| request.placeholders.is_empty())
            .ok_or_else(invalid)?;
        // What is sent must be what is signed.
        request.url = url.text();
        let digest = |data: &[u8]| sha256(ctx, data).map(|digest| hex(&digest));
        let payload = digest(&request.body)?;
        request = request
            .header("x-amz-date", time)
            .header("x-amz-content-sha256", &payload);

        let mut headers = BTreeMap::from([("host".to_owned(), vec![url.host])]);
        for header in request.headers.iter().filter(|header| header.secret.is_none()) {
            let value = Vec::from_iter(header.value.split_whitespace()).join(" ");
            headers.entry(header.name.to_ascii_lowercase()).or_default().push(value);
        }
        let names = Vec::from_iter(headers.keys().cloned()).join(";");
        let lines: String = headers
            .iter()
            .map(|(name, values)| format!("{name}:{}\n", values.join(",")))
            .collect();
        // All other services encode the path a second time.
        let path = if self.service == "s3" {
            url.path
        } else {
            url.path.replace('%', "%25")
        };
        let canonical = [
            &request.method.to_ascii_uppercase(),
            &path,
            &url.query,
            &lines,
            &names,
            &payload,
        ];
        let canonical = digest(canonical.map(String::as_str).join("\n").as_bytes())?;

        let (
            date,
            Aws {
                access_key_id,
                region,
                service,
                ..
            },
        ) = (&time[..8], *self);
        let scope = format!("{date}/{region}/{service}/aws4_request");
        let mut signature = hmac(ctx, secret(self.secret_name, Some(Scheme::Aws4)), date.as_bytes())?;
        for part in [
            region,
            service,
            "aws4_request",
            &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{canonical}"),
        ] {
            signature = hmac(ctx, raw_key(signature), part.as_bytes())?;
        }
        let credentials = format!(
            "Credential={access_key_id}/{scope}, SignedHeaders={names}, Signature={}",
            hex(&signature)
        );
        Ok(request.header("authorization", format!("AWS4-HMAC-SHA256 {credentials}")))
    }
}

/// A URL in the canonical form of a signature.
struct Url {
    scheme: String,
    host: String,
    path: String,
    query: String,
}

impl Url {
    fn parse(text: &str) -> Option<Url> {
        let uri: Uri = text.parse().ok()?;
        let (scheme, host) = (
            uri.scheme_str()?.to_owned(),
            uri.authority()?.as_str().to_ascii_lowercase(),
        );
        let host = host
            .strip_suffix(if scheme == "https" { ":443" } else { ":80" })
            .unwrap_or(&host);
        // The host would remove such a segment.
        let segment = |text| normalized(text).filter(|it| it != "." && it != "..");
        let path: Option<Vec<String>> = uri.path().split('/').map(segment).collect();
        let field = |field: &str| {
            let (name, value) = field.split_once('=').unwrap_or((field, ""));
            normalized(name).zip(normalized(value))
        };
        let fields = uri
            .query()
            .unwrap_or_default()
            .split('&')
            .filter(|field| !field.is_empty());
        let mut fields = fields.map(field).collect::<Option<Vec<_>>>()?;
        fields.sort();
        Some(Url {
            scheme,
            host: host.to_owned(),
            path: path?.join("/"),
            query: Vec::from_iter(fields.iter().map(|(name, value)| format!("{name}={value}"))).join("&"),
        })
    }

    fn text(&self) -> String {
        let separator = if self.query.is_empty() { "" } else { "?" };
        format!("{}://{}{}{separator}{}", self.scheme, self.host, self.path, self.query)
    }
}

/// Decodes a part of a URL, and encodes it in the one way that AWS does.
fn normalized(text: &str) -> Option<String> {
    let mut pieces = text.split('%');
    let mut bytes = pieces.next()?.as_bytes().to_vec();
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2)?;
        bytes.push(
            u8::from_str_radix(digits, 16)
                .ok()
                .filter(|_| !digits.starts_with('+'))?,
        );
        bytes.extend_from_slice(rest.as_bytes());
    }
    Some(percent_encode(&bytes))
}

/// `YYYYMMDDTHHMMSSZ`.
fn timestamp(seconds: u64) -> String {
    let length =
        |year: u64| 365 + u64::from(year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400)));
    let (mut year, mut month, mut day) = (1970, 1, seconds / 86_400);
    while day >= length(year) {
        (day, year) = (day - length(year), year + 1);
    }
    for days in [31, length(year) - 337, 31, 30, 31, 30, 31, 31, 30, 31, 30] {
        if day < days {
            break;
        }
        (day, month) = (day - days, month + 1);
    }
    let (hour, minute, second) = (seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    format!("{year}{month:02}{:02}T{hour:02}{minute:02}{second:02}Z", day + 1)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_the_calendar() {
        for seconds in (0..5_000_000_000).step_by(1_234_567) {
            let expected = jiff::Timestamp::from_second(seconds)
                .unwrap()
                .strftime("%Y%m%dT%H%M%SZ");
            assert_eq!(timestamp(seconds as u64), expected.to_string());
        }
    }

    #[test]
    fn a_url_is_sent_as_it_is_signed() {
        for (given, canonical) in [
            ("https://A.example:443", Some("https://a.example/")),
            (
                "http://a:9000/b/x+y%20%c3%a9%7E?z=1&a&m=a/b",
                Some("http://a:9000/b/x%2By%20%C3%A9~?a=&m=a%2Fb&z=1"),
            ),
            ("https://a/b/%2e%2E/c", None),
            ("https://a/100%", None),
            ("https://a/x y", None),
            ("/relative", None),
        ] {
            assert_eq!(Url::parse(given).map(|url| url.text()).as_deref(), canonical, "{given}");
        }
    }
}
