//! Passes over a value that the type does not read.

use super::{Reader, ends_too_early, unknown};
use crate::form::{FormError, tag};

impl Reader<'_> {
    /// Goes past one value, and learns the names in it.
    pub(super) fn skip(&mut self) -> Result<(), FormError> {
        let mut left = 1_u64;
        while left > 0 {
            left -= 1;
            match self.byte()? {
                tag::UNIT | tag::NONE | tag::FALSE | tag::TRUE => {}
                tag::SOME => left += 1,
                tag::U8 => drop(self.byte()?),
                tag::U16 | tag::U32 | tag::U64 | tag::I8 | tag::I16 | tag::I32 | tag::I64 | tag::CHAR => {
                    self.varint()?;
                }
                tag::U128 | tag::I128 => drop(self.array::<16>()?),
                tag::F32 => drop(self.array::<4>()?),
                tag::F64 => drop(self.array::<8>()?),
                tag::STR | tag::BYTES | tag::PACKED => {
                    let len = self.length()?;
                    self.bytes(len)?;
                }
                tag::NAME | tag::WORD => drop(self.name()?),
                tag::VARIANT => {
                    self.name()?;
                    left += 1;
                }
                tag::SEQ => left = left.checked_add(self.varint()?).ok_or_else(ends_too_early)?,
                tag::MAP => {
                    let count = self.varint()?.checked_mul(2);
                    let more = count.and_then(|count| left.checked_add(count));
                    left = more.ok_or_else(ends_too_early)?;
                }
                other => return Err(unknown(other)),
            }
        }
        Ok(())
    }
}
