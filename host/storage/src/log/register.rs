//! The list of the log's segment files.
//!
//! When the oldest, the newest or the only segment is missing, the others show no gap. So the files are written down:
//! entered before the first group is written and struck out before the file is removed. A start notices a listed file
//! that is missing. An unlisted file holds nothing that counts.
//!
//! ```text
//! granary log 1
//! 0
//! 3
//! end <blake3 of the lines above>
//! ```

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};

use super::LOG_DIR;
use crate::StorageError;
use crate::files::{File, Files, read_all, write_atomically};
use crate::version::{NewerFormat, read_header};

/// The register's file in the log's folder.
pub(crate) const REGISTER: &str = "segments";
const FIRST_LINE: &str = "granary log 1";
const UNPOISONED: &str = "no thread panics while it holds the register's lock";

/// The list of the log's segment files.
pub(super) struct Register {
    files: Arc<dyn Files>,
    numbers: Mutex<BTreeSet<u64>>,
}

impl Register {
    pub(super) fn new(files: Arc<dyn Files>, numbers: BTreeSet<u64>) -> Register {
        Register {
            files,
            numbers: Mutex::new(numbers),
        }
    }

    /// Enters a file; lasts on return.
    pub(super) fn enter(&self, number: u64) -> io::Result<()> {
        self.change(|numbers| numbers.insert(number))
    }

    /// Strikes a file out; lasts on return.
    pub(super) fn strike(&self, number: u64) -> io::Result<()> {
        self.change(|numbers| numbers.remove(&number))
    }

    /// Writes the list again if the file differs from it, and then returns the file's path.
    pub(super) fn verify(&self) -> io::Result<Option<String>> {
        let numbers = self.numbers.lock().expect(UNPOISONED);
        if read(&*self.files).is_ok_and(|found| found.as_ref() == Some(&*numbers)) {
            return Ok(None);
        }
        write(&*self.files, &numbers)?;
        Ok(Some(format!("{LOG_DIR}/{REGISTER}")))
    }

    fn change(&self, change: impl FnOnce(&mut BTreeSet<u64>) -> bool) -> io::Result<()> {
        // Held over the write: two changes must not overtake each other on the disk.
        let mut numbers = self.numbers.lock().expect(UNPOISONED);
        if change(&mut numbers) {
            write(&*self.files, &numbers)?;
        }
        Ok(())
    }
}

/// Reads the register; `None` when there is none.
pub(crate) fn read(files: &dyn Files) -> Result<Option<BTreeSet<u64>>, StorageError> {
    let bytes = match read_all(files, &format!("{LOG_DIR}/{REGISTER}")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes?,
    };
    parse(&bytes).map(Some).ok_or_else(|| {
        StorageError::Corrupt(format!(
            "the segment list {LOG_DIR}/{REGISTER} is damaged; run `granary repair` to rebuild it from the existing \
             segments"
        ))
    })
}

/// Writes the register; lasts on return.
pub(crate) fn write(files: &dyn Files, numbers: &BTreeSet<u64>) -> io::Result<()> {
    let mut text = format!("{FIRST_LINE}\n");
    numbers.iter().for_each(|number| text.push_str(&format!("{number}\n")));
    let end = format!("end {}\n", blake3::hash(text.as_bytes()).to_hex());
    write_atomically(files, LOG_DIR, REGISTER, (text + &end).as_bytes())
}

/// Returns the register's format if it is newer than ours.
pub(crate) fn newer_format(file: &dyn File) -> Option<NewerFormat> {
    let newer = NewerFormat::in_first_line("segment list", &read_header::<64>(file)?, FIRST_LINE.as_bytes())?;
    let mut bytes = vec![0; file.len().ok()? as usize];
    file.read_at(&mut bytes, 0).ok()?;
    // If the checksum matches with our first line, that line is damaged.
    let ours = [FIRST_LINE.as_bytes(), b"\n", bytes.get(FIRST_LINE.len() + 1..)?].concat();
    parse(&ours).is_none().then_some(newer)
}

fn parse(bytes: &[u8]) -> Option<BTreeSet<u64>> {
    let text = std::str::from_utf8(bytes).ok()?;
    let (lines, end) = text.split_at_checked(text.rfind("end ")?)?;
    if end != format!("end {}\n", blake3::hash(lines.as_bytes()).to_hex()) {
        return None;
    }
    let mut lines = lines.lines();
    if lines.next()? != FIRST_LINE {
        return None;
    }
    lines.map(|line| line.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::faulty::{FaultyFiles, Power};

    #[test]
    fn a_register_is_read_back_and_any_flipped_bit_is_noticed() {
        let files = FaultyFiles::new(Power::steady());
        assert_eq!(read(&files).unwrap(), None);
        for numbers in [BTreeSet::new(), BTreeSet::from([0, 3, 170])] {
            write(&files, &numbers).unwrap();
            assert_eq!(read(&files).unwrap(), Some(numbers));
        }
        let good = files.bytes("log/segments");
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(parse(&bad), None, "bit {bit}");
        }
        for len in 0..good.len() {
            assert_eq!(parse(&good[..len]), None, "{len} bytes");
        }
    }
}
