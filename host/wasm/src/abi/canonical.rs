//! Lifts and lowers the types of `wit/` by the rules of the canonical ABI. `generated.rs` adds the declared ones.
//!
//! A value has two forms. In memory, each part is at its own alignment. As parameters it is flattened into one core value
//! for each integer, pointer and length. The parts come in the same order in both, so one reader serves for both.

use granary_core::guest::{GuestCallError, TurnFailure};

use super::memory::{GuestMemory, broken, place};

/// Parameters that flatten to more core values than this are passed in memory.
const MAX_FLAT_PARAMS: usize = 16;

pub(crate) type Lifted<T> = Result<T, TurnFailure>;

/// A type of `wit/`.
pub(crate) trait Value: Sized {
    /// Its bytes in memory, which are a multiple of `ALIGN`.
    const SIZE: usize;
    const ALIGN: usize;
    /// Its core values as a parameter.
    const FLAT: usize;

    fn lift(reader: &mut Reader<'_>) -> Lifted<Self>;
    fn lower(self, writer: &mut Writer);
}

/// Reads values from a guest, which is free to pass anything.
pub(crate) struct Reader<'a> {
    memory: GuestMemory<'a>,
    source: Source<'a>,
    /// The position in `source`.
    at: usize,
    /// The bytes of all lists so far. They may share memory, but their copies do not.
    copied: usize,
    limit: usize,
}

#[derive(Clone, Copy)]
enum Source<'a> {
    Flat(&'a [u64]),
    /// A whole value or list, which is known to be within the memory.
    Bytes(&'a [u8]),
}

/// Lifts the parameters of an import, copying at most `limit` bytes. `flat` must fit the import's signature.
pub(crate) fn lift_params<P: Value>(memory: &[u8], flat: &[u64], limit: usize) -> Lifted<P> {
    let mut reader = Reader {
        memory: GuestMemory::new(memory),
        source: Source::Flat(flat),
        at: 0,
        copied: 0,
        limit,
    };
    if P::FLAT > MAX_FLAT_PARAMS {
        reader.source = Source::Bytes(
            reader
                .memory
                .bytes(flat[0] as u32, P::SIZE, P::ALIGN, "the parameters")?,
        );
    }
    reader.read()
}

impl<'a> Reader<'a> {
    pub(crate) fn read<T: Value>(&mut self) -> Lifted<T> {
        self.align(T::ALIGN);
        // A variant ends behind its longest case, whichever one it has.
        let end = self.at
            + if let Source::Flat(_) = self.source {
                T::FLAT
            } else {
                T::SIZE
            };
        let value = T::lift(self)?;
        self.at = end;
        Ok(value)
    }

    /// Reads which of its `count` cases a `T` has, and moves on to the payload.
    pub(crate) fn tag<T: Value>(&mut self, count: u64) -> Lifted<u64> {
        let tag = self.integer(1);
        self.align(T::ALIGN);
        if tag < count {
            Ok(tag)
        } else {
            broken(format!("invalid tag {tag} of a variant with {count} cases"))
        }
    }

    fn align(&mut self, align: usize) {
        if let Source::Bytes(_) = self.source {
            self.at = self.at.next_multiple_of(align);
        }
    }

    fn integer(&mut self, size: usize) -> u64 {
        let (value, length) = match self.source {
            Source::Flat(values) => (values[self.at], 1),
            Source::Bytes(bytes) => {
                let mut wide = [0; 8];
                wide[..size].copy_from_slice(&bytes[self.at..self.at + size]);
                (u64::from_le_bytes(wide), size)
            }
        };
        self.at += length;
        value
    }

    /// Reads a pointer and a length, and returns the elements that they describe.
    fn elements(&mut self, size: usize, align: usize) -> Lifted<&'a [u8]> {
        let (ptr, count) = (self.integer(4) as u32, self.integer(4) as u32);
        let bytes = self.memory.bytes(ptr, count as usize * size, align, "a list")?;
        self.copied += bytes.len();
        if self.copied > self.limit {
            let what = format!(
                "the arguments of a host function exceed {} bytes: send less data",
                self.limit
            );
            return Err(TurnFailure::TooLarge(what));
        }
        Ok(bytes)
    }
}

