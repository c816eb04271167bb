//! Lists the values in a state's bytes, to find those that another state lacks.

use super::found::Text;
use super::{Reader, Way};
use crate::form::digest::hash;
use crate::form::{FormError, HEAD, tag};

/// The values of a state, sorted: each is a hash of the value and of the names that lead to it.
///
/// Values count as in JSON: a number of one type is that of another, a key is its text. Elements have no places,
/// because hash sets have no order. `Some(None)` counts twice, as a value and as nothing, so that a state which keeps
/// either is known.
///
/// # Errors
/// When the bytes are no state.
pub(crate) fn values(state: &[u8]) -> Result<Vec<u64>, FormError> {
    let mut reader = Reader::new(state.get(HEAD.len()..).unwrap_or_default(), Way::Exact);
    let mut values = Vec::new();
    reader.values(0, &mut values)?;
    values.sort_unstable();
    Ok(values)
}

impl Reader<'_> {
    /// Adds the next value and all inside it. `place` hashes the names before.
    pub(super) fn values(&mut self, place: u64, into: &mut Vec<u64>) -> Result<(), FormError> {
        if self.is_some_of_nothing() {
            into.push(hash(place, b"some"));
        }
        let tag = self.unwrap_some();
        if let Some(number) = self.number()? {
            into.push(hash(place, number.plain_text().as_bytes()));
            return Ok(());
        }
        if let Some(text) = self.text_value()? {
            into.push(match text {
                Text::Borrowed(text) => hash(place, text.as_bytes()),
                Text::Owned(text) => hash(place, text.as_bytes()),
                Text::Char(letter) => hash(place, letter.encode_utf8(&mut [0; 4]).as_bytes()),
            });
            return Ok(());
        }
        if let Some(bytes) = self.bytes_value()? {
            // One hash for all bytes: a state may be one long array.
            let add = |sum: u64, byte: &u8| sum.wrapping_add(hash(place, &[*byte]));
            into.push(bytes.iter().fold(place, add));
            return Ok(());
        }
        match tag {
            tag::SEQ => {
                for _ in 0..self.begin()? {
                    self.values(place, into)?;
                }
            }
            tag::MAP => {
                for _ in 0..self.begin()? {
                    let mut key = Vec::new();
                    self.values(place, &mut key)?;
                    self.values(key.into_iter().fold(0, u64::wrapping_add), into)?;
                }
            }
            tag::VARIANT => {
                let name = self.begin_variant()?;
                self.values(hash(place, name.as_bytes()), into)?;
            }
            _ => {
                self.byte()?;
                let word: &[u8] = match tag {
                    tag::TRUE => b"true",
                    tag::FALSE => b"false",
                    _ => b"null",
                };
                into.push(hash(place, word));
                return Ok(());
            }
        }
        self.depth -= 1;
        // An empty container is a value, too.
        into.push(hash(place, b"[]"));
        Ok(())
    }
}
