//! A run: the entries of consecutive recovery points, ordered by grain and then by age.
//!
//! ```text
//! run    = block*, index; split between blocks into objects of about 8 MiB
//! block  = sealed(record*)
//! record = point: varint, ordinal: varint, entry
//! index  = sealed(the points, and each block's first grain and place)
//! ```

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use granary_core::commit::{Commit, Summary};
use granary_core::id::GrainName;
use serde::{Deserialize, Serialize};

use crate::batch::encode;
use crate::bucket::Bucket;
use crate::seal::{random_id, seal, unseal};
use crate::{ArchiveError, Entry};

pub(crate) const RUNS: &str = "runs";
/// A block ends at this size before compression. Looking up a grain reads at least one block of each run.
const BLOCK_BYTES: usize = if cfg!(test) { 2 << 10 } else { 128 << 10 };
/// An object ends at this size. Each is one put, so that no multipart upload is ever left behind.
const OBJECT_BYTES: usize = if cfg!(test) { 8 << 10 } else { 8 << 20 };
/// A cursor doubles its reads up to this size.
const READ_BYTES: u64 = 1 << 20;

/// A run as the manifest lists it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) id: String,
    /// How often its entries have been compacted.
    pub(crate) level: u32,
    pub(crate) first_point: u64,
    /// The earliest time of its points.
    pub(crate) first_ms: u64,
    /// The size of its objects.
    pub(crate) bytes: u64,
    /// In the run's last object.
    index: Place,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Place {
    object: u32,
    offset: u32,
    length: u32,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Index {
    pub(crate) points: Vec<Point>,
    blocks: Vec<Block>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Point {
    pub(crate) number: u64,
    pub(crate) time_ms: u64,
    /// The name of its catalog's object.
    pub(crate) catalog: String,
}

/// Where a block is, and the grain and point of its first record.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Block {
    kind: String,
    key: String,
    point: u64,
    place: Place,
}

/// An entry in its run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) point: u64,
    /// Counts the grain's entries of this point.
    pub(crate) ordinal: u32,
    pub(crate) entry: Entry,
}

/// A record with the front of its commit.
pub(crate) type Summarized = (Summary, Record);

impl Run {
    pub(crate) fn objects(&self) -> impl Iterator<Item = String> {
        (0..=self.index.object).map(|object| object_name(&self.id, object))
    }

    pub(crate) async fn index(&self, bucket: &Bucket) -> Result<Index, ArchiveError> {
        let name = object_name(&self.id, self.index.object);
        let sealed = bucket.get_range(&name, self.index.range()).await?;
        let raw = unseal(bucket.key.as_ref(), &label(&name, self.index.offset), &sealed)?;
        postcard::from_bytes(&raw).map_err(|error| ArchiveError::damaged(name, error))
    }
}

impl Place {
    fn range(self) -> Range<u64> {
        u64::from(self.offset)..u64::from(self.offset) + u64::from(self.length)
    }
}

impl Index {
    /// The first block that may have `grain` or a later one.
    pub(crate) fn first_block(&self, grain: &GrainName) -> usize {
        let name = (grain.kind.as_str(), grain.key.as_str());
        let below = self.blocks.partition_point(|block| (&*block.kind, &*block.key) < name);
        below.saturating_sub(1)
    }

    /// The blocks that may have `grain` up to `point`.
    pub(crate) fn blocks_of(&self, grain: &GrainName, point: u64) -> Range<usize> {
        let last = (grain.kind.as_str(), grain.key.as_str(), point);
        let is_within = |block: &Block| (&*block.kind, &*block.key, block.point) <= last;
        self.first_block(grain)..self.blocks.partition_point(is_within)
    }

    pub(crate) fn block_count(&self) -> usize {
        self.blocks.len()
    }
}

/// Writes one run, holding at most one object in memory.
pub(crate) struct RunWriter<'a> {
    bucket: &'a Bucket,
    id: String,
    index: Index,
    /// The unfinished block, and the grain and point that it starts with.
    block: Vec<u8>,
    first: Option<(GrainName, u64)>,
    object: Vec<u8>,
    objects: u32,
    bytes: u64,
}

