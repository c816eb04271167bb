//! The bytes of the commit log.
//!
//! ```text
//! segment = header (64 bytes, padded to 4,096), group*, anything
//! header  = magic: 8, incarnation: u64, nonce: 16, lsn floor: u64, length of the file: u64, check: 16
//! group   = magic: u32, records: u32, incarnation: u64, first lsn: u64, durable before: u64, bytes of records: u64, check: 16,
//!           record*
//! record  = length: u32, 0: u32, hash of the body: 8, body, zeros up to the next multiple of 8
//! ```
//!
//! Zeros follow each group up to the next sector, except in format 1 ([`crate::earlier`]).
//!
//! Numbers are little-endian. A group is what one sync made durable. Its check is blake3 over the segment's nonce, the
//! group's header, and the lengths and hashes of its records. Each hash is the first half of the commit's own. So the
//! check covers all bytes that count, and is only right in its segment, at this use of the segment, with its lsn.
//!
//! The nonce is drawn anew for each use of a segment and never leaves the host. So bytes that a guest writes into its
//! memory, and so into the log, can't pass for a group. A torn write that exposes them doesn't change that.

use granary_core::commit::Commit;
use granary_core::id::Lsn;

use crate::earlier::UNALIGNED_MAGIC;
use crate::files::SECTOR;

/// Where groups start: the header has a page of its own, so that rewriting it can't tear a group.
pub(super) const BODY_START: u32 = 4096;
/// Bytes of a segment's header, without padding.
pub(super) const SEGMENT_HEADER_LEN: usize = 64;
/// Bytes of a group before its records.
pub(super) const GROUP_HEADER_LEN: usize = 56;
/// Bytes of a record before its body.
pub(super) const RECORD_HEADER_LEN: usize = 16;

/// The first bytes of a segment; the digit is the format version.
pub(super) const SEGMENT_MAGIC: [u8; 8] = *b"GRANLOG2";
const GROUP_MAGIC: [u8; 4] = *b"GRP1";

/// The number of a segment file's use, counted over all files of a log. Segments are used in this order.
pub(crate) type Incarnation = u64;

/// The header of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    /// The file's current use.
    pub(super) incarnation: Incarnation,
    /// Makes the checks of this use unlike those of any other.
    pub(super) nonce: [u8; 16],
    /// The least place of any record of this use, so that numbering goes on when all segments are empty.
    pub(super) lsn_floor: Lsn,
    /// The length of the file.
    pub(super) file_len: u64,
    /// False only for a segment of format 1, which gets no more groups.
    pub(super) is_aligned: bool,
}

impl SegmentHeader {
    /// Where the next group starts after one that ends at `end`.
    pub(super) fn next_group(&self, end: usize) -> usize {
        match self.is_aligned {
            true => end.next_multiple_of(SECTOR).min(self.file_len as usize),
            false => end,
        }
    }

    /// The stored form.
    pub(super) fn encode(&self) -> [u8; SEGMENT_HEADER_LEN] {
        let mut out = [0; SEGMENT_HEADER_LEN];
        let magic = if self.is_aligned {
            SEGMENT_MAGIC
        } else {
            UNALIGNED_MAGIC
        };
        out[..8].copy_from_slice(&magic);
        out[8..16].copy_from_slice(&self.incarnation.to_le_bytes());
        out[16..32].copy_from_slice(&self.nonce);
        out[32..40].copy_from_slice(&self.lsn_floor.0.to_le_bytes());
        out[40..48].copy_from_slice(&self.file_len.to_le_bytes());
        let check = blake3::hash(&out[..48]);
        out[48..].copy_from_slice(&check.as_bytes()[..16]);
        out
    }

    /// Reads the stored form from a segment's first bytes. `None` when they are damaged.
    pub(super) fn decode(bytes: &[u8]) -> Option<SegmentHeader> {
        let bytes = bytes.get(..SEGMENT_HEADER_LEN)?;
        let is_aligned = bytes[..8] == SEGMENT_MAGIC;
        let sound =
            (is_aligned || bytes[..8] == UNALIGNED_MAGIC) && blake3::hash(&bytes[..48]).as_bytes()[..16] == bytes[48..];
        sound.then(|| SegmentHeader {
            incarnation: u64_at(bytes, 8),
            nonce: array_at(bytes, 16),
            lsn_floor: Lsn(u64_at(bytes, 32)),
            file_len: u64_at(bytes, 40),
            is_aligned,
        })
    }
}

/// The header of a record whose body hashes to `hash`.
pub(super) fn record_header(len: u32, hash: &[u8; 16]) -> [u8; RECORD_HEADER_LEN] {
    let mut out = [0; RECORD_HEADER_LEN];
    out[..4].copy_from_slice(&len.to_le_bytes());
    out[8..].copy_from_slice(&hash[..8]);
    out
}

/// Bytes that a record with a body of `len` bytes takes.
pub(super) fn record_len(len: usize) -> usize {
    RECORD_HEADER_LEN + len.next_multiple_of(8)
}

