//! Methods with many kinds of parameters and results. Each returns what it got, so that a test sees what arrived.

#![allow(clippy::type_complexity, reason = "the signatures are what this guest is for")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use granary_sdk::prelude::*;
use granary_sdk::serde_json::Value;

/// Counts its writes.
#[derive(Default, Serialize, Deserialize)]
pub struct Signatures {
    writes: u32,
}

/// A list and a set in one value.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Trip {
    stops: Vec<String>,
    avoid: BTreeSet<String>,
    budget: Option<f64>,
}

/// An enum without data.
#[derive(Serialize, Deserialize, JsonSchema)]
pub enum Size {
    /// The smaller one.
    Small,
    /// The larger one.
    Large,
}

/// An enum with data.
#[derive(Serialize, Deserialize, JsonSchema)]
pub enum Payment {
    /// Without data.
    Cash,
    /// With one value.
    Voucher(String),
    /// With fields.
    Card {
        /// The last digits.
        last: u16,
    },
}

/// A recursive type.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Tree {
    label: String,
    children: Vec<Tree>,
}

#[grain(idempotency_window = "720h")]
impl Signatures {
    /// Has neither arguments nor a result.
    pub fn touch(&mut self) {
        self.writes += 1;
    }

    /// Returns the number of writes, with the stops.
    pub fn book(&mut self, trip: Trip) -> String {
        self.writes += 1;
        format!("{} {}", self.writes, trip.stops.join(">"))
    }

    /// Returns the stops, from the cache if possible.
    #[read(stale_ms = 60_000)]
    pub fn route(&self, trip: Trip) -> String {
        trip.stops.join(">")
    }

    /// Sleeps, and returns the number of writes.
    #[read(stale_ms = 60_000)]
    pub fn slow(&self, ms: u32) -> u32 {
        std::thread::sleep(Duration::from_millis(ms.into()));
        self.writes
    }

    /// Calls `slow` of another grain.
    #[read]
    pub fn relay(&self, ctx: &Context, to: String, ms: u32) -> Result<u32, CallError> {
        ctx.grain::<Signatures>(to).slow(ms)
    }

    /// Optional scalars and an optional list.
    #[read]
    pub fn options(
        &self,
        name: Option<String>,
        count: Option<i32>,
        on: Option<bool>,
        size: Option<Size>,
        tags: Option<Vec<String>>,
    ) -> (
        Option<String>,
        Option<i32>,
        Option<bool>,
        Option<Size>,
        Option<Vec<String>>,
    ) {
        (name, count, on, size, tags)
    }

    /// An optional result.
    #[read]
    pub fn first(&self, words: Vec<String>) -> Option<String> {
        words.into_iter().next()
    }

    /// A list of numbers.
    #[read]
    pub fn numbers(&self, value: Vec<f64>) -> Vec<f64> {
        value
    }

    /// A list of lists.
    #[read]
    pub fn rows(&self, value: Vec<Vec<u32>>) -> Vec<Vec<u32>> {
        value
    }

    /// A tuple.
    #[read]
    pub fn pair(&self, value: (u32, String)) -> (u32, String) {
        value
    }

    /// A set of tuples.
    #[read(stale_ms = 60_000)]
    pub fn cells(&self, value: BTreeSet<(u32, u32)>) -> BTreeSet<(u32, u32)> {
        value
    }

    /// An optional map with string keys.
    #[read]
    pub fn labels(&self, value: Option<BTreeMap<String, String>>) -> Option<BTreeMap<String, String>> {
        value
    }

    /// A map with integer keys.
    #[read]
    pub fn by_number(&self, value: BTreeMap<u32, Vec<String>>) -> BTreeMap<u32, Vec<String>> {
        value
    }

    /// A list of structs.
    #[read]
    pub fn trips(&self, value: Vec<Trip>) -> Vec<Trip> {
        value
    }

    /// A list of enums with data.
    #[read]
    pub fn payments(&self, value: Vec<Payment>) -> Vec<Payment> {
        value
    }

    /// A list of a recursive type.
    #[read]
    pub fn forest(&self, value: Vec<Tree>) -> Vec<Tree> {
        value
    }

    /// Any JSON.
    #[read]
    pub fn anything(&self, value: Value) -> Value {
        value
    }
}

granary_sdk::export!(Signatures);
