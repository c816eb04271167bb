//! An ordered map for what a host remembers of every stored grain of a slot.
//!
//! Most of those grains are idle, so size matters more than anything else. Values are kept encoded, in pages of sorted
//! entries. Numbers take only the bytes that they need, and what many entries of a page have in common, such as a ballot's
//! host or a grain's type, is stored once. A `BTreeMap` of the same values takes about six times the memory.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;
use std::ops::Bound;

use granary_core::id::{Ballot, GrainId, HostId};
use smallvec::SmallVec;

/// A larger page is split. An insertion moves half a page on average.
const PAGE_BYTES: usize = 8 << 10;
/// A page's dictionary may grow to twice its needed size and this much more before it is built again.
const DICTIONARY_SLACK: usize = 128;
const ID_BYTES: usize = size_of::<GrainId>();

/// A value that [`PackedMap`] can hold. Its encoding must be shorter than a page.
pub(crate) trait Pack {
    fn pack(&self, to: &mut Packer<'_>);
    fn unpack(from: &mut Unpacker<'_>) -> Self;
}

pub(crate) struct Packer<'a> {
    bytes: SmallVec<u8, 128>,
    dictionary: &'a mut Vec<u8>,
}

/// Reads what a [`Packer`] of this process has written, and so panics where a decoder would fail.
pub(crate) struct Unpacker<'a> {
    bytes: &'a [u8],
    dictionary: &'a [u8],
}

#[derive(Clone)]
pub(crate) struct PackedMap<V> {
    /// In the order of their IDs. None is empty.
    pages: Vec<Page>,
    len: usize,
    values: PhantomData<V>,
}

#[derive(Clone, Default)]
struct Page {
    /// Each entry is an ID and its value.
    bytes: Vec<u8>,
    starts: Vec<u16>,
    /// Strings with one byte for their length. Those that no entry refers to any more stay until [`Page::of`].
    dictionary: Vec<u8>,
    dictionary_limit: usize,
}

impl<V: Pack> PackedMap<V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, grain: GrainId) -> Option<V> {
        self.get_prefix(grain)
    }

    /// Decodes only `P`, with which the encoding of the value begins.
    pub(crate) fn get_prefix<P: Pack>(&self, grain: GrainId) -> Option<P> {
        let page = self.pages.get(self.page_of(grain))?;
        page.find(grain).ok().map(|index| page.value(index))
    }

    pub(crate) fn insert(&mut self, grain: GrainId, value: &V) {
        if self.pages.is_empty() {
            self.pages = vec![Page::of::<V>([].into_iter())];
        }
        let at = self.page_of(grain);
        let page = &mut self.pages[at];
        let place = page.find(grain);
        self.len += usize::from(place.is_err());
        page.put(place, grain, value);
        let count = page.starts.len();
        if page.bytes.len() > PAGE_BYTES && count > 1 {
            let [first, second] = [0..count / 2, count / 2..count].map(|half| Page::of(page.entries::<V>(half)));
            *page = first;
            self.pages.insert(at + 1, second);
        } else if page.dictionary.len() > page.dictionary_limit {
            *page = Page::of(page.entries::<V>(0..count));
        }
    }

    pub(crate) fn remove(&mut self, grain: GrainId) -> Option<V> {
        let at = self.page_of(grain);
        let page = self.pages.get_mut(at)?;
        let index = page.find(grain).ok()?;
        let value = page.value(index);
        page.replace(index, &[]);
        page.starts.remove(index);
        self.len -= 1;
        if page.starts.is_empty() {
            self.pages.remove(at);
        } else if page.bytes.len() < page.bytes.capacity() / 2 {
            page.bytes.shrink_to_fit();
            page.starts.shrink_to_fit();
        }
        Some(value)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (GrainId, V)> {
        self.iter_from(Bound::Unbounded)
    }

    pub(crate) fn iter_from(&self, first: Bound<GrainId>) -> impl Iterator<Item = (GrainId, V)> {
        let (at, skipped) = match first {
            Bound::Included(grain) | Bound::Excluded(grain) if self.len > 0 => {
                let at = self.page_of(grain);
                let past = |index| index + usize::from(first == Bound::Excluded(grain));
                (at, self.pages[at].find(grain).map_or_else(|index| index, past))
            }
            _ => (0, 0),
        };
        let pages = self.pages[at..].iter().enumerate();
        pages.flat_map(move |(nth, page)| page.entries((if nth == 0 { skipped } else { 0 })..page.starts.len()))
    }

    /// Frees each page once its entries have been taken.
    pub(crate) fn into_entries(self) -> impl Iterator<Item = (GrainId, V)> {
        let entries = |page: Page| (0..page.starts.len()).map(move |index| (page.id(index), page.value(index)));
        self.pages.into_iter().flat_map(entries)
    }

    /// The only page that may have the grain, or zero if there is none.
    fn page_of(&self, grain: GrainId) -> usize {
        let later = self.pages.get(1..).unwrap_or_default();
        later.partition_point(|page| page.id(0) <= grain)
    }
}

