//! Writes the form, or takes a digest of it.
//!
//! A container's header says how many elements follow, and is corrected if the type announced another number. `u8`
//! elements are written bare until another element comes; then the bare ones get their tags.

mod items;

use std::rc::Rc;

use serde::ser::{Serialize, Serializer};

use self::items::{Items, Kind};
use super::digest::Digest;
use super::round_trip::Anagrams;
use super::{FormError, HEAD, MAX_DEPTH, tag};

/// From here on a form grows by an eighth.
const LONG: usize = 1 << 20;

/// How much of a form is gathered before it is compared.
const COMPARED_BYTES: usize = 32 << 10;

/// Entries in the cache of names.
const CACHED_NAMES: usize = 61;

type Done = Result<(), FormError>;

/// The depth and the name of each field that was left out, and how often.
pub(crate) type Omitted = Vec<(usize, &'static str, u64)>;

/// What a writer makes of a value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Form,
    Digest,
    QuickDigest,
}

pub(crate) struct Writer {
    out: Vec<u8>,
    mode: Mode,
    /// The names so far. The search for a name begins at `next`, since fields come in their order again and again.
    names: Vec<&'static str>,
    next: usize,
    /// Names whose index takes one byte, placed by their addresses.
    cache: [Option<(&'static str, u8)>; CACHED_NAMES],
    /// The form to compare with, and how much of it has matched the output that is gone.
    expected: Option<Rc<Vec<u8>>>,
    matched: usize,
    /// The length of `out` from which it is compared.
    compare_at: usize,
    depth: usize,
    /// Where the bare bytes of the innermost sequence begin, if its next element may be a bare byte.
    run: Option<usize>,
    /// The outermost fields' hashes, in [`Mode::Digest`].
    fields: Vec<(&'static str, u64)>,
    /// Set if the fields that are left out are wanted.
    pub(super) omitted: Option<Omitted>,
    /// The strings so far, if the digest ignores the order of their bytes.
    strings: Option<Anagrams>,
}

impl Writer {
    pub(crate) const fn new(out: Vec<u8>) -> Self {
        Self {
            out,
            mode: Mode::Form,
            names: Vec::new(),
            next: 0,
            cache: [None; CACHED_NAMES],
            expected: None,
            matched: 0,
            compare_at: usize::MAX,
            depth: 0,
            run: None,
            fields: Vec::new(),
            omitted: None,
            strings: None,
        }
    }

    /// Whether `value` is written as `form`, without the memory for a second one. A long sequence that does not announce
    /// its length counts as a difference.
    pub(super) fn writes<T: Serialize>(value: &T, form: &Rc<Vec<u8>>) -> bool {
        let mut writer = Self {
            expected: Some(Rc::clone(form)),
            compare_at: COMPARED_BYTES,
            ..Self::new(HEAD.to_vec())
        };
        value.serialize(&mut writer).is_ok() && form.get(writer.matched..) == Some(&writer.out[..])
    }

    /// A writer that takes a digest.
    pub(super) fn of_digest() -> Self {
        Self {
            mode: Mode::Digest,
            ..Self::new(Vec::new())
        }
    }

    pub(super) fn of_quick_digest() -> Self {
        Self {
            mode: Mode::QuickDigest,
            ..Self::new(Vec::new())
        }
    }

    /// A writer that takes a digest in which the order of the bytes in a string does not count.
    pub(super) fn of_unordered_digest() -> Self {
        Self {
            strings: Some(Anagrams::default()),
            ..Self::of_digest()
        }
    }

    pub(super) fn into_unordered_digest(mut self) -> (Digest, Anagrams) {
        let strings = self.strings.take().unwrap_or_default();
        (self.into_digest(), strings)
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.out
    }

    pub(super) fn into_digest(self) -> Digest {
        Digest::new(self.out, self.fields)
    }

    #[inline(always)]
    fn reserve(&mut self, bytes: usize) {
        if self.out.capacity() - self.out.len() < bytes {
            self.grow(bytes);
        }
    }

    /// A long form grows by an eighth: its guest may have no memory for twice the form.
    #[cold]
    fn grow(&mut self, bytes: usize) {
        let len = self.out.len();
        let slack = if len < LONG { len.max(256) } else { len / 8 };
        self.out.reserve_exact(bytes.saturating_add(slack));
    }

    /// Compares the output so far and drops it. Fails at a difference, to end the comparison early.
    #[cold]
    fn compare(&mut self) -> Done {
        let rest = self.expected.as_ref().and_then(|form| form.get(self.matched..));
        let expected = rest
            .and_then(|rest| rest.get(..self.out.len()))
            .ok_or_else(FormError::differs)?;
        // By words, because libc's `memcmp` takes a byte at a time.
        let ((words, tail), (expected_words, expected_tail)) = (self.out.as_chunks(), expected.as_chunks());
        let is_equal = |(one, other): (&[u8; 8], &[u8; 8])| u64::from_le_bytes(*one) == u64::from_le_bytes(*other);
        if tail != expected_tail || !words.iter().zip(expected_words).all(is_equal) {
            return Err(FormError::differs());
        }
        self.matched += self.out.len();
        self.out.clear();
        Ok(())
    }

    /// Begins a value with these bytes. A guest checks the bounds of every access, so few long stores are faster.
    #[inline(always)]
    fn begin<const N: usize>(&mut self, bytes: [u8; N]) {
        if let Some(start) = self.run {
            self.end_run(start);
        }
        // A value of a fixed length finds room behind its tag.
        self.reserve(32);
        self.out.extend_from_slice(&bytes);
    }

    fn tag(&mut self, tag: u8) {
        self.begin([tag]);
    }

    /// Writes a tag and a varint.
    fn number(&mut self, tag: u8, number: u64) {
        if number < 0x80 {
            return self.begin([tag, number as u8]);
        }
        let (word, len) = spread(number);
        let mut bytes = [tag; 9];
        bytes[1..].copy_from_slice(&word.to_le_bytes());
        self.begin(bytes);
        if len > 8 {
            self.varint(number >> 56);
        } else {
            self.out.truncate(self.out.len() - (8 - len));
        }
    }

    /// Gives bare bytes their tags, since the next value is no bare byte.
    #[cold]
    fn end_run(&mut self, start: usize) {
        self.run = None;
        if start < self.out.len() {
            let bytes = self.out.split_off(start);
            self.out.extend(bytes.into_iter().flat_map(|byte| [tag::U8, byte]));
        }
    }

    fn varint(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.out.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.out.push(number as u8);
    }

    fn signed(&mut self, tag: u8, number: i64) {
        self.number(tag, (number << 1 ^ number >> 63) as u64);
    }

    fn text(&mut self, bytes: &[u8]) {
        self.varint(bytes.len() as u64);
        self.reserve(bytes.len());
        match (bytes.first_chunk::<8>(), bytes.last_chunk::<8>()) {
            // Two words that may overlap. A copy of a variable length is a call to the host.
            (Some(first), Some(last)) if bytes.len() <= 16 => {
                let start = self.out.len();
                self.out.extend_from_slice(first);
                self.out.truncate(start + bytes.len() - 8);
                self.out.extend_from_slice(last);
            }
            _ => self.out.extend_from_slice(bytes),
        }
    }

    fn string(&mut self, bytes: &[u8]) {
        match self.strings.as_mut().map(|strings| strings.add(bytes)) {
            Some(group) => self.varint(group),
            None => self.text(bytes),
        }
    }

    /// Writes a tag and a name.
    fn name(&mut self, tag: u8, name: &'static str) {
        if self.mode == Mode::QuickDigest {
            // A static text is identified by its address and length.
            let mut bytes = [tag; 9];
            bytes[1..].copy_from_slice(&(name.as_ptr().addr() as u64 ^ (name.len() as u64) << 48).to_le_bytes());
            return self.begin(bytes);
        }
        match self.cache[cache_slot(name)] {
            Some((cached, index)) if std::ptr::eq(cached, name) => self.begin([tag, index]),
            _ => self.search_name(tag, name),
        }
    }

    #[inline(never)]
    fn search_name(&mut self, tag: u8, name: &'static str) {
        let known = self.names.len();
        let (before, after) = self.names.split_at(self.next.min(known));
        let is_it = |other: &&'static str| std::ptr::eq(*other, name);
        let place = match after.iter().position(is_it) {
            Some(place) => before.len() + place,
            None => before.iter().position(is_it).unwrap_or(known),
        };
        self.number(tag, place as u64);
        self.next = place + 1;
        if place < known.min(0x80) {
            self.cache[cache_slot(name)] = Some((name, place as u8));
        }
        if place == known {
            self.text(name.as_bytes());
            // A digest drops elements, and with them the names that they introduced.
            if self.mode == Mode::Form {
                self.names.push(name);
            }
        }
    }

    fn omit(&mut self, name: &'static str) {
        let Some(omitted) = &mut self.omitted else { return };
        match omitted
            .iter_mut()
            .find(|field| (field.0, field.1) == (self.depth, name))
        {
            Some((.., count)) => *count += 1,
            None => omitted.push((self.depth, name, 1)),
        }
    }

    /// Begins a container with this tag.
    #[inline(always)]
    fn items(&mut self, tag: u8, len: Option<usize>, kind: Kind) -> Result<Items<'_>, FormError> {
        if self.depth == MAX_DEPTH {
            return Err(FormError::too_deep());
        }
        self.depth += 1;
        // A digest gets the count at the end only, since equal values may announce different ones.
        let announced = len.filter(|_| self.mode == Mode::Form).unwrap_or(0);
        self.number(tag, announced as u64);
        Ok(Items::new(self, tag, announced, kind))
    }
}

#[inline(always)]
fn cache_slot(name: &str) -> usize {
    name.as_ptr().addr() % CACHED_NAMES
}

/// The first eight bytes of a number's varint, and its length, for a number of at least 128.
#[inline(always)]
fn spread(number: u64) -> (u64, usize) {
    let len = varint_len(number);
    let bits = (number & 0x0fff_ffff) | (number & 0x00ff_ffff_f000_0000) << 4;
    let bits = (bits & 0x0000_3fff_0000_3fff) | (bits & 0x0fff_c000_0fff_c000) << 2;
    let bits = (bits & 0x007f_007f_007f_007f) | (bits & 0x3f80_3f80_3f80_3f80) << 1;
    (bits | 0x8080_8080_8080_8080 >> (8 * 9_usize.saturating_sub(len)), len)
}

#[inline(always)]
fn varint_len(number: u64) -> usize {
    (u64::BITS - (number | 1).leading_zeros()).div_ceil(7) as usize
}

impl<'w> Serializer for &'w mut Writer {
    type Ok = ();
    type Error = FormError;
    type SerializeSeq = Items<'w>;
    type SerializeTuple = Items<'w>;
    type SerializeTupleStruct = Items<'w>;
    type SerializeTupleVariant = Items<'w>;
    type SerializeMap = Items<'w>;
    type SerializeStruct = Items<'w>;
    type SerializeStructVariant = Items<'w>;

    /// Types write the same values as for JSON, so that a migration reads either form.
    fn is_human_readable(&self) -> bool {
        true
    }

    fn serialize_bool(self, value: bool) -> Done {
        self.tag(if value { tag::TRUE } else { tag::FALSE });
        Ok(())
    }

    fn serialize_i8(self, value: i8) -> Done {
        self.signed(tag::I8, i64::from(value));
        Ok(())
    }

    fn serialize_i16(self, value: i16) -> Done {
        self.signed(tag::I16, i64::from(value));
        Ok(())
    }

    fn serialize_i32(self, value: i32) -> Done {
        self.signed(tag::I32, i64::from(value));
        Ok(())
    }

    fn serialize_i64(self, value: i64) -> Done {
        self.signed(tag::I64, value);
        Ok(())
    }

    fn serialize_i128(self, value: i128) -> Done {
        self.tag(tag::I128);
        self.out.extend_from_slice(&value.to_le_bytes());
        Ok(())
    }

    fn serialize_u8(self, value: u8) -> Done {
        if self.run.is_some() {
            self.reserve(1);
        } else {
            self.tag(tag::U8);
        }
        self.out.push(value);
        Ok(())
    }

    fn serialize_u16(self, value: u16) -> Done {
        self.number(tag::U16, u64::from(value));
        Ok(())
    }

    fn serialize_u32(self, value: u32) -> Done {
        self.number(tag::U32, u64::from(value));
        Ok(())
    }

    fn serialize_u64(self, value: u64) -> Done {
        self.number(tag::U64, value);
        Ok(())
    }

    fn serialize_u128(self, value: u128) -> Done {
        self.tag(tag::U128);
        self.out.extend_from_slice(&value.to_le_bytes());
        Ok(())
    }

    fn serialize_f32(self, value: f32) -> Done {
        self.tag(tag::F32);
        self.out.extend_from_slice(&value.to_bits().to_le_bytes());
        Ok(())
    }

    fn serialize_f64(self, value: f64) -> Done {
        let mut bytes = [tag::F64; 9];
        bytes[1..].copy_from_slice(&value.to_le_bytes());
        self.begin(bytes);
        Ok(())
    }

    fn serialize_char(self, value: char) -> Done {
        self.number(tag::CHAR, u64::from(u32::from(value)));
        Ok(())
    }

    fn serialize_str(self, value: &str) -> Done {
        self.tag(tag::STR);
        self.string(value.as_bytes());
        Ok(())
    }

    fn serialize_bytes(self, value: &[u8]) -> Done {
        self.tag(tag::BYTES);
        self.string(value);
        Ok(())
    }

    fn serialize_none(self) -> Done {
        self.tag(tag::NONE);
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        self.tag(tag::SOME);
        value.serialize(self)
    }

    fn serialize_unit(self) -> Done {
        self.tag(tag::UNIT);
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Done {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Done {
        self.name(tag::WORD, variant);
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Done {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Done {
        self.name(tag::VARIANT, variant);
        if self.depth == MAX_DEPTH {
            return Err(FormError::too_deep());
        }
        self.depth += 1;
        value.serialize(&mut *self)?;
        self.depth -= 1;
        Ok(())
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Items<'w>, FormError> {
        self.items(tag::SEQ, len, Kind::Collection)
    }

    fn serialize_tuple(self, len: usize) -> Result<Items<'w>, FormError> {
        self.items(tag::SEQ, Some(len), Kind::Tuple)
    }

    fn serialize_tuple_struct(self, _: &'static str, len: usize) -> Result<Items<'w>, FormError> {
        self.serialize_tuple(len)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Items<'w>, FormError> {
        self.name(tag::VARIANT, variant);
        self.serialize_tuple(len)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Items<'w>, FormError> {
        self.items(tag::MAP, len, Kind::Collection)
    }

    #[inline(always)]
    fn serialize_struct(self, _: &'static str, len: usize) -> Result<Items<'w>, FormError> {
        self.items(tag::MAP, Some(len), Kind::Struct)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Items<'w>, FormError> {
        self.name(tag::VARIANT, variant);
        self.items(tag::MAP, Some(len), Kind::Struct)
    }
}
