//! Grains without an activation whose states are still in memory: the program before has left them at a planned
//! restart, or this one is about to. A grain's next call finds its state here instead of in storage.
//!
//! Nothing is lost when one is let go, since all its commits are in storage. They are the longest unused grains of the
//! host, so they go first when memory is short. The next planned restart hands on what is left.
//!
//! A large grain's memory stays in its slot. A parked grain is a record: a [`ResidentGrain`] followed by its [`Parked`]
//! state, which is decoded only when the grain is called.
//!
//! **Not here:** whether a memory is still the grain's newest state (`jobs::load`).

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_core::codec::Reader;
use granary_core::id::GrainId;
use granary_core::reply_table::{TableTime, Window};
use granary_core::resident::{EncodedGrain, ResidentGrain};
use granary_core::time::Time;
use granary_wasm::{KeptMemory, Parked};

use crate::restart::{ParkedRecords, Place, RecordWriter};

/// How many records are read or written under the lock at a time, while calls may be waiting for it.
const BATCH: usize = 256;

/// Grains by id, each with its memory.
#[derive(Default)]
pub struct HandedOver {
    grains: Mutex<Grains>,
    /// The records of parked grains for the next program, once a restart has begun.
    next: Mutex<Option<RecordWriter>>,
}

#[derive(Default)]
struct Grains {
    in_slots: HashMap<GrainId, Left>,
    parked: HashMap<GrainId, ParkedRecord>,
    /// When the last one was left.
    last: Time,
    /// Set once the next program has them.
    are_handed_on: bool,
}

/// What an activation has left.
pub(super) struct Left {
    /// The grain as it was then.
    pub(super) grain: ResidentGrain,
    pub(super) memory: LeftMemory,
    /// When that was.
    pub(super) at: Time,
}

pub(super) enum LeftMemory {
    InSlot(KeptMemory),
    Parked(Parked),
}

/// A grain's record for the next program.
#[derive(Clone, Debug)]
pub enum GrainRecord {
    InSlot(EncodedGrain),
    Parked(GrainId, Place),
}

struct ParkedRecord {
    bytes: RecordBytes,
    at: Time,
    /// Its place in the file for the next program, if it was written ahead.
    next: Option<Place>,
}

enum RecordBytes {
    Heap(Box<[u8]>),
    /// Still in the file of the program before.
    File(Arc<File>, Place),
}

impl Left {
    /// The time now on the clock of the grain's stored replies.
    pub(super) fn reply_time(&self, now: Time, window: Window) -> TableTime {
        self.grain.reply_time.goes_on(self.at, now, window)
    }

    /// The grain as the next program is to find it.
    fn aged(&self, now: Time) -> ResidentGrain {
        ResidentGrain {
            // The type's window is not known here, and the longest one expires no reply early.
            reply_time: self.reply_time(now, Window::LONGEST),
            ..self.grain.clone()
        }
    }
}

impl ParkedRecord {
    fn decode(&self) -> Option<Left> {
        let decode = |bytes: &[u8]| {
            let mut reader = Reader::new(bytes);
            let grain = ResidentGrain::decode(&mut reader).map_err(io::Error::other)?;
            let memory = LeftMemory::Parked(Parked::decode(&mut reader).map_err(io::Error::other)?);
            reader.finish().map_err(io::Error::other)?;
            let at = self.at;
            Ok(Left { grain, memory, at })
        };
        let left: io::Result<Left> = match &self.bytes {
            RecordBytes::Heap(bytes) => decode(bytes),
            RecordBytes::File(file, place) => place.read(file).and_then(|bytes| decode(&bytes)),
        };
        let unusable =
            |error: &io::Error| tracing::error!(%error, "cannot read a parked grain from before the restart");
        left.inspect_err(unusable).ok()
    }

    fn len(&self) -> usize {
        match &self.bytes {
            RecordBytes::Heap(bytes) => bytes.len(),
            RecordBytes::File(_, place) => place.len as usize,
        }
    }
}

impl HandedOver {
    /// The grains of the program before: those in slots with their memories, in the same order, and the parked ones. They
    /// were left at `now`.
    pub fn new(
        grains: Vec<ResidentGrain>,
        memories: Vec<KeptMemory>,
        parked: Option<ParkedRecords>,
        now: Time,
    ) -> HandedOver {
        let all = HandedOver::default();
        for (grain, memory) in grains.into_iter().zip(memories) {
            let memory = LeftMemory::InSlot(memory);
            all.keep(Left { grain, memory, at: now });
        }
        if let Some(ParkedRecords { file, places }) = parked {
            let file = Arc::new(file);
            let record = |place| ParkedRecord {
                bytes: RecordBytes::File(file.clone(), place),
                at: now,
                next: None,
            };
            let mut grains = all.lock();
            grains.parked = places.into_iter().map(|(id, place)| (id, record(place))).collect();
            grains.last = now;
        }
        all
    }

    /// Moves the records of the program before into the heap, where the budget sees them and each can be freed alone.
    /// Their file is closed with the last one. Blocks.
    pub(super) fn absorb(&self) {
        self.each_parked(|record| {
            if let RecordBytes::File(file, place) = &record.bytes
                && let Ok(bytes) = place.read(file)
            {
                record.bytes = RecordBytes::Heap(bytes);
            }
        });
    }

    /// Keeps what an activation has left.
    pub(super) fn keep(&self, left: Left) {
        let (id, at) = (left.grain.name.id(), left.at);
        let mut grains = self.lock();
        grains.last = grains.last.max(at);
        if let LeftMemory::Parked(state) = &left.memory {
            let bytes = RecordBytes::Heap(encode(&left.grain, state).into());
            grains.parked.insert(id, ParkedRecord { bytes, at, next: None });
        } else {
            grains.in_slots.insert(id, left);
        }
    }