/// A result on its way into a guest's memory.
pub(crate) struct Lowered {
    /// What the guest has to allocate, each after those that it points to.
    pub(crate) buffers: Vec<Block>,
    /// What goes into the guest's return area.
    pub(crate) area: Block,
}

/// Bytes with pointers, which are known only once the guest has allocated the buffers.
pub(crate) struct Block {
    pub(crate) align: usize,
    pub(crate) bytes: Vec<u8>,
    /// The offset of each pointer, and the index of its buffer.
    pointers: Vec<(usize, usize)>,
}

/// Writes values into blocks.
pub(crate) struct Writer {
    buffers: Vec<Block>,
    current: Block,
}

pub(crate) fn lower<T: Value>(value: T) -> Lowered {
    let (buffers, current) = (Vec::new(), Block::new(T::ALIGN, Vec::with_capacity(T::SIZE)));
    let mut writer = Writer { buffers, current };
    writer.write(value);
    Lowered {
        buffers: writer.buffers,
        area: writer.current,
    }
}

impl Block {
    fn new(align: usize, bytes: Vec<u8>) -> Block {
        let pointers = Vec::new();
        Block { align, bytes, pointers }
    }

    /// Writes the block at `ptr`. `placed` has the addresses of the buffers before it.
    pub(crate) fn write(&self, memory: &mut [u8], ptr: u32, placed: &[u32], what: &str) -> Lifted<()> {
        let range = place(memory.len(), ptr, self.bytes.len(), self.align as u32, what)?;
        let target = &mut memory[range];
        target.copy_from_slice(&self.bytes);
        for (offset, buffer) in &self.pointers {
            target[*offset..offset + 4].copy_from_slice(&placed[*buffer].to_le_bytes());
        }
        Ok(())
    }
}

impl Writer {
    pub(crate) fn write<T: Value>(&mut self, value: T) {
        self.align(T::ALIGN);
        let end = self.current.bytes.len() + T::SIZE;
        value.lower(self);
        self.current.bytes.resize(end, 0);
    }

    /// Writes one case of a `T`.
    pub(crate) fn case<T: Value>(&mut self, tag: u8, payload: impl Value) {
        self.current.bytes.push(tag);
        self.align(T::ALIGN);
        self.write(payload);
    }

    fn align(&mut self, align: usize) {
        let bytes = &mut self.current.bytes;
        bytes.resize(bytes.len().next_multiple_of(align), 0);
    }

    fn list(&mut self, elements: Block, count: usize) {
        self.current
            .pointers
            .push((self.current.bytes.len(), self.buffers.len()));
        self.buffers.push(elements);
        self.write((0u32, count as u32));
    }
}

const fn max(a: usize, b: usize) -> usize {
    if a > b { a } else { b }
}

macro_rules! integers {
    ($($integer:ty),*) => {$(
        impl Value for $integer {
            const SIZE: usize = size_of::<$integer>();
            const ALIGN: usize = Self::SIZE;
            const FLAT: usize = 1;

            fn lift(reader: &mut Reader<'_>) -> Lifted<Self> {
                Ok(reader.integer(Self::SIZE) as $integer)
            }

            fn lower(self, writer: &mut Writer) {
                writer.current.bytes.extend(self.to_le_bytes());
            }
        }
    )*};
}

integers!(u16, u32, u64);

macro_rules! tuples {
    ($(($($part:ident $value:ident),*))*) => {$(
        impl<$($part: Value),*> Value for ($($part,)*) {
            const SIZE: usize = {
                let size: usize = 0;
                $(let size = size.next_multiple_of($part::ALIGN) + $part::SIZE;)*
                size.next_multiple_of(Self::ALIGN)
            };
            const ALIGN: usize = {
                let align = 1;
                $(let align = max(align, $part::ALIGN);)*
                align
            };
            const FLAT: usize = 0 $(+ $part::FLAT)*;

            fn lift(_reader: &mut Reader<'_>) -> Lifted<Self> {
                Ok(($(_reader.read::<$part>()?,)*))
            }

            fn lower(self, _writer: &mut Writer) {
                let ($($value,)*) = self;
                $(_writer.write($value);)*
            }
        }
    )*};
}

