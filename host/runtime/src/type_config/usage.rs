//! What a secret may be used for.
//!
//! It is stored as the secret's origin, followed by a space and any detail. So it is authenticated with the value.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use granary_outgoing::{Origin, Place};

/// Takes the place of the origin of a secret that is a key.
pub const CRYPTO_ORIGIN: &str = "crypto.subtle";

#[derive(Clone, Debug)]
pub enum Usage {
    /// Sent only to this origin. Without places, at the end of a header.
    Sent(Origin, Vec<Place>),
    /// A key for `crypto.subtle`, which is never sent.
    Key(Option<KeyEncoding>),
}

/// How the text of a binary key is decoded.
#[derive(Clone, Copy, Debug)]
pub enum KeyEncoding {
    Base64,
    Hex,
}

impl Usage {
    /// Reads the fields of a request to set a secret. Spaces separate several places.
    pub fn parse(origin: &str, place: Option<&str>, encoding: Option<&str>) -> Result<Usage, String> {
        match (origin, place, encoding) {
            (CRYPTO_ORIGIN, None, None) => Ok(Usage::Key(None)),
            (CRYPTO_ORIGIN, None, Some("base64")) => Ok(Usage::Key(Some(KeyEncoding::Base64))),
            (CRYPTO_ORIGIN, None, Some("hex")) => Ok(Usage::Key(Some(KeyEncoding::Hex))),
            (CRYPTO_ORIGIN, None, Some(_)) => Err("invalid encoding: expected base64 or hex".into()),
            (CRYPTO_ORIGIN, Some(_), _) => Err("a key for `crypto.subtle` is never sent, so it has no place".into()),
            (_, _, Some(_)) => Err("only a key for `crypto.subtle` has an encoding".into()),
            (origin, place, None) => {
                let origin = Origin::parse(origin).map_err(|why| format!("invalid origin: {why}"))?;
                let places = place.into_iter().flat_map(|all| all.split(' ')).map(str::parse);
                Ok(Usage::Sent(origin, places.collect::<Result<_, _>>()?))
            }
        }
    }

    /// Splits the stored text into the arguments of [`Usage::parse`].
    pub(super) fn fields(stored: &str) -> (&str, Option<&str>, Option<&str>) {
        match stored.split_once(' ') {
            Some((CRYPTO_ORIGIN, encoding)) => (CRYPTO_ORIGIN, None, Some(encoding)),
            Some((origin, place)) => (origin, Some(place), None),
            None => (stored, None, None),
        }
    }

    /// The bytes of a key with this text.
    pub(super) fn decode(&self, text: &str) -> Result<Vec<u8>, &'static str> {
        let digits = || text.split_ascii_whitespace().collect::<String>();
        let bytes = match self {
            Usage::Key(Some(KeyEncoding::Base64)) => {
                let decode = |digits: &str| {
                    STANDARD_NO_PAD
                        .decode(digits)
                        .or_else(|_| URL_SAFE_NO_PAD.decode(digits))
                };
                // With its prefix, a key of Standard Webhooks is valid in the URL-safe alphabet, and another key.
                decode(digits().trim_start_matches("whsec_").trim_end_matches('=')).ok()
            }
            Usage::Key(Some(KeyEncoding::Hex)) => {
                let digits: Option<Vec<_>> = digits().chars().map(|digit| digit.to_digit(16)).collect();
                let digits = digits.filter(|digits| digits.len() % 2 == 0);
                digits.map(|digits| digits.chunks(2).map(|pair| (pair[0] * 16 + pair[1]) as u8).collect())
            }
            _ => return Ok(text.into()),
        };
        bytes
            .filter(|bytes| !bytes.is_empty())
            .ok_or("is not valid in its encoding")
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Usage::Sent(origin, places) => {
                write!(f, "{origin}")?;
                places.iter().try_for_each(|place| write!(f, " {place}"))
            }
            Usage::Key(None) => f.write_str(CRYPTO_ORIGIN),
            Usage::Key(Some(KeyEncoding::Base64)) => write!(f, "{CRYPTO_ORIGIN} base64"),
            Usage::Key(Some(KeyEncoding::Hex)) => write!(f, "{CRYPTO_ORIGIN} hex"),
        }
    }
}
