//! Random bytes from the kernel, fetched in batches so that ids and seeds cost no system call each.
//!
//! **Not here:** keys and tokens, which should not lie in memory before they are needed.

use std::cell::RefCell;

const BATCH_BYTES: usize = 4096;

struct Batch {
    bytes: [u8; BATCH_BYTES],
    used: usize,
}

thread_local! {
    static BATCH: RefCell<Batch> = const { RefCell::new(Batch { bytes: [0; BATCH_BYTES], used: BATCH_BYTES }) };
}

/// Returns random bytes that no other caller gets.
pub fn bytes<const N: usize>() -> [u8; N] {
    const { assert!(N <= BATCH_BYTES) };
    BATCH.with_borrow_mut(|batch| {
        if batch.used + N > BATCH_BYTES {
            getrandom::fill(&mut batch.bytes)
                .expect("the kernel's random numbers are there once the system has started");
            batch.used = 0;
        }
        let mut bytes = [0; N];
        bytes.copy_from_slice(&batch.bytes[batch.used..][..N]);
        batch.used += N;
        bytes
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn bytes_differ_within_and_between_batches() {
        // This length does not divide a batch.
        let all: BTreeSet<[u8; 24]> = (0..BATCH_BYTES).map(|_| bytes()).collect();
        assert_eq!(all.len(), BATCH_BYTES);
        assert!(!all.contains(&[0; 24]));
    }
}
