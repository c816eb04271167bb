//! The list of what one program of a host leaves to the next.
//!
//! ```text
//! granary hand-over 1
//! host (16 bytes), memory limit, instances
//! connections: their number, then for each the bytes that were read and not used
//! grains: their number, then a [`ResidentGrain`] each, in the order of their slots
//! blake3 of all that (32 bytes)
//! ```
//!
//! A program that doesn't find exactly this starts from the disk.

use std::io;
use std::os::fd::OwnedFd;

use granary_core::codec::{DecodeError, Reader, put_bytes, put_varint};
use granary_core::id::HostId;
use granary_core::resident::{EncodedGrain, ResidentGrain};

use super::in_memory;

/// The form's number, which the two programs compare before one leaves.
const FORM: u32 = 1;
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
        in_memory("granary-manifest", &self.encode())
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = first_line().into_bytes();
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
        let hash = blake3::hash(&out);
        out.extend_from_slice(hash.as_bytes());
        out
    }
}

impl Manifest {
    /// Reads the list that another program has written.
    pub(super) fn read(file: OwnedFd) -> Result<Manifest, ManifestError> {
        Ok(Manifest::decode(&super::read(file)?)?)
    }

    fn decode(bytes: &[u8]) -> Result<Manifest, DecodeError> {
        let mut reader = Reader::new(bytes);
        if reader.take(first_line().len())? != first_line().as_bytes() {
            return Err(reader.error("`granary hand-over 1`"));
        }
        let (listed, hash) = bytes
            .split_last_chunk::<{ blake3::OUT_LEN }>()
            .ok_or(reader.error("a checksum"))?;
        if blake3::hash(listed) != *hash {
            return Err(reader.error("the manifest's checksum"));
        }
        let mut reader = Reader::new(&listed[first_line().len()..]);
        let (host, memory_limit, instances) = (HostId(reader.array()?), reader.varint()?, reader.varint()?);
        let mut unread = Vec::new();
        for _ in 0..reader.varint::<u64>()? {
            unread.push(reader.bytes()?.to_vec());
        }
        let mut grains = Vec::new();
        for _ in 0..reader.varint::<u64>()? {
            grains.push(ResidentGrain::decode(&mut reader)?);
        }
        reader.finish()?;
        Ok(Manifest {
            host,
            memory_limit,
            instances,
            unread,
            grains,
        })
    }
}

/// The line by which programs know each other.
pub(super) fn first_line() -> String {
    format!("granary hand-over {FORM}\n")
}

#[cfg(test)]
mod tests {
    use granary_core::id::{GrainKey, GrainName, GrainType, ModuleHash, Revision, Seq};
    use granary_core::reply_table::TableTime;

    use super::*;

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
    fn a_damaged_cut_or_foreign_one_is_refused() {
        let good = written().encode();
        assert!(Manifest::decode(&good).is_ok());
        for at in 0..good.len() {
            assert!(Manifest::decode(&good[..at]).is_err(), "cut at {at}");
            let mut bad = good.clone();
            bad[at] ^= 1;
            assert!(Manifest::decode(&bad).is_err(), "flipped at {at}");
        }
        assert!(Manifest::decode(&[&good[..], b"x"].concat()).is_err());
    }
}
