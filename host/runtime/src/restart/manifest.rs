//! The list of what one program of a host leaves to the next.
//!
//! ```text
//! granary hand-over 3
//! the offset of the list (8 bytes, little-endian)
//! the records of parked grains, from byte 64 on, if there are any
//! list: host (16 bytes), memory limit, instances
//!       connections: their number, then for each the bytes that were read and not used
//!       grains: their number, then a [`ResidentGrain`] each, in the order of their slots
//!       parked grains: their number, then id, offset and length of each
//! blake3 of the list (32 bytes)
//! ```
//!
//! A program that doesn't find exactly this starts from the disk.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;

use granary_core::codec::{DecodeError, Reader, put_bytes, put_varint};
use granary_core::id::{GrainId, HostId};
use granary_core::resident::{EncodedGrain, ResidentGrain};

use super::in_memory;
use super::parked_records::{ParkedRecords, Place};

/// The two programs compare this line before one leaves.
pub(super) const FIRST_LINE: &str = "granary hand-over 3\n";
/// The first line and the offset of the list.
const HEADER_LEN: usize = FIRST_LINE.len() + 8;
/// The most bytes of grains' records. Grains beyond are read from the disk when they're called.
const GRAINS_LIMIT: usize = 256 << 20;

/// What one program of a host leaves to the next. One writes [`EncodedGrain`]s, the other reads [`ResidentGrain`]s.
#[derive(Debug)]
pub struct Manifest<Grain = ResidentGrain> {
    /// The host.
    pub host: HostId,
    /// The length of a slot in the memory file, in bytes.
    pub memory_limit: u64,
    /// The number of slots that the host was configured for.
    pub instances: u64,
    /// For each connection the bytes that were read and not used.
    pub unread: Vec<Vec<u8>>,
    /// Grains in memory, in the order of their slots.
    pub grains: Vec<Grain>,
    /// Parked grains, if there are any.
    pub parked: Option<ParkedRecords>,
}

