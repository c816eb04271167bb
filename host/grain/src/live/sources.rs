//! What one evaluation of a live read has read, and how a reply carries that.
//!
//! The sources precede the bytes of the reply's value, or of its error's value. So they pass through activations,
//! transactions and other hosts like any reply, and take no room in those of other calls.

use std::collections::BTreeMap;

use granary_core::api::{CallFailure, Code};
use granary_core::codec::{DecodeError, Reader, put_bytes};
use granary_core::id::{GrainName, GrainType, HostId, Revision};
use granary_core::message::Reply;
use granary_core::system::Encoding;

use super::ranges::{ReadRange, take_type};

/// Other grains that a live read may follow. Each is registered with all of its replicas.
pub(super) const GRAIN_LIMIT: usize = 256;
/// Lookups and counts that it may follow. Each is compared with every changed row of its type.
pub(super) const RANGE_LIMIT: usize = 8;
/// Types that it may name. Stops a guest from filling the list with names that are not deployed.
const TYPE_LIMIT: usize = 1024;
/// Begins bytes that have sources. No JSON does, nor a [`BranchReply`](granary_core::system::BranchReply).
const MARKER: u8 = 0xff;

/// All that a value depends on, besides its own grain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sources {
    /// Each with the host that has answered for it. `None` is the host that has the list.
    pub(super) grains: BTreeMap<GrainName, Option<HostId>>,
    pub(super) ranges: Vec<ReadRange>,
    /// The current revision of each type that was called or looked up; 0 if it was not deployed.
    pub(super) types: BTreeMap<GrainType, Revision>,
    /// The value rests on a transient failure or an incomplete page, whose end no notice announces.
    pub(super) is_provisional: bool,
    pub(super) is_too_large: bool,
}

impl Sources {
    /// Removes the sources from the reply to a live request. There are none if no turn has run.
    pub fn detach(reply: &mut Reply) -> Option<Sources> {
        let bytes = match &mut reply.result {
            Ok(value) => value,
            Err(failure) => failure.error.as_mut()?,
        };
        let mut reader = Reader::new(bytes.strip_prefix(&[MARKER])?);
        let Ok(mut sources) = Sources::take(&mut reader) else {
            let detail = "cannot decode what a live read has read; a host may be running an incompatible release";
            reply.result = Err(CallFailure::before(Code::Internal, detail));
            return None;
        };
        let length = bytes.len() - reader.rest().len();
        bytes.drain(..length);
        if let Err(failure) = &mut reply.result {
            failure.error.take_if(|error| error.is_empty());
        }
        for host in sources.grains.values_mut() {
            *host = host.or(reply.by.map(|by| by.host));
        }
        Some(sources)
    }

    /// About the bytes that a follower keeps.
    pub fn cost(&self) -> usize {
        let names = self.grains.keys().map(|grain| grain.key.as_str().len());
        names.chain(self.ranges.iter().map(ReadRange::cost)).sum()
    }

    pub(super) fn attach(&self, bytes: &mut Vec<u8>) {
        let mut head = vec![MARKER];
        self.put(&mut head);
        bytes.splice(..0, head);
    }

    pub(super) fn add_grain(&mut self, grain: &GrainName, host: Option<HostId>) {
        match self.grains.len() < GRAIN_LIMIT || self.grains.contains_key(grain) {
            true => _ = self.grains.insert(grain.clone(), host),
            false => self.is_too_large = true,
        }
    }

    pub(super) fn add_range(&mut self, range: ReadRange) {
        match self.ranges.iter().position(|earlier| range.is_repeat_of(earlier)) {
            // If the repeat has found other rows, following only one of the two could miss a change.
            Some(at) => self.is_provisional |= self.ranges[at].footprint != range.footprint,
            None if self.ranges.len() < RANGE_LIMIT => self.ranges.push(range),
            None => self.is_too_large = true,
        }
    }

    pub(super) fn add_type(&mut self, kind: &GrainType, revision: Revision) {
        match self.types.get(kind) {
            // A deploy is under way.
            Some(earlier) => self.is_provisional |= *earlier != revision,
            None if self.types.len() < TYPE_LIMIT => _ = self.types.insert(kind.clone(), revision),
            None => self.is_too_large = true,
        }
    }

    /// Adds those of a callee.
    pub(super) fn merge(&mut self, below: Sources) {
        (below.grains.iter()).for_each(|(grain, host)| self.add_grain(grain, *host));
        (below.types.iter()).for_each(|(kind, revision)| self.add_type(kind, *revision));
        below.ranges.into_iter().for_each(|range| self.add_range(range));
        self.is_provisional |= below.is_provisional;
        self.is_too_large |= below.is_too_large;
    }
}

impl Encoding for Sources {
    fn put(&self, out: &mut Vec<u8>) {
        self.grains.put(out);
        self.ranges.put(out);
        (self.types.len() as u64).put(out);
        for (kind, revision) in &self.types {
            put_bytes(out, kind.as_str().as_bytes());
            revision.put(out);
        }
        (self.is_provisional, self.is_too_large).put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Sources, DecodeError> {
        Ok(Sources {
            grains: Encoding::take(reader)?,
            ranges: Encoding::take(reader)?,
            types: (0..u64::take(reader)?)
                .map(|_| Ok((take_type(reader)?, Revision::take(reader)?)))
                .collect::<Result<_, DecodeError>>()?,
            is_provisional: bool::take(reader)?,
            is_too_large: bool::take(reader)?,
        })
    }
}
