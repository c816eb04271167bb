//! A container's elements, as they are written one by one.

use serde::ser::{
    Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant,
};

use super::{Done, Mode, Writer, varint_len};
use crate::form::digest::hash;
use crate::form::{FormError, tag};

/// Ends a container in a digest. No value begins with it.
const END: u8 = 0xfe;

/// How a container's elements count in a digest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// In any order, since hash sets and maps have none.
    Collection,
    /// In their order.
    Tuple,
    /// By their names.
    Struct,
}

/// A container's elements.
pub(crate) struct Items<'w> {
    writer: &'w mut Writer,
    /// Where the elements begin, counted from the start of the form.
    start: usize,
    /// The count in the header.
    announced: usize,
    count: usize,
    /// All elements so far are bare bytes.
    is_packed: bool,
    /// Each element is replaced by its hash. A quick digest leaves the few elements of a struct or tuple as they are.
    is_hashed: bool,
    /// The digest depends on the elements' order.
    is_ordered: bool,
    sum: u64,
    /// Where the current entry's key begins, in a map.
    key_at: usize,
}

impl<'w> Items<'w> {
    /// Follows the container's header.
    #[inline(always)]
    pub(super) fn new(writer: &'w mut Writer, tag: u8, len: usize, kind: Kind) -> Self {
        let mode = writer.mode;
        if kind == Kind::Collection && writer.expected.is_none() {
            // An element takes a byte at least.
            writer.reserve(len);
        }
        Self {
            start: writer.matched + writer.out.len(),
            announced: len,
            count: 0,
            is_packed: tag == tag::SEQ && mode == Mode::Form,
            is_hashed: mode == Mode::Digest || (mode == Mode::QuickDigest && kind == Kind::Collection),
            is_ordered: kind == Kind::Tuple,
            sum: 0,
            key_at: 0,
            writer,
        }
    }

    #[inline]
    fn item<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        let at = self.writer.out.len();
        if self.is_packed {
            self.writer.run = Some(self.start - self.writer.matched);
        }
        value.serialize(&mut *self.writer)?;
        if self.is_packed {
            self.is_packed = self.writer.run.take().is_some();
        }
        self.added(at, None);
        self.pause()
    }

    /// Between two elements, has the output compared if there is enough. Bare bytes may still get their tags.
    #[inline(always)]
    fn pause(&mut self) -> Done {
        if self.writer.out.len() >= self.writer.compare_at && !self.is_packed {
            return self.writer.compare();
        }
        Ok(())
    }

    #[inline(always)]
    fn field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Done {
        let at = self.writer.out.len();
        self.writer.name(tag::NAME, name);
        value.serialize(&mut *self.writer)?;
        self.added(at, Some(name));
        Ok(())
    }

    /// Counts an element that was written from `at` on.
    #[inline(always)]
    fn added(&mut self, at: usize, field: Option<&'static str>) {
        self.count += 1;
        if self.is_hashed {
            self.sum = fold(self.writer, at, field, self.sum, self.is_ordered);
        }
    }

    #[inline(always)]
    fn finish(self) -> Done {
        self.writer.depth -= 1;
        if self.writer.mode != Mode::Form {
            end_digest(self.writer, self.is_hashed.then_some((self.sum, self.count)));
        } else if self.is_packed || self.count != self.announced {
            return correct_header(self.writer, self.start, self.announced, self.count, self.is_packed);
        }
        Ok(())
    }
}

fn end_digest(writer: &mut Writer, elements: Option<(u64, usize)>) {
    if let Some((sum, count)) = elements {
        writer.out.extend_from_slice(&sum.to_le_bytes());
        writer.varint(count as u64);
    }
    writer.out.push(END);
}

/// Replaces the element from `at` on by its hash, and returns `sum` with that hash.
fn fold(writer: &mut Writer, at: usize, field: Option<&'static str>, sum: u64, is_ordered: bool) -> u64 {
    let hash = hash(if is_ordered { sum } else { 0 }, &writer.out[at..]);
    writer.out.truncate(at);
    if let (1, Some(name)) = (writer.depth, field) {
        writer.fields.push((name, hash));
    }
    if is_ordered { hash } else { sum.wrapping_add(hash) }
}

/// Gives the container whose elements begin at `start` its true tag and count.
fn correct_header(writer: &mut Writer, start: usize, announced: usize, count: usize, is_packed: bool) -> Done {
    let tag_at = start - varint_len(announced as u64) - 1;
    // The header is gone if it was compared already.
    let tag_at = tag_at.checked_sub(writer.matched).ok_or_else(FormError::differs)?;
    let (count_at, start) = (tag_at + 1, start - writer.matched);
    if is_packed && count > 0 {
        writer.out[tag_at] = tag::PACKED;
    }
    if count < 0x80 && announced < 0x80 {
        writer.out[count_at] = count as u8;
    } else if count != announced {
        writer.reserve(32);
        writer.out.drain(count_at..start);
        writer.varint(count as u64);
        writer.out[count_at..].rotate_right(varint_len(count as u64));
    }
    Ok(())
}

/// Sequences and tuples of all kinds.
macro_rules! sequence {
    ($($of:ident $add:ident),*) => {$(
        impl $of for Items<'_> {
            type Ok = ();
            type Error = FormError;

            fn $add<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
                self.item(value)
            }

            #[inline(always)]
            fn end(self) -> Done {
                self.finish()
            }
        }
    )*};
}

sequence! {
    SerializeSeq serialize_element,
    SerializeTuple serialize_element,
    SerializeTupleStruct serialize_field,
    SerializeTupleVariant serialize_field
}

macro_rules! structure {
    ($($of:ident),*) => {$(
        impl $of for Items<'_> {
            type Ok = ();
            type Error = FormError;

            #[inline]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Done {
                self.field(name, value)
            }

            fn skip_field(&mut self, name: &'static str) -> Done {
                self.writer.omit(name);
                Ok(())
            }

            #[inline(always)]
            fn end(self) -> Done {
                self.finish()
            }
        }
    )*};
}

structure! { SerializeStruct, SerializeStructVariant }

impl SerializeMap for Items<'_> {
    type Ok = ();
    type Error = FormError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Done {
        self.key_at = self.writer.out.len();
        key.serialize(&mut *self.writer)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        value.serialize(&mut *self.writer)?;
        self.added(self.key_at, None);
        self.pause()
    }

    #[inline(always)]
    fn end(self) -> Done {
        self.finish()
    }
}