/// The header of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct GroupHeader {
    /// How many records the group has.
    pub(super) count: u32,
    /// The use of the segment.
    pub(super) incarnation: Incarnation,
    /// The place of the first record; the others follow.
    pub(super) first_lsn: Lsn,
    /// The place up to which the log was durable before this group.
    pub(super) durable_before: Lsn,
    /// Bytes of the records with their headers.
    pub(super) body_len: u64,
}

impl GroupHeader {
    /// The stored form. `hasher` has seen the headers of the records.
    pub(super) fn encode(&self, nonce: &[u8; 16], mut hasher: blake3::Hasher) -> [u8; GROUP_HEADER_LEN] {
        let mut out = [0; GROUP_HEADER_LEN];
        out[..4].copy_from_slice(&GROUP_MAGIC);
        out[4..8].copy_from_slice(&self.count.to_le_bytes());
        out[8..16].copy_from_slice(&self.incarnation.to_le_bytes());
        out[16..24].copy_from_slice(&self.first_lsn.0.to_le_bytes());
        out[24..32].copy_from_slice(&self.durable_before.0.to_le_bytes());
        out[32..40].copy_from_slice(&self.body_len.to_le_bytes());
        hasher.update(nonce).update(&out[..40]);
        out[40..].copy_from_slice(&hasher.finalize().as_bytes()[..16]);
        out
    }

    fn decode(bytes: &[u8]) -> Option<GroupHeader> {
        let bytes = bytes.get(..GROUP_HEADER_LEN)?;
        (bytes[..4] == GROUP_MAGIC).then(|| GroupHeader {
            count: u32_at(bytes, 4),
            incarnation: u64_at(bytes, 8),
            first_lsn: Lsn(u64_at(bytes, 16)),
            durable_before: Lsn(u64_at(bytes, 24)),
            body_len: u64_at(bytes, 32),
        })
    }
}

/// A group as read from a segment. The check is right; the bodies aren't compared with their hashes yet.
#[derive(Debug)]
pub(super) struct GroupView<'a> {
    pub(super) header: GroupHeader,
    records: &'a [u8],
}

/// A record as read from a segment.
#[derive(Debug)]
pub(super) struct RecordView<'a> {
    /// Where the record's header starts, counted from the group's start.
    pub(super) offset: usize,
    /// The encoded commit.
    pub(super) body: &'a [u8],
    hash: [u8; 8],
}

impl<'a> GroupView<'a> {
    /// Reads the group at the start of `bytes`, `None` when there is no sound one of this use of the segment.
    pub(super) fn read(segment: &SegmentHeader, bytes: &'a [u8]) -> Option<GroupView<'a>> {
        let header = GroupHeader::decode(bytes)?;
        if header.incarnation != segment.incarnation || header.count == 0 {
            return None;
        }
        let body_len = usize::try_from(header.body_len).ok()?;
        let records = bytes[GROUP_HEADER_LEN..].get(..body_len)?;
        let group = GroupView { header, records };
        let mut hasher = blake3::Hasher::new();
        let mut count = 0;
        let mut end = 0;
        for record in group.records() {
            hasher.update(&records[end..end + RECORD_HEADER_LEN]);
            end += record_len(record.body.len());
            count += 1;
        }
        let whole = count == header.count && end == body_len;
        let check = header.encode(&segment.nonce, hasher);
        (whole && check == bytes[..GROUP_HEADER_LEN]).then_some(group)
    }

    /// The records in order. Ends early where lengths make no sense, which [`GroupView::read`] rules out.
    pub(super) fn records(&self) -> impl Iterator<Item = RecordView<'a>> + use<'a> {
        let (records, mut at) = (self.records, 0);
        std::iter::from_fn(move || {
            let record = read_record(&records[at..])?;
            let offset = GROUP_HEADER_LEN + at;
            at += record_len(record.body.len());
            Some(RecordView { offset, ..record })
        })
    }

    /// Bytes of the whole group.
    pub(super) fn len(&self) -> usize {
        GROUP_HEADER_LEN + self.records.len()
    }
}

/// The record at the start of `bytes`, which hold all of it.
pub(super) fn read_record(bytes: &[u8]) -> Option<RecordView<'_>> {
    let header = bytes.get(..RECORD_HEADER_LEN)?;
    let len = u32_at(header, 0) as usize;
    let rest = &bytes[RECORD_HEADER_LEN..];
    rest.get(..len.checked_next_multiple_of(8)?)?;
    Some(RecordView {
        offset: 0,
        body: &rest[..len],
        hash: array_at(header, 8),
    })
}

impl RecordView<'_> {
    /// The hash of the commit in the body; `None` when the body has changed.
    pub(super) fn checked_hash(&self) -> Option<[u8; 16]> {
        let hash = Commit::hash(self.body);
        (hash[..8] == self.hash).then_some(hash)
    }
}