impl Page {
    fn of<V: Pack>(entries: impl Iterator<Item = (GrainId, V)>) -> Page {
        let mut page = Page::default();
        for (grain, value) in entries {
            page.put(Err(page.starts.len()), grain, &value);
        }
        page.dictionary_limit = 2 * page.dictionary.len() + DICTIONARY_SLACK;
        page
    }

    fn id_at(&self, start: u16) -> GrainId {
        let id = self.bytes[usize::from(start)..].first_chunk();
        GrainId(*id.expect("an entry begins with its ID"))
    }

    fn id(&self, index: usize) -> GrainId {
        self.id_at(self.starts[index])
    }

    fn value<V: Pack>(&self, index: usize) -> V {
        V::unpack(&mut Unpacker {
            bytes: &self.bytes[usize::from(self.starts[index]) + ID_BYTES..],
            dictionary: &self.dictionary,
        })
    }

    fn entries<V: Pack>(&self, indices: std::ops::Range<usize>) -> impl Iterator<Item = (GrainId, V)> {
        indices.map(|index| (self.id(index), self.value(index)))
    }

    fn find(&self, grain: GrainId) -> Result<usize, usize> {
        let number = |grain: GrainId| u128::from_be_bytes(grain.0);
        self.starts
            .binary_search_by_key(&number(grain), |start| number(self.id_at(*start)))
    }

    /// `place` is the result of [`Page::find`].
    fn put(&mut self, place: Result<usize, usize>, grain: GrainId, value: &impl Pack) {
        let mut packer = Packer {
            bytes: SmallVec::from(&grain.0[..]),
            dictionary: &mut self.dictionary,
        };
        value.pack(&mut packer);
        let entry = packer.bytes;
        let index = place.unwrap_or_else(|index| {
            let start = self.start(index);
            reserve(&mut self.starts, 1);
            self.starts.insert(index, offset(start));
            index
        });
        self.replace(index, &entry);
    }

    fn start(&self, index: usize) -> usize {
        self.starts
            .get(index)
            .map_or(self.bytes.len(), |start| usize::from(*start))
    }

    fn replace(&mut self, index: usize, entry: &[u8]) {
        let (start, end, len) = (self.start(index), self.start(index + 1), self.bytes.len());
        let new_end = start + entry.len();
        if new_end != end {
            let new_len = len - end + new_end;
            reserve(&mut self.bytes, new_len.saturating_sub(len));
            self.bytes.resize(new_len.max(len), 0);
            self.bytes.copy_within(end..len, new_end);
            self.bytes.truncate(new_len);
            for later in &mut self.starts[index + 1..] {
                *later = offset(usize::from(*later) - end + new_end);
            }
        }
        self.bytes[start..new_end].copy_from_slice(entry);
    }
}

fn offset(bytes: usize) -> u16 {
    u16::try_from(bytes).expect("a page is split long before 64 KiB")
}

/// A `Vec` would double, and leave a quarter of the memory unused. This grows to the allocator's next size class, of which
/// jemalloc has four for each doubling.
fn reserve<T>(vec: &mut Vec<T>, more: usize) {
    let needed = vec.len() + more;
    if needed > vec.capacity() {
        let step = (needed.next_power_of_two() / 8).max(16);
        vec.reserve_exact(needed.next_multiple_of(step) - vec.len());
    }
}

impl Packer<'_> {
    pub(crate) fn number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.bytes.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.bytes.push(number as u8);
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice_copy(bytes);
    }

    /// For up to 255 bytes that other entries probably have too.
    pub(crate) fn shared(&mut self, bytes: &[u8]) {
        let mut at = 0;
        while at < self.dictionary.len() && word(self.dictionary, at) != bytes {
            at += 1 + usize::from(self.dictionary[at]);
        }
        if at == self.dictionary.len() {
            reserve(self.dictionary, 1 + bytes.len());
            self.dictionary
                .push(u8::try_from(bytes.len()).expect("a shared value is short"));
            self.dictionary.extend_from_slice(bytes);
        }
        self.number(at as u64);
    }
}

impl<'a> Unpacker<'a> {
    pub(crate) fn number(&mut self) -> u64 {
        let mut number = 0;
        for shift in (0..).step_by(7) {
            let [byte] = self.array();
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        number
    }

    pub(crate) fn bytes(&mut self, len: usize) -> &'a [u8] {
        self.bytes.split_off(..len).expect("the value was packed")
    }

