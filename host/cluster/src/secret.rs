//! The cluster secret, which lets a host join without a token.
//!
//! Only a key derived from the secret is kept in memory, and no error or `Debug` output contains either.
//!
//! **Not here:** the exchange in which hosts prove that they know it (`transport::quic`).

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use granary_base::text_file::decode;

/// The fewest characters. An attacker who answers at a seed address obtains a proof and can test guesses offline.
const SHORTEST: usize = 32;
/// The largest file. Stops a path such as `/dev/urandom` from being read forever.
const FILE_LIMIT: usize = 4096;
/// Must never change: hosts of different releases have to derive the same key.
const KEY_CONTEXT: &str = "granary cluster secret 1";

/// The secret that all hosts of a cluster share.
#[derive(Clone)]
pub struct Secret([u8; 32]);

impl Secret {
    /// Reads the secret from a file. The error is a message for the operator.
    pub fn read(path: &Path) -> Result<Secret, String> {
        Secret::read_for("--cluster-secret-file", path)
    }

    /// Reads a file of the same format that another `flag` names.
    pub fn read_for(flag: &str, path: &Path) -> Result<Secret, String> {
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(FILE_LIMIT as u64 + 1).read_to_end(&mut bytes))
            .map_err(|error| format!("cannot read {flag} {}: {error}", path.display()))?;
        Secret::parse(&bytes).map_err(|why| {
            format!(
                "invalid {flag} {}: {why}; create a secret with `openssl rand -hex 32` and give every \
                 host the same one",
                path.display()
            )
        })
    }

    /// Ignores whitespace and the text encoding, which editors and shells change without showing it.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Secret, String> {
        if bytes.len() > FILE_LIMIT {
            return Err(format!("the file is larger than {FILE_LIMIT} bytes"));
        }
        let mut secret = String::new();
        for (number, line) in decode(bytes)?.lines().enumerate() {
            secret.extend(line.chars().filter(|c| !c.is_whitespace() && *c != '\u{feff}'));
            // Other characters have several encodings and normal forms, so equal-looking secrets could differ.
            if !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(format!(
                    "line {} has a character that is not printable ASCII",
                    number + 1
                ));
            }
        }
        match secret.len() {
            0 => Err("the file is empty".to_owned()),
            1..SHORTEST => Err(format!("the secret is shorter than {SHORTEST} characters")),
            _ => Ok(Secret(blake3::derive_key(KEY_CONTEXT, secret.as_bytes()))),
        }
    }

    /// Derives an independent key for the purpose that `context` names.
    pub fn derive_key(&self, context: &str) -> [u8; 32] {
        blake3::derive_key(context, &self.0)
    }

    /// Returns a message authentication code. `blake3::Hash` compares in constant time.
    pub(crate) fn mac(&self, message: &[u8]) -> blake3::Hash {
        blake3::keyed_hash(&self.0, message)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Fuzz target: any file is rejected, or gives the same key as its visible characters alone.
#[doc(hidden)]
pub fn fuzz_secret(bytes: &[u8]) {
    if let Ok(secret) = Secret::parse(bytes) {
        let text = decode(bytes).expect("it was decoded to be parsed");
        let visible: String = text.chars().filter(char::is_ascii_graphic).collect();
        assert!(visible.len() >= SHORTEST);
        assert!(Secret::parse(visible.as_bytes()).is_ok_and(|same| same.0 == secret.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "5f2b9c0de1a84677b3c4d5e6f708192a";

    fn key(bytes: impl AsRef<[u8]>) -> [u8; 32] {
        Secret::parse(bytes.as_ref()).unwrap().0
    }

    #[test]
    fn whitespace_and_encoding_do_not_change_the_secret() {
        let (head, tail) = TEXT.split_at(20);
        for text in [
            format!("{TEXT}\n"),
            format!("{TEXT}\r\n"),
            format!("\u{feff}{TEXT}"),
            format!("\n\t{TEXT}\u{a0} \n\n"),
            format!("{head}\r\n{tail}\r\n"),
        ] {
            assert_eq!(key(&text), key(TEXT), "{text:?}");
        }
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            let utf16: Vec<u8> = format!("\u{feff}{TEXT}\r\n").encode_utf16().flat_map(unit).collect();
            assert_eq!(key(utf16), key(TEXT));
        }
        assert_ne!(key(TEXT.to_uppercase()), key(TEXT));
    }

    #[test]
    fn a_bad_file_is_named_with_the_cause_and_without_its_contents() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        assert!(Secret::read(&path).unwrap_err().contains("cannot read"));
        assert!(Secret::read(directory.path()).unwrap_err().contains("cannot read"));
        for (bytes, cause) in [
            (Vec::new(), "empty"),
            ("\u{feff}\r\n".into(), "empty"),
            (format!("{}\n", &TEXT[..31]).into(), "shorter than 32"),
            ([TEXT.as_bytes(), b"\n\xe9"].concat(), "line 2"),
            ([TEXT.as_bytes(), b"\0"].concat(), "line 1"),
            (TEXT.repeat(200).into(), "larger than 4096"),
        ] {
            std::fs::write(&path, bytes).unwrap();
            let error = Secret::read(&path).unwrap_err();
            assert!(
                error.contains(cause) && error.contains(path.to_str().unwrap()),
                "{error}"
            );
            assert!(!error.contains(&TEXT[..8]), "{error}");
        }
        assert_eq!(format!("{:?}", Secret::parse(TEXT.as_bytes()).unwrap()), "Secret(..)");
    }
}
