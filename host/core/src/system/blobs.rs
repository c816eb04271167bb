//! A grain's list of blobs, and the requests that hosts make about it.
//!
//! **Not here:** the rules (`granary_grain::blobs`), and the objects in the store (`granary_archive`).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::encoding::{Encoding, fields, tagged};
use crate::codec::{DecodeError, Reader};
use crate::id::GrainName;
use crate::identity::Identity;

/// Random, and common to the blobs of one put, upload or copy.
pub type BlobBatch = [u8; 16];

/// Names a blob's pieces in the store. It is random because counters go back in a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlobId {
    pub batch: BlobBatch,
    /// Its position in a copy, and otherwise 0.
    pub number: u32,
}
fields!(BlobId: batch, number);

/// Encrypts one blob's pieces.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct BlobKey {
    pub bytes: [u8; 32],
}
fields!(BlobKey: bytes);

/// A blob without its name and its contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blob {
    pub id: BlobId,
    pub key: BlobKey,
    pub size: u64,
    /// BLAKE3 of the contents.
    pub hash: [u8; 32],
    pub content_type: Arc<str>,
}
fields!(Blob: id, key, size, hash, content_type);

/// All that is needed to read a blob of a known grain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedBlob {
    pub name: Arc<str>,
    pub blob: Arc<Blob>,
    /// Set until the store has them. A [`BlobPage`] has them empty.
    pub contents: Option<Arc<[u8]>>,
}
fields!(NamedBlob: name, blob, contents);

/// All blobs of one state of a grain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobSet {
    /// The grain under whose name the store has their pieces.
    pub owner: GrainName,
    /// The copy that has written some of them, if they are not bound yet.
    pub copy: Option<BlobBatch>,
    pub blobs: Vec<NamedBlob>,
}
fields!(BlobSet: owner, copy, blobs);

/// An upload or a copy. The sweep leaves its pieces alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// In Unix milliseconds.
    pub expires_ms: u64,
    /// `None` while an upload's URL is unused.
    pub batch: Option<BlobBatch>,
    pub upload: Option<Upload>,
    /// Set once the store has all of an upload.
    pub stored: Option<Arc<Blob>>,
}
fields!(Transfer: expires_ms, batch, upload, stored);

/// The hash of an upload's URL, or the batch of a copy.
pub type TransferId = [u8; 16];

/// What a guest has said of an upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    pub name: Arc<str>,
    pub max_bytes: u64,
    pub content_type: Option<Arc<str>>,
    /// The method whose commit binds the name.
    pub method: Arc<str>,
    /// Who has asked for the URL.
    pub caller: Identity,
}
fields!(Upload: name, max_bytes, content_type, method, caller);

/// Sets an entry of [`Blobs`], or removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlobEdit {
    Blob(Arc<str>, Option<Arc<Blob>>),
    Unwritten(Arc<str>, Option<Arc<[u8]>>),
    Transfer(TransferId, Option<Arc<Transfer>>),
}

/// The sections of a grain's effects that concern blobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Blobs {
    pub all: BTreeMap<Arc<str>, Arc<Blob>>,
    /// The contents of the puts that the store may lack.
    pub unwritten: BTreeMap<Arc<str>, Arc<[u8]>>,
    pub transfers: BTreeMap<TransferId, Arc<Transfer>>,
    pub usage: BlobUsage,
    /// The earliest expiry of a transfer.
    pub expires_ms: Option<u64>,
}

/// How much a grain's blobs take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlobUsage {
    pub count: u64,
    pub bytes: u64,
    /// Those among the bytes that are still in the grain's state.
    pub unwritten_bytes: u64,
    /// The most that its pending uploads may add.
    pub reserved_bytes: u64,
}
fields!(BlobUsage: count, bytes, unwritten_bytes, reserved_bytes);

/// A request about a grain's blobs. A reply is empty unless its variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlobRequest {
    /// Replies with the [`BlobPage`] of the names that have a prefix and sort above another name.
    List(Arc<str>, Arc<str>),
    /// Replies with the `Option<NamedBlob>` of a name.
    Open(Arc<str>),
    /// Replies with a `Vec<NamedBlob>` of the first unwritten puts.
    Unwritten,
    /// The store has these puts.
    Written(Vec<(Arc<str>, BlobId)>),
    /// Use up a URL. Replies with the [`Upload`].
    BeginUpload(TransferId, BlobBatch),
    /// Replies with a new [`BlobBatch`], which derives from these random bytes.
    BeginCopy([u8; 16]),
    /// Postpone a transfer's expiry.
    Renew(TransferId),
    /// The store has all of an upload.
    Stored(TransferId, Arc<Blob>),
    /// End a transfer that has failed.
    Abort(TransferId),
    /// Delete a blob for an operator, or all whose names begin with this if the flag is set. Replies with their count, a `u32`.
    Delete(Arc<str>, bool),
}

/// A part of a grain's list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlobPage {
    pub usage: BlobUsage,
    /// Those of all transfers.
    pub batches: Vec<BlobBatch>,
    pub blobs: Vec<NamedBlob>,
    pub has_more: bool,
}
fields!(BlobPage: usage, batches, blobs, has_more);