    pub(crate) fn array<const N: usize>(&mut self) -> [u8; N] {
        self.bytes(N).try_into().expect("the length is N")
    }

    pub(crate) fn shared(&mut self) -> &'a [u8] {
        word(self.dictionary, self.number() as usize)
    }
}

fn word(dictionary: &[u8], at: usize) -> &[u8] {
    &dictionary[at + 1..][..usize::from(dictionary[at])]
}

impl Pack for Ballot {
    fn pack(&self, to: &mut Packer<'_>) {
        let mut origin = [0; 20];
        origin[..16].copy_from_slice(&self.host.0);
        origin[16..].copy_from_slice(&self.incarnation.to_le_bytes());
        to.number(self.counter);
        to.shared(&origin);
    }

    fn unpack(from: &mut Unpacker<'_>) -> Ballot {
        let counter = from.number();
        let mut origin = Unpacker {
            bytes: from.shared(),
            dictionary: &[],
        };
        Ballot {
            counter,
            host: HostId(origin.array()),
            incarnation: u32::from_le_bytes(origin.array()),
        }
    }
}

impl<V> Default for PackedMap<V> {
    fn default() -> PackedMap<V> {
        PackedMap {
            pages: Vec::new(),
            len: 0,
            values: PhantomData,
        }
    }
}

// These go by the entries, since equal maps can have different pages, and a model checker would take them for two states.

impl<V: Pack + PartialEq> PartialEq for PackedMap<V> {
    fn eq(&self, other: &PackedMap<V>) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<V: Pack + Eq> Eq for PackedMap<V> {}

impl<V: Pack + Hash> Hash for PackedMap<V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len.hash(state);
        self.iter().for_each(|entry| entry.hash(state));
    }
}

impl<V: Pack + fmt::Debug> fmt::Debug for PackedMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use granary_core::rng::Rng;

    use super::*;

    #[derive(Clone, Debug, PartialEq)]
    struct Value(Ballot, Vec<u8>);

    impl Pack for Value {
        fn pack(&self, to: &mut Packer<'_>) {
            self.0.pack(to);
            to.number(self.1.len() as u64);
            to.bytes(&self.1);
        }

        fn unpack(from: &mut Unpacker<'_>) -> Value {
            let (ballot, len) = (Ballot::unpack(from), from.number());
            Value(ballot, from.bytes(len as usize).to_vec())
        }
    }

    fn value(rng: &mut Rng, hosts: u64) -> Value {
        let ballot = Ballot {
            counter: u64::MAX >> rng.below(64),
            host: HostId([rng.below(hosts) as u8; 16]),
            incarnation: rng.below(hosts) as u32,
        };
        let longest = if rng.below(20) == 0 { 1100 } else { 30 };
        Value(ballot, vec![rng.below(256) as u8; rng.below(longest) as usize])
    }

    #[test]
    fn it_behaves_like_a_tree_while_it_grows_and_shrinks() {
        for (seed, hosts) in [(1, 2), (2, 200)] {
            let (mut rng, mut map, mut model) = (Rng::new(seed), PackedMap::default(), BTreeMap::new());
            for step in 0..30_000 {
                let mut grain = GrainId([0; 16]);
                (grain.0[0], grain.0[15]) = (rng.below(40) as u8, rng.below(40) as u8);
                assert_eq!(map.get(grain).as_ref(), model.get(&grain));
                if step > 15_000 || rng.below(4) == 0 {
                    assert_eq!(map.remove(grain), model.remove(&grain));
                } else {
                    let value = value(&mut rng, hosts);
                    map.insert(grain, &value);
                    model.insert(grain, value);
                }
                assert_eq!(map.len(), model.len());
                for first in [Bound::Included(grain), Bound::Excluded(grain)] {
                    let expected = model.range((first, Bound::Unbounded)).map(|(id, it)| (*id, it.clone()));
                    let count = if step % 500 == 0 { usize::MAX } else { 2 };
                    assert!(map.iter_from(first).take(count).eq(expected.take(count)), "{step}");
                }
                if step == 15_000 {
                    assert!(map.pages.len() > 10 && map.clone().into_entries().eq(model.clone()));
                }
            }
        }
    }

    #[test]
    fn the_hosts_of_replaced_ballots_do_not_pile_up() {
        let (mut rng, mut map) = (Rng::new(1), PackedMap::default());
        (0..5000).for_each(|_| map.insert(GrainId([1; 16]), &value(&mut rng, 250)));
        assert!(map.pages[0].dictionary.len() < 200);
    }
}