/// The length that a group of this use claims at the start of `bytes`. Nothing is checked.
pub(super) fn claimed_len(segment: &SegmentHeader, bytes: &[u8]) -> Option<usize> {
    let header = GroupHeader::decode(bytes).filter(|header| header.incarnation == segment.incarnation)?;
    usize::try_from(header.body_len).ok()?.checked_add(GROUP_HEADER_LEN)
}

/// Whether anything at a multiple of 8 in `bytes` begins like a group of this use.
pub(super) fn may_have_group(segment: &SegmentHeader, bytes: &[u8]) -> bool {
    let incarnation = segment.incarnation.to_le_bytes();
    let mut pairs = bytes.as_chunks::<8>().0.array_windows();
    pairs.any(|[first, second]| *second == incarnation && first.starts_with(&GROUP_MAGIC))
}

/// Whether the start of a segment's body shows that this use never wrote there: zeros, or a group of an earlier use.
pub(super) fn is_untouched(segment: &SegmentHeader, body: &[u8]) -> bool {
    match GroupHeader::decode(body) {
        Some(group) => group.incarnation < segment.incarnation,
        None => body.iter().take(BODY_START as usize).all(|byte| *byte == 0),
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(array_at(bytes, at))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(array_at(bytes, at))
}

fn array_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(&bytes[at..at + N]);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment() -> SegmentHeader {
        SegmentHeader {
            incarnation: 7,
            nonce: [9; 16],
            lsn_floor: Lsn(5),
            file_len: 1 << 16,
            is_aligned: true,
        }
    }

    fn group(segment: &SegmentHeader, first_lsn: u64, bodies: &[&[u8]]) -> Vec<u8> {
        let mut records = Vec::new();
        let mut hasher = blake3::Hasher::new();
        for body in bodies {
            let head = record_header(body.len() as u32, &Commit::hash(body));
            hasher.update(&head);
            records.extend_from_slice(&head);
            records.extend_from_slice(body);
            records.resize(records.len().next_multiple_of(8), 0);
        }
        let header = GroupHeader {
            count: bodies.len() as u32,
            incarnation: segment.incarnation,
            first_lsn: Lsn(first_lsn),
            durable_before: Lsn(first_lsn - 1),
            body_len: records.len() as u64,
        };
        [&header.encode(&segment.nonce, hasher)[..], &records].concat()
    }

    #[test]
    fn a_segment_header_is_read_back_and_any_flipped_bit_is_noticed() {
        let good = segment().encode();
        assert_eq!(SegmentHeader::decode(&good), Some(segment()));
        for bit in 0..good.len() * 8 {
            let mut bad = good;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(SegmentHeader::decode(&bad), None, "bit {bit}");
        }
    }

    #[test]
    fn a_group_is_read_back_and_any_flipped_bit_is_noticed() {
        let bodies: [&[u8]; 3] = [b"one", b"", b"twelve bytes"];
        let good = group(&segment(), 10, &bodies);
        let sound = |bytes: &[u8]| {
            let view = GroupView::read(&segment(), bytes)?;
            view.records()
                .map(|r| r.checked_hash().map(|_| r.body.to_vec()))
                .collect::<Option<Vec<_>>>()
        };
        assert_eq!(sound(&good).unwrap(), bodies);
        // All bytes but the padding, which nothing reads.
        let padding = [(56 + 16 + 3)..(56 + 24), (56 + 24 + 16 + 16 + 12)..good.len()];
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            let in_padding = padding.iter().any(|range| range.contains(&(bit / 8)));
            assert_eq!(sound(&bad).is_some(), in_padding, "bit {bit}");
        }
    }

    #[test]
    fn a_group_of_another_use_of_the_segment_is_none() {
        let bytes = group(&segment(), 10, &[b"one"]);
        let later = SegmentHeader {
            incarnation: 8,
            ..segment()
        };
        let other_nonce = SegmentHeader {
            nonce: [8; 16],
            ..segment()
        };
        assert!(GroupView::read(&later, &bytes).is_none());
        assert!(GroupView::read(&other_nonce, &bytes).is_none());
        assert!(is_untouched(&later, &bytes));
        assert!(!is_untouched(&segment(), &bytes));
        assert!(is_untouched(&segment(), &[0; 4096]));
        assert!(!is_untouched(&segment(), &[&[0; 4095][..], &[1]].concat()));
    }

    #[test]
    fn lengths_that_make_no_sense_are_no_group() {
        let mut bytes = group(&segment(), 10, &[b"one"]);
        for at in [4, 32, 56] {
            let good = bytes[at];
            for value in [0, 0x7f, 0xff] {
                bytes[at..at + 4].fill(value);
                assert!(GroupView::read(&segment(), &bytes).is_none());
            }
            bytes[at..at + 4].copy_from_slice(&[good, 0, 0, 0]);
        }
        assert!(GroupView::read(&segment(), &bytes).is_some());
        for len in 0..bytes.len() {
            assert!(GroupView::read(&segment(), &bytes[..len]).is_none());
        }
    }
}