impl Blobs {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty() && self.unwritten.is_empty() && self.transfers.is_empty()
    }

    pub fn named(&self, name: &str) -> Option<NamedBlob> {
        let (name, blob) = self.all.get_key_value(name)?;
        Some(NamedBlob {
            name: name.clone(),
            blob: blob.clone(),
            contents: self.unwritten.get(name).cloned(),
        })
    }

    pub fn apply(&mut self, edit: BlobEdit) {
        let usage = &mut self.usage;
        match edit {
            BlobEdit::Blob(name, blob) => {
                set(&mut self.all, name, blob, &mut usage.bytes, |it| it.size);
                usage.count = self.all.len() as u64;
            }
            BlobEdit::Unwritten(name, contents) => {
                let bytes = &mut usage.unwritten_bytes;
                set(&mut self.unwritten, name, contents, bytes, |it| it.len() as u64);
            }
            BlobEdit::Transfer(id, transfer) => {
                let bytes = &mut usage.reserved_bytes;
                set(&mut self.transfers, id, transfer, bytes, |it| it.reserved_bytes());
                self.expires_ms = self.transfers.values().map(|it| it.expires_ms).min();
            }
        }
    }

    pub(super) fn edits(&self) -> impl Iterator<Item = BlobEdit> {
        let all = (self.all.iter()).map(|(name, it)| BlobEdit::Blob(name.clone(), Some(it.clone())));
        let unwritten = (self.unwritten.iter()).map(|(name, it)| BlobEdit::Unwritten(name.clone(), Some(it.clone())));
        let transfers = (self.transfers.iter()).map(|(id, it)| BlobEdit::Transfer(*id, Some(it.clone())));
        all.chain(unwritten).chain(transfers)
    }
}

/// The sums wrap, so that no decoded size can cause a panic.
fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>, bytes: &mut u64, size: fn(&V) -> u64) {
    let added = value.as_ref().map_or(0, size);
    let old = match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
    *bytes = bytes.wrapping_add(added).wrapping_sub(old.as_ref().map_or(0, size));
}

impl BlobSet {
    /// The blobs of a grain that has this list, or none.
    pub fn of(owner: &GrainName, list: Option<&Blobs>) -> BlobSet {
        let blobs = list
            .iter()
            .flat_map(|it| it.all.keys().filter_map(|name| it.named(name)));
        BlobSet {
            owner: owner.clone(),
            copy: None,
            blobs: blobs.collect(),
        }
    }
}

impl Transfer {
    pub fn reserved_bytes(&self) -> u64 {
        self.upload.as_ref().map_or(0, |upload| upload.max_bytes)
    }
}

impl Blob {
    /// The hash as guests and clients see it.
    pub fn hash_text(&self) -> String {
        blake3::Hash::from_bytes(self.hash).to_hex().as_str().to_owned()
    }

    /// The `etag` of a download. It covers the media type, because a browser keeps its cached one after a 304.
    pub fn etag(&self) -> String {
        let tag = blake3::keyed_hash(&self.hash, self.content_type.as_bytes());
        format!("\"{}\"", &tag.to_hex()[..32])
    }

    /// The `content-type` of a download. Without a charset, a browser would read text in a legacy encoding.
    pub fn served_type(&self) -> String {
        let lower = self.content_type.to_ascii_lowercase();
        match lower.starts_with("text/") && !lower.contains("charset=") {
            true => format!("{}; charset=utf-8", self.content_type),
            false => self.content_type.to_string(),
        }
    }
}

impl BlobId {
    /// The reverse of `to_string`.
    pub fn parse(text: &str) -> Option<BlobId> {
        let (batch, number) = text.split_once('-')?;
        let id = BlobId {
            batch: u128::from_str_radix(batch, 16).ok()?.to_be_bytes(),
            number: number.parse().ok()?,
        };
        (id.to_string() == text).then_some(id)
    }
}

impl fmt::Display for BlobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}-{}", u128::from_be_bytes(self.batch), self.number)
    }
}

impl fmt::Debug for BlobKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BlobKey")
    }
}

impl Encoding for BlobRequest {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            BlobRequest::List(prefix, after) => tagged(out, 0, &(prefix.clone(), after.clone())),
            BlobRequest::Open(name) => tagged(out, 1, name),
            BlobRequest::Unwritten => out.push(2),
            BlobRequest::Written(puts) => tagged(out, 3, puts),
            BlobRequest::BeginUpload(id, batch) => tagged(out, 4, &(*id, *batch)),
            BlobRequest::BeginCopy(random) => tagged(out, 5, random),
            BlobRequest::Renew(id) => tagged(out, 6, id),
            BlobRequest::Stored(id, blob) => tagged(out, 7, &(*id, blob.clone())),
            BlobRequest::Abort(id) => tagged(out, 8, id),
            BlobRequest::Delete(name, is_prefix) => tagged(out, 9, &(name.clone(), *is_prefix)),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<BlobRequest, DecodeError> {
        match reader.byte()? {
            0 => Encoding::take(reader).map(|(prefix, after)| BlobRequest::List(prefix, after)),
            1 => Encoding::take(reader).map(BlobRequest::Open),
            2 => Ok(BlobRequest::Unwritten),
            3 => Encoding::take(reader).map(BlobRequest::Written),
            4 => Encoding::take(reader).map(|(id, batch)| BlobRequest::BeginUpload(id, batch)),
            5 => Encoding::take(reader).map(BlobRequest::BeginCopy),
            6 => Encoding::take(reader).map(BlobRequest::Renew),
            7 => Encoding::take(reader).map(|(id, blob)| BlobRequest::Stored(id, blob)),
            8 => Encoding::take(reader).map(BlobRequest::Abort),
            9 => Encoding::take(reader).map(|(name, is_prefix)| BlobRequest::Delete(name, is_prefix)),
            _ => Err(reader.error("a request about blobs from 0 to 9")),
        }
    }
}
