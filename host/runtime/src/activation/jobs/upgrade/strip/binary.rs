//! Copies a state in the binary format without the selected fields.
//!
//! A name is spelled out where it first occurs, which may be in a removed value. So the copy numbers its names again.

use granary_core::codec::{Reader, put_bytes, put_varint};

use super::selection::{Key, Scope, Selection};

const HEADER: [u8; 2] = [0xff, 1];
/// Above the SDK's 128 levels, since `Some` counts here too. Bounds the stack.
const MAX_DEPTH: usize = 512;
/// Real states have a few hundred names; a guest must not make the host keep millions.
const MAX_NAMES: usize = 1 << 16;
/// Each removed value may spell a name out again, so a long one would take quadratic time.
const MAX_NAME_BYTES: usize = 1024;

const SOME: u8 = 0x02;
const STRING: u8 = 0x30;
const NAME: u8 = 0x31;
const SEQUENCE: u8 = 0x40;
const MAP: u8 = 0x41;
const UNIT_VARIANT: u8 = 0x42;
const VARIANT: u8 = 0x43;

pub(super) fn strip(state: &[u8], selection: &mut Selection<'_>) -> Option<Vec<u8>> {
    let root = selection.root();
    let mut copy = Copier {
        reader: Reader::new(state.strip_prefix(&HEADER)?),
        out: Vec::with_capacity(state.len()),
        names: Vec::new(),
        written: Vec::new(),
        selection,
    };
    copy.out.extend(HEADER);
    copy.value(&root, 0)?;
    copy.reader.is_empty().then_some(copy.out)
}

struct Copier<'a, 'f> {
    reader: Reader<'a>,
    out: Vec<u8>,
    /// The input's names, each with its index in the copy once it has one.
    names: Vec<(&'a [u8], Option<usize>)>,
    /// The copy's names, by their indexes in the input.
    written: Vec<usize>,
    selection: &'a mut Selection<'f>,
}

impl<'a, 'f> Copier<'a, 'f> {
    /// Copies one value, and returns what it means as a key.
    fn value(&mut self, scope: &Scope<'f>, depth: usize) -> Option<Key<'a>> {
        let depth = Some(depth + 1).filter(|depth| *depth <= MAX_DEPTH)?;
        let tag = self.reader.byte().ok()?;
        self.out.push(tag);
        match tag {
            0x00 | 0x01 | 0x03 | 0x04 => {}
            SOME => _ = self.value(scope, depth)?,
            0x10 => self.fixed(1)?,
            0x11..=0x13 | 0x18..=0x1b | 0x22 => _ = self.varint()?,
            0x14 | 0x1c => self.fixed(16)?,
            0x20 => self.fixed(4)?,
            0x21 => self.fixed(8)?,
            STRING => return self.bytes().map(Key::Text),
            0x32 | 0x33 => _ = self.bytes()?,
            NAME => return self.name().map(Key::Name),
            UNIT_VARIANT => return self.name().map(Key::Text),
            SEQUENCE => {
                for _ in 0..self.varint()? {
                    self.value(scope, depth)?;
                }
            }
            MAP => self.map(scope, depth)?,
            VARIANT => {
                let content = scope.descend(Key::Name(self.name()?));
                self.value(&content, depth)?;
            }
            _ => return None,
        }
        Some(Key::Other)
    }

    fn map(&mut self, scope: &Scope<'f>, depth: usize) -> Option<()> {
        let start = self.out.len();
        let count = self.varint()?;
        let (header, mut kept) = (start..self.out.len(), 0_u64);
        // Nothing is removed from a compound key, which could make two keys equal.
        let mut of_key = Scope::default();
        of_key.is_removed = scope.is_removed;
        for _ in 0..count {
            let (len, names) = (self.out.len(), self.written.len());
            let key = self.value(&of_key, depth)?;
            let inner = self.selection.entry(scope, key);
            self.value(&inner, depth)?;
            if !inner.is_removed || scope.is_removed {
                kept += 1;
                continue;
            }
            self.out.truncate(len);
            for name in self.written.drain(names..) {
                self.names[name].1 = None;
            }
        }
        if kept < count {
            let mut varint = Vec::new();
            put_varint(&mut varint, kept);
            self.out.splice(header, varint);
        }
        Some(())
    }

    fn name(&mut self) -> Option<&'a [u8]> {
        let index: usize = self.reader.varint().ok()?;
        if index == self.names.len() && index < MAX_NAMES {
            let name = self.reader.bytes().ok().filter(|name| name.len() <= MAX_NAME_BYTES)?;
            self.names.push((name, None));
        }
        let (name, written) = self.names.get_mut(index)?;
        put_varint(&mut self.out, written.unwrap_or(self.written.len()) as u64);
        if written.is_none() {
            *written = Some(self.written.len());
            self.written.push(index);
            put_bytes(&mut self.out, name);
        }
        Some(*name)
    }

    fn fixed(&mut self, len: usize) -> Option<()> {
        self.out.extend_from_slice(self.reader.take(len).ok()?);
        Some(())
    }

    fn varint(&mut self) -> Option<u64> {
        let number = self.reader.varint::<u64>().ok()?;
        put_varint(&mut self.out, number);
        Some(number)
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let bytes = self.reader.bytes().ok()?;
        put_bytes(&mut self.out, bytes);
        Some(bytes)
    }
}
