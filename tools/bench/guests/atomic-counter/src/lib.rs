//! The example's counter in edition 3, to measure what an atomic method without calls costs.

use granary_sdk::prelude::*;

/// One counter for each key.
#[derive(Default, Serialize, Deserialize)]
pub struct Counter {
    value: i64,
}

#[grain(edition = 3)]
impl Counter {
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

    /// Adds this counter's value to another counter and returns the other's new value.
    pub fn mirror(&mut self, ctx: &Context, to: String) -> Result<i64, CallError> {
        ctx.grain::<Counter>(&to).add(self.value)
    }
}

granary_sdk::export!(Counter);