impl<'a> RunWriter<'a> {
    pub(crate) fn new(bucket: &'a Bucket, points: Vec<Point>) -> RunWriter<'a> {
        RunWriter {
            bucket,
            id: format!("{:012}-{}", points.first().map_or(0, |point| point.number), random_id()),
            index: Index {
                points,
                blocks: Vec::new(),
            },
            block: Vec::new(),
            first: None,
            object: Vec::new(),
            objects: 0,
            bytes: 0,
        }
    }

    pub(crate) async fn push(&mut self, grain: &GrainName, record: &Record) -> Result<(), ArchiveError> {
        self.first.get_or_insert_with(|| (grain.clone(), record.point));
        postcard::to_extend(record, &mut self.block).expect("a vector has room");
        if self.block.len() >= BLOCK_BYTES {
            self.end_block();
            if self.object.len() >= OBJECT_BYTES {
                self.end_object().await?;
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    pub(crate) async fn finish(mut self, level: u32) -> Result<Run, ArchiveError> {
        self.end_block();
        let index = self.append(&encode(&self.index));
        self.end_object().await?;
        let first = self.index.points.first();
        Ok(Run {
            id: self.id,
            level,
            first_point: first.map_or(0, |point| point.number),
            first_ms: self.index.points.iter().map(|point| point.time_ms).min().unwrap_or(0),
            bytes: self.bytes,
            index,
        })
    }

    fn end_block(&mut self) {
        let Some((grain, point)) = self.first.take() else {
            return;
        };
        let block = std::mem::take(&mut self.block);
        let place = self.append(&block);
        self.index.blocks.push(Block {
            kind: grain.kind.to_string(),
            key: grain.key.to_string(),
            point,
            place,
        });
    }

    fn append(&mut self, raw: &[u8]) -> Place {
        let (object, offset) = (self.objects, self.object.len() as u32);
        let sealed = seal(
            self.bucket.key.as_ref(),
            &label(&object_name(&self.id, object), offset),
            raw,
        );
        self.object.extend_from_slice(&sealed);
        let length = sealed.len() as u32;
        Place { object, offset, length }
    }

    async fn end_object(&mut self) -> Result<(), ArchiveError> {
        let name = object_name(&self.id, self.objects);
        self.objects += 1;
        self.bytes += self.object.len() as u64;
        self.bucket.put(&name, std::mem::take(&mut self.object)).await
    }
}

/// Reads some blocks of a run in order.
#[derive(Debug)]
pub(crate) struct Cursor {
    bucket: Bucket,
    id: String,
    index: Arc<Index>,
    /// The blocks that have not been fetched.
    blocks: Range<usize>,
    /// Fetched blocks with their labels. They are decompressed one at a time.
    sealed: VecDeque<(String, bytes::Bytes)>,
    records: VecDeque<Summarized>,
    read_bytes: u64,
    /// The bytes of the blocks that have been decoded.
    pub(crate) done_bytes: u64,
}

impl Cursor {
    pub(crate) fn new(bucket: &Bucket, run: &Run, index: Arc<Index>, blocks: Range<usize>) -> Cursor {
        Cursor {
            bucket: bucket.clone(),
            id: run.id.clone(),
            index,
            blocks,
            sealed: VecDeque::new(),
            records: VecDeque::new(),
            read_bytes: 0,
            done_bytes: 0,
        }
    }

    /// The grain of the next record.
    pub(crate) async fn peek(&mut self) -> Result<Option<&GrainName>, ArchiveError> {
        while self.records.is_empty() {
            match self.sealed.pop_front() {
                Some((label, sealed)) => {
                    let raw = unseal(self.bucket.key.as_ref(), &label, &sealed)?;
                    self.records = decode_block(&raw).map_err(|error| ArchiveError::damaged(label, error))?;
                    self.done_bytes += sealed.len() as u64;
                    tokio::task::yield_now().await;
                }
                None if self.blocks.is_empty() => break,
                None => self.fetch().await?,
            }
        }
        Ok(self.records.front().map(|(summary, _)| &summary.grain))
    }

    /// The next record, if `is_wanted` accepts its grain.
    pub(crate) async fn next_if(
        &mut self,
        is_wanted: impl Fn(&GrainName) -> bool,
    ) -> Result<Option<Summarized>, ArchiveError> {
        self.peek().await?;
        Ok(self.records.pop_front_if(|(summary, _)| is_wanted(&summary.grain)))
    }

    async fn fetch(&mut self) -> Result<(), ArchiveError> {
        let blocks = &self.index.blocks[self.blocks.clone()];
        let (first, mut end) = (blocks[0].place, blocks[0].place.range().end);
        let start = first.range().start;
        let adjacent = blocks[1..].iter().take_while(|Block { place, .. }| {
            let fits = place.object == first.object && place.range().start == end && end - start < self.read_bytes;
            end = if fits { place.range().end } else { end };
            fits
        });
        let blocks = &blocks[..=adjacent.count()];
        let name = object_name(&self.id, first.object);
        let mut bytes = self.bucket.get_range(&name, start..end).await?;
        for Block { place, .. } in blocks {
            let sealed = bytes.split_to(place.length as usize);
            self.sealed.push_back((label(&name, place.offset), sealed));
        }
        self.blocks.start += blocks.len();
        self.read_bytes = (2 * (end - start)).min(READ_BYTES);
        Ok(())
    }
}

/// The lowest grain that any of the cursors is at.
pub(crate) async fn next_grain(cursors: &mut [Cursor]) -> Result<Option<GrainName>, ArchiveError> {
    let mut lowest: Option<&GrainName> = None;
    for cursor in cursors {
        lowest = lowest.into_iter().chain(cursor.peek().await?).min();
    }
    Ok(lowest.cloned())
}

pub(crate) fn decode_block(mut raw: &[u8]) -> Result<VecDeque<Summarized>, String> {
    let mut records = VecDeque::new();
    while !raw.is_empty() {
        let record: Record;
        (record, raw) = postcard::take_from_bytes(raw).map_err(|error| error.to_string())?;
        let summary = Commit::summary(record.entry.commit.as_bytes()).map_err(|error| error.to_string())?;
        records.push_back((summary, record));
    }
    Ok(records)
}

fn object_name(id: &str, object: u32) -> String {
    format!("{RUNS}/{id}-{object}")
}

fn label(name: &str, offset: u32) -> String {
    format!("{name}@{offset}")
}
