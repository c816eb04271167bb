//! The arguments of a turn on their way into the guest's memory, all in one allocation.

use bytes::Bytes;

/// The most buffers that an entry function takes: key, request id, method, arguments.
const MOST: usize = 4;

/// Buffers that the guest has to allocate before its function begins: a stack with the first one on top.
#[derive(Debug, Default)]
pub(crate) struct Arguments {
    bytes: Vec<u8>,
    starts: [usize; MOST],
    count: usize,
    /// Comes after all others.
    last: Option<Bytes>,
}

impl Arguments {
    /// Copies buffers, given in the order of the function's parameters.
    pub(crate) fn new(buffers: &[&[u8]]) -> Arguments {
        Arguments::default().behind(buffers)
    }

    /// Like [`Arguments::new`] with one more buffer, which may be long and so isn't copied.
    pub(crate) fn ending_with(buffers: &[&[u8]], last: Bytes) -> Arguments {
        Arguments {
            last: Some(last),
            ..Arguments::new(buffers)
        }
    }

    /// Removes the next buffer and returns what `take` makes of it.
    pub(super) fn pop<T>(&mut self, take: impl FnOnce(&[u8]) -> T) -> Option<T> {
        if self.count == 0 {
            return self.last.take().map(|last| take(&last));
        }
        self.count -= 1;
        let start = self.starts[self.count];
        let taken = take(&self.bytes[start..]);
        match self.count {
            // A turn may run for long.
            0 => self.bytes = Vec::new(),
            _ => self.bytes.truncate(start),
        }
        Some(taken)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0 && self.last.is_none()
    }

    fn behind(mut self, buffers: &[&[u8]]) -> Arguments {
        self.bytes
            .reserve_exact(buffers.iter().map(|buffer| buffer.len()).sum());
        for buffer in buffers.iter().rev() {
            self.starts[self.count] = self.bytes.len();
            self.count += 1;
            self.bytes.extend_from_slice(buffer);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_come_in_their_order_and_empty_ones_too() {
        let mut arguments = Arguments::ending_with(&[b"key", b""], Bytes::from_static(b"state"));
        let all: Vec<_> = std::iter::from_fn(|| arguments.pop(<[u8]>::to_vec)).collect();
        assert_eq!(all, [&b"key"[..], b"", b"state"]);
        assert!(arguments.is_empty());
    }
}
