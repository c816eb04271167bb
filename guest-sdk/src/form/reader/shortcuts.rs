//! Shortcuts for the values that most of a large state consists of: numbers and the names of fields.
//!
//! Each reads exactly what the general code would, or returns `None` and consumes nothing.

use super::{Number, Reader, Text};
use crate::form::tag;

impl<'de> Reader<'de> {
    /// Whether the next value starts like a `RawValue`, which is a struct with one field.
    #[inline(always)]
    pub(super) fn may_be_raw(&self) -> bool {
        matches!(self.rest, [tag::SOME, ..] | [tag::MAP, 1, ..])
    }

    #[inline(always)]
    pub(super) fn common_number(&mut self) -> Option<Number> {
        let (number, rest) = match self.rest.split_first()? {
            (&(tag::U16..=tag::U64), rest) => varint(rest).map(|(number, rest)| (Number::Unsigned(number), rest))?,
            (&(tag::I8..=tag::I64), rest) => {
                let (zigzag, rest) = varint(rest)?;
                (Number::Signed((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64)), rest)
            }
            (&tag::F64, rest) => {
                let (bits, rest) = rest.split_first_chunk()?;
                (Number::Float(f64::from_le_bytes(*bits)), rest)
            }
            _ => return None,
        };
        (self.rest, self.is_key) = (rest, false);
        Some(number)
    }

    #[inline(always)]
    pub(super) fn known_name(&mut self) -> Option<Text<'de>> {
        let [tag::NAME, index @ ..0x80, rest @ ..] = self.rest else {
            return None;
        };
        let name = *self.names.get(usize::from(*index))?;
        (self.rest, self.is_key, self.last_text) = (rest, false, Some(name));
        Some(Text::Borrowed(name))
    }
}

/// Reads a varint of up to eight bytes with one load, because a guest checks the bounds of each.
#[inline(always)]
pub(super) fn varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let word = u64::from_le_bytes(*bytes.first_chunk()?);
    let ends = !word & 0x8080_8080_8080_8080;
    if ends == 0 {
        return None;
    }
    let bits = word & (ends ^ (ends - 1));
    let bits = (bits & 0x007f_007f_007f_007f) | (bits & 0x7f00_7f00_7f00_7f00) >> 1;
    let bits = (bits & 0x0000_3fff_0000_3fff) | (bits & 0x3fff_0000_3fff_0000) >> 2;
    let bits = (bits & 0x0fff_ffff) | (bits & 0x0fff_ffff_0000_0000) >> 4;
    Some((bits, bytes.get(ends.trailing_zeros() as usize / 8 + 1..)?))
}