/// Why grains' memories can't be taken over. They're read from the disk then.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// The list can't be read at all.
    #[error("cannot read the restart manifest: {0}")]
    Io(#[from] io::Error),
    /// The list is damaged, or another release's.
    #[error("this release cannot decode the restart manifest: {0}")]
    Form(#[from] DecodeError),
}

impl Manifest<EncodedGrain> {
    /// Writes the list into a file in memory.
    pub(super) fn write(&self) -> io::Result<OwnedFd> {
        let file = match &self.parked {
            Some(parked) => parked.file.try_clone()?,
            None => in_memory("granary-manifest", &[0; HEADER_LEN])?.into(),
        };
        let offset = file.metadata()?.len();
        file.write_all_at(&self.encode(), offset)?;
        file.write_all_at(&[FIRST_LINE.as_bytes(), &offset.to_le_bytes()].concat(), 0)?;
        Ok(file.into())
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.extend_from_slice(&self.host.0);
        put_varint(&mut out, self.memory_limit);
        put_varint(&mut out, self.instances);
        put_varint(&mut out, self.unread.len() as u64);
        self.unread.iter().for_each(|bytes| put_bytes(&mut out, bytes));
        let (mut grains, mut count) = (Vec::new(), 0_u64);
        for grain in &self.grains {
            if grains.len() > GRAINS_LIMIT {
                break;
            }
            grains.extend_from_slice(&grain.bytes);
            count += 1;
        }
        put_varint(&mut out, count);
        out.append(&mut grains);
        let places = self.parked.as_ref().map_or(&[][..], |parked| &parked.places);
        put_varint(&mut out, places.len() as u64);
        for (id, place) in places {
            out.extend_from_slice(&id.0);
            put_varint(&mut out, place.offset);
            put_varint(&mut out, place.len);
        }
        let hash = blake3::hash(&out);
        out.extend_from_slice(hash.as_bytes());
        out
    }
}

impl Manifest {
    /// Reads the list that another program has written.
    pub(super) fn read(file: OwnedFd) -> Result<Manifest, ManifestError> {
        let (file, mut header) = (File::from(file), [0; HEADER_LEN]);
        file.read_exact_at(&mut header, 0)?;
        let mut header = Reader::new(&header);
        if header.take(FIRST_LINE.len())? != FIRST_LINE.as_bytes() {
            return Err(header.error("this release's first line").into());
        }
        let offset = u64::from_le_bytes(header.array()?);
        let mut list = vec![0; file.metadata()?.len().saturating_sub(offset) as usize];
        file.read_exact_at(&mut list, offset)?;
        Ok(Manifest::decode(&list, file)?)
    }

    /// Decodes the list of `file`, which also holds the records of parked grains.
    fn decode(bytes: &[u8], file: File) -> Result<Manifest, DecodeError> {
        let mut reader = Reader::new(verified(bytes)?);
        let (host, memory_limit, instances) = (HostId(reader.array()?), reader.varint()?, reader.varint()?);
        let mut unread = Vec::new();
        for _ in 0..reader.varint::<u64>()? {
            unread.push(reader.bytes()?.to_vec());
        }
        let mut grains = Vec::new();
        for _ in 0..reader.varint::<u64>()? {
            grains.push(ResidentGrain::decode(&mut reader)?);
        }
        let mut places = Vec::new();
        for _ in 0..reader.varint::<u64>()? {
            let (id, offset, len) = (GrainId(reader.array()?), reader.varint()?, reader.varint()?);
            places.push((id, Place { offset, len }));
        }
        reader.finish()?;
        Ok(Manifest {
            host,
            memory_limit,
            instances,
            unread,
            grains,
            parked: (!places.is_empty()).then_some(ParkedRecords { file, places }),
        })
    }
}

/// The bytes before their checksum, if it matches.
fn verified(bytes: &[u8]) -> Result<&[u8], DecodeError> {
    match bytes.split_last_chunk::<{ blake3::OUT_LEN }>() {
        Some((listed, hash)) if blake3::hash(listed) == *hash => Ok(listed),
        _ => Err(Reader::new(bytes).error("the manifest's checksum")),
    }
}

#[cfg(test)]
mod tests {
    use granary_core::id::{GrainKey, GrainName, GrainType, ModuleHash, Revision, Seq};
    use granary_core::reply_table::TableTime;

    use super::*;
    use crate::restart::RecordWriter;

    fn grains() -> Vec<ResidentGrain> {
        let grain = |slot| ResidentGrain {
            name: GrainName::new(GrainType::new("cart").unwrap(), GrainKey::new("a").unwrap()),
            slot,
            memory_len: 1 << 16,
            globals: vec![65_536],
            module: ModuleHash([1; 32]),
            revision: Revision(1),
            ballot: 1,
            seq: Seq(1),
            hash: [2; 16],
            uncommitted: vec![15],
            system: Default::default(),
            reply_time: TableTime(0),
        };
        vec![grain(3), grain(5)]
    }

    fn manifest<Grain>(grains: Vec<Grain>) -> Manifest<Grain> {
        Manifest {
            host: HostId([7; 16]),
            memory_limit: 1 << 26,
            instances: 1000,
            unread: vec![b"GET /".to_vec(), Vec::new()],
            grains,
            parked: None,
        }
    }

    fn written() -> Manifest<EncodedGrain> {
        manifest(grains().iter().map(ResidentGrain::encode).collect())
    }

    #[test]
    fn it_is_read_back_from_its_file() {
        let read = Manifest::read(written().write().unwrap()).unwrap();
        assert_eq!(format!("{read:?}"), format!("{:?}", manifest(grains())));
    }

    #[test]
    fn parked_records_are_found_at_their_places_and_a_damaged_index_is_refused() {
        let mut writer = RecordWriter::new(3 * 100).unwrap();
        let [first, _outdated, second] =
            [&b"first"[..], b"outdated", b"second"].map(|bytes| writer.push(bytes).unwrap());
        assert_eq!(writer.push(&[0; 100]), None, "beyond a third of the budget");
        let places = vec![(GrainId([2; 16]), second), (GrainId([1; 16]), first)];
        let parked = Some(writer.finish(places.clone()).unwrap());
        let file = File::from(Manifest { parked, ..written() }.write().unwrap());
        let read = || Manifest::read(file.try_clone().unwrap().into());
        let mut found = read().unwrap();
        let parked = found.parked.take().unwrap();
        assert_eq!(format!("{found:?}"), format!("{:?}", manifest(grains())));
        assert_eq!(parked.places, places);
        assert_eq!(&*second.read(&parked.file).unwrap(), b"second");
        let header = 0..HEADER_LEN as u64;
        for at in header.chain(second.offset + u64::from(second.len)..file.metadata().unwrap().len()) {
            let mut byte = [0];
            file.read_exact_at(&mut byte, at).unwrap();
            file.write_all_at(&[byte[0] ^ 1], at).unwrap();
            assert!(read().is_err(), "flipped at {at}");
            file.write_all_at(&byte, at).unwrap();
        }
    }

    #[test]
    fn a_damaged_cut_or_foreign_one_is_refused() {
        let good = crate::restart::read(written().write().unwrap()).unwrap();
        let is_read = |bytes: &[u8]| Manifest::read(in_memory("manifest", bytes).unwrap()).is_ok();
        assert!(is_read(&good));
        for at in 0..good.len() {
            assert!(!is_read(&good[..at]), "cut at {at}");
            let mut bad = good.clone();
            bad[at] ^= 1;
            assert!(!is_read(&bad), "flipped at {at}");
        }
        assert!(!is_read(&[&good[..], b"x"].concat()));
    }
}