    /// Takes a grain that comes into memory. Never ends once the next program has the grain.
    pub(super) async fn take(&self, id: GrainId) -> Option<Left> {
        let taken = {
            let mut grains = self.lock();
            match grains.are_handed_on && (grains.in_slots.contains_key(&id) || grains.parked.contains_key(&id)) {
                true => Err(()),
                false => Ok((grains.in_slots.remove(&id), grains.remove_parked(id))),
            }
        };
        let Ok((in_slot, parked)) = taken else {
            return std::future::pending().await;
        };
        in_slot.or_else(|| parked?.decode())
    }

    /// Writes a parked grain's record for the next program, unless the records of a host with this memory `budget` have
    /// no room for it.
    pub(super) fn write(&self, grain: &ResidentGrain, state: &Parked, budget: u64) -> Option<Place> {
        let record = encode(grain, state);
        let mut next = self.next.lock().expect("no panic under this lock");
        if next.is_none() {
            let failed = |error: &io::Error| tracing::error!(%error, "cannot record a parked grain");
            *next = RecordWriter::new(budget).inspect_err(failed).ok();
        }
        next.as_mut()?.push(&record)
    }

    /// Writes the records of the parked grains that are left here, so that callers need not wait for that. Blocks.
    pub fn record_ahead(&self, now: Time, budget: u64) {
        self.each_parked(|record| self.write_again(record, now, budget));
    }

    /// The records of all that are left, for the next program. Memories in slots stay where they are.
    pub fn remaining_records(&self, now: Time, budget: u64) -> Vec<GrainRecord> {
        let mut grains = self.lock();
        grains.are_handed_on = true;
        let in_slots = grains.in_slots.values().map(|left| left.aged(now).encode());
        let mut records: Vec<_> = in_slots.map(GrainRecord::InSlot).collect();
        for (id, record) in &mut grains.parked {
            self.write_again(record, now, budget);
            records.extend(record.next.map(|place| GrainRecord::Parked(*id, place)));
        }
        records
    }

    /// Ends the file of parked grains' records, of which those at `places` hold.
    pub fn finish(&self, places: Vec<(GrainId, Place)>) -> Option<ParkedRecords> {
        let writer = self.next.lock().expect("no panic under this lock").take();
        let records = writer.filter(|_| !places.is_empty())?.finish(places);
        let failed =
            |error: &io::Error| tracing::error!(%error, "cannot record parked grains; they will be restored from disk");
        records.inspect_err(failed).ok()
    }

    /// Lets some grains in slots go, `most` at most. Returns how many went.
    pub(crate) fn let_go(&self, most: usize) -> usize {
        let mut grains = self.lock();
        if grains.are_handed_on {
            return 0;
        }
        let gone: Vec<_> = grains.in_slots.extract_if(|_, _| true).take(most).collect();
        // Each gives back its memory by a system call, which nobody should wait for under the lock.
        drop(grains);
        gone.len()
    }

    /// Lets some parked grains go, `most` at most. Returns the bytes of their records.
    pub(crate) fn let_go_parked(&self, most: usize) -> u64 {
        let mut grains = self.lock();
        if grains.are_handed_on {
            return 0;
        }
        let gone = grains.parked.extract_if(|_, _| true).take(most);
        let bytes = gone.map(|(_, record)| record.len() as u64).sum();
        grains.shrink();
        bytes
    }

    /// Lets some grains go, `most` of each kind at most, if all have been left for longer than `idle`.
    pub(crate) fn expire(&self, now: Time, idle: Duration, most: usize) {
        let last = self.lock().last;
        if u128::from(now.nanos_since(last)) > idle.as_nanos() {
            self.let_go(most);
            self.let_go_parked(most);
        }
    }

    /// How many are left.
    pub(crate) fn len(&self) -> usize {
        let grains = self.lock();
        grains.in_slots.len() + grains.parked.len()
    }

    fn write_again(&self, record: &mut ParkedRecord, now: Time, budget: u64) {
        if record.next.is_none()
            && let Some(left) = record.decode()
            && let LeftMemory::Parked(state) = &left.memory
        {
            record.next = self.write(&left.aged(now), state, budget);
        }
    }

    /// Visits the parked grains that are here now, without keeping calls from taking theirs meanwhile.
    fn each_parked(&self, mut visit: impl FnMut(&mut ParkedRecord)) {
        let ids: Vec<GrainId> = self.lock().parked.keys().copied().collect();
        for batch in ids.chunks(BATCH) {
            let mut grains = self.lock();
            batch
                .iter()
                .for_each(|id| grains.parked.get_mut(id).into_iter().for_each(&mut visit));
            drop(grains);
            // The lock is not fair: without a pause this thread would take it again before a waiting one wakes.
            std::thread::sleep(Duration::from_micros(100));
        }
    }

    fn lock(&self) -> MutexGuard<'_, Grains> {
        self.grains.lock().expect("no panic under this lock")
    }
}

impl Grains {
    fn remove_parked(&mut self, id: GrainId) -> Option<ParkedRecord> {
        let record = self.parked.remove(&id)?;
        self.shrink();
        Some(record)
    }

    /// Frees the table once it is empty: that of a million grains takes over 100 MB.
    fn shrink(&mut self) {
        if self.parked.is_empty() {
            self.parked = HashMap::new();
        }
    }
}

fn encode(grain: &ResidentGrain, state: &Parked) -> Vec<u8> {
    let mut record = grain.encode().bytes;
    state.encode(&mut record);
    record
}