tuples!(() (A a) (A a, B b) (A a, B b, C c));

impl Value for bool {
    const SIZE: usize = 1;
    const ALIGN: usize = 1;
    const FLAT: usize = 1;

    fn lift(reader: &mut Reader<'_>) -> Lifted<Self> {
        Ok(reader.integer(1) != 0)
    }

    fn lower(self, writer: &mut Writer) {
        writer.current.bytes.push(self.into());
    }
}

impl Value for Vec<u8> {
    const SIZE: usize = 8;
    const ALIGN: usize = 4;
    const FLAT: usize = 2;

    fn lift(reader: &mut Reader<'_>) -> Lifted<Self> {
        reader.elements(1, 1).map(<[u8]>::to_vec)
    }

    fn lower(self, writer: &mut Writer) {
        let count = self.len();
        writer.list(Block::new(1, self), count);
    }
}

impl Value for String {
    const SIZE: usize = 8;
    const ALIGN: usize = 4;
    const FLAT: usize = 2;

    fn lift(reader: &mut Reader<'_>) -> Lifted<Self> {
        String::from_utf8(reader.read()?).or_else(|_| broken("a string is not valid UTF-8"))
    }

    fn lower(self, writer: &mut Writer) {
        writer.write(self.into_bytes());
    }
}

impl<T: Value> Value for Vec<T> {
    const SIZE: usize = 8;
    const ALIGN: usize = 4;
    const FLAT: usize = 2;

    fn lift(reader: &mut Reader<'_>) -> Lifted<Self> {
        let elements = reader.elements(T::SIZE, T::ALIGN)?;
        let outer = (reader.source, reader.at);
        (reader.source, reader.at) = (Source::Bytes(elements), 0);
        let list = (0..elements.len() / T::SIZE).map(|_| reader.read()).collect();
        (reader.source, reader.at) = outer;
        list
    }

    fn lower(self, writer: &mut Writer) {
        let count = self.len();
        let outer = std::mem::replace(
            &mut writer.current,
            Block::new(T::ALIGN, Vec::with_capacity(count * T::SIZE)),
        );
        self.into_iter().for_each(|element| writer.write(element));
        let elements = std::mem::replace(&mut writer.current, outer);
        writer.list(elements, count);
    }
}

impl<T: Value, E: Value> Value for Result<T, E> {
    const SIZE: usize = (Self::ALIGN + max(T::SIZE, E::SIZE)).next_multiple_of(Self::ALIGN);
    const ALIGN: usize = max(T::ALIGN, E::ALIGN);
    const FLAT: usize = 1 + max(T::FLAT, E::FLAT);

    fn lift(reader: &mut Reader<'_>) -> Lifted<Self> {
        Ok(if reader.tag::<Self>(2)? == 0 {
            Ok(reader.read()?)
        } else {
            Err(reader.read()?)
        })
    }

    fn lower(self, writer: &mut Writer) {
        match self {
            Ok(value) => writer.case::<Self>(0, value),
            Err(error) => writer.case::<Self>(1, error),
        }
    }
}

/// The items of a `Value` that has the layout of another type, given the conversions from and to that.
macro_rules! like {
    ($other:ty, $from:expr, $into:expr) => {
        const SIZE: usize = <$other>::SIZE;
        const ALIGN: usize = <$other>::ALIGN;
        const FLAT: usize = <$other>::FLAT;

        fn lift(reader: &mut Reader<'_>) -> Lifted<Self> {
            <$other>::lift(reader).map($from)
        }

        fn lower(self, writer: &mut Writer) {
            <$other>::lower($into(self), writer);
        }
    };
}

impl<T: Value> Value for Option<T> {
    like!(Result<(), T>, Result::err, |option: Self| option.map_or(Ok(()), Err));
}

impl Value for GuestCallError {
    like!(
        (String, String, Option<Vec<u8>>),
        |(code, message, error)| GuestCallError { code, message, error },
        |it: Self| (it.code, it.message, it.error)
    );
}
