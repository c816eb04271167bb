//! A relaxed counter that can be told to trap: what the host's tests of durability and of init hooks call.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::OnceLock;

use granary_sdk::prelude::*;

/// A table of about 200 KB.
static SQUARES: OnceLock<HashMap<u64, u64>> = OnceLock::new();

fn prepare() {
    let squares = (0..10_000).map(|n| (n, n * n)).collect();
    SQUARES.set(squares).expect("the hook runs once");
}

/// A number.
#[derive(Default, Serialize, Deserialize)]
pub struct ProbeRelaxed {
    value: i64,
}

#[grain(durability = "relaxed", init = prepare)]
impl ProbeRelaxed {
    /// Adds `n` and returns the new value.
    pub fn add(&mut self, n: i64) -> i64 {
        self.value += n;
        self.value
    }

    /// The value.
    #[read]
    pub fn get(&self) -> i64 {
        self.value
    }

    /// Looks a square up in the table that the init hook has built.
    #[read]
    pub fn square(&self, n: u64) -> Option<u64> {
        SQUARES.get()?.get(&n).copied()
    }

    /// A number from this grain's hash seed, as text.
    pub fn random(&mut self) -> String {
        format!("{:016x}", RandomState::new().hash_one(()))
    }

    /// Adds `n`, then traps: nothing of it may be seen later.
    pub fn trap_after_write(&mut self, n: i64) {
        self.value += n;
        std::process::abort();
    }
}

granary_sdk::export!(ProbeRelaxed);
