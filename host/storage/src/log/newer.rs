//! Finds newer formats in a log segment, see [`crate::formats`].

use granary_core::commit::COMMIT_FORMAT;

use super::format::{
    BODY_START, GROUP_HEADER_LEN, GroupView, RecordView, SEGMENT_HEADER_LEN, SEGMENT_MAGIC, SegmentHeader, claimed_len,
    read_record, record_len,
};
use super::scan::STRETCH;
use crate::earlier::UNALIGNED_MAGIC;
use crate::files::File;
use crate::version::{NewerFormat, read_header};

/// Returns the format of the segment, or of a commit in it, if it is newer than ours.
pub(crate) fn newer_format(file: &dyn File) -> Option<NewerFormat> {
    let bytes = read_header::<SEGMENT_HEADER_LEN>(file)?;
    let Some(header) = SegmentHeader::decode(&bytes) else {
        return NewerFormat::in_magic("log segment", bytes, &SEGMENT_MAGIC, |ours| {
            let unaligned = [&UNALIGNED_MAGIC, &ours[UNALIGNED_MAGIC.len()..]].concat();
            SegmentHeader::decode(ours)
                .or(SegmentHeader::decode(&unaligned))
                .is_some()
        });
    };
    let file_len = file.len().ok()? as usize;
    let (mut at, mut needed, mut buffer) = (BODY_START as usize, GROUP_HEADER_LEN, Vec::new());
    while needed <= file_len.checked_sub(at)? {
        buffer.resize(needed.max(STRETCH).min(file_len - at), 0);
        file.read_at(&mut buffer, at as u64).ok()?;
        let mut rest = buffer.as_slice();
        // A group that the buffer holds only in part begins the next read.
        while rest.len() >= GROUP_HEADER_LEN {
            needed = claimed_len(&header, rest)?;
            let Some(group) = rest.get(..needed) else {
                break;
            };
            if let Some(newer) = in_group(&header, group) {
                return Some(newer);
            }
            let next = header.next_group(at + group.len());
            (at, needed, rest) = (next, GROUP_HEADER_LEN, rest.get(next - at..).unwrap_or_default());
        }
    }
    None
}

/// Hashes a group only if a record in it looks newer, so that a normal startup does not hash the log twice.
fn in_group(header: &SegmentHeader, group: &[u8]) -> Option<NewerFormat> {
    let newer = |record: &RecordView<'_>| NewerFormat::of("commit", *record.body.first()?, COMMIT_FORMAT);
    let mut rest = &group[GROUP_HEADER_LEN..];
    while let Some(record) = read_record(rest) {
        if newer(&record).is_some() {
            let mut records = GroupView::read(header, group)?.records();
            return records.find_map(|record| record.checked_hash().and(newer(&record)));
        }
        rest = &rest[record_len(record.body.len())..];
    }
    None
}
