//! A state with the values that are lost easily on the way to another revision, and one that is too long for a reply.

use std::collections::{BTreeMap, HashMap, HashSet};

use granary_sdk::prelude::*;
use granary_sdk::serde_json::value::RawValue;

/// Values of many kinds.
#[derive(Default, Serialize, Deserialize)]
pub struct Values {
    one: Option<f64>,
    many: Vec<Option<f64>>,
    nested: Option<Option<i64>>,
    unit: Option<()>,
    short: f32,
    long: u128,
    negative: i128,
    by_pair: BTreeMap<(i32, bool), Vec<u8>>,
    by_hash: HashMap<u64, HashSet<String>>,
    bytes: Vec<u8>,
    /// It reads something else than it writes, unless it's whole.
    #[serde(deserialize_with = "whole")]
    amount: f64,
    raw: Option<Box<RawValue>>,
    #[serde(deserialize_with = "parse_float")]
    ratio: f64,
    touched: u32,
    /// Stands in for a CRDT document: equal values have many encodings.
    #[serde(with = "packed")]
    document: HashMap<u8, u8>,
    /// With `put_messages`, a chat room.
    messages: Vec<(String, String)>,
}

#[grain]
impl Values {
    /// Values that JSON has.
    pub fn put_plain(&mut self) {
        self.one = Some(0.1);
        self.many = vec![None, Some(-0.0), Some(f64::MIN_POSITIVE)];
        self.nested = Some(Some(i64::MIN));
        self.short = 0.3;
        self.long = u128::MAX;
        self.negative = i128::MIN;
        let names = ["a", "b", "c"].map(str::to_owned);
        self.by_hash = (0..20).map(|number| (number, names.clone().into())).collect();
        self.amount = 2.0;
    }

    /// Values that it doesn't have.
    pub fn put_odd(&mut self) {
        self.put_plain();
        self.one = Some(f64::from_bits(0x7ff8_0000_dead_beef));
        self.many.push(Some(f64::INFINITY));
        self.nested = Some(None);
        self.unit = Some(());
        self.short = f32::from_bits(0xffc0_1234);
        self.by_pair = [((-1, true), vec![0, 255]), ((2, false), vec![])].into();
    }

    /// So many bytes.
    pub fn put_bytes(&mut self, count: u32) {
        self.bytes = (0..count).map(byte).collect();
    }

    /// A document of so many entries.
    pub fn put_document(&mut self, count: u8) {
        self.document = (0..count).map(|key| (key, !key)).collect();
    }

    /// The document's entries in order.
    #[read]
    pub fn document(&self) -> BTreeMap<u8, u8> {
        self.document.clone().into_iter().collect()
    }

    /// Appends so many messages, and returns how many there are.
    pub fn put_messages(&mut self, count: u32) -> usize {
        let messages = (0..count).map(|number| (format!("user{}", number % 50), format!("{number:>100}")));
        messages.for_each(|message| self.messages.push(message));
        self.messages.len()
    }

    /// What `amount` is.
    pub fn put_amount(&mut self, amount: f64) {
        self.amount = amount;
    }

    /// Stores JSON text verbatim.
    pub fn put_raw(&mut self, json: String) {
        self.raw = RawValue::from_string(json).ok();
    }

    /// The stored JSON text.
    #[read]
    pub fn raw(&self) -> Option<String> {
        self.raw.as_ref().map(|raw| raw.get().to_owned())
    }

    /// Sets `ratio`.
    pub fn put_ratio(&mut self, ratio: f64) {
        self.ratio = ratio;
    }

    /// Returns `ratio`.
    #[read]
    pub fn ratio(&self) -> f64 {
        self.ratio
    }

    /// Changes something else.
    pub fn touch(&mut self) {
        self.touched += 1;
    }

    /// Every bit of the state, but how often it was touched.
    #[read]
    pub fn look(&self) -> String {
        let many: Vec<Option<u64>> = self.many.iter().map(|float| float.map(f64::to_bits)).collect();
        let mut by_hash: Vec<(u64, Vec<String>)> = Vec::new();
        for (number, names) in &self.by_hash {
            let mut names: Vec<String> = names.iter().cloned().collect();
            names.sort();
            by_hash.push((*number, names));
        }
        by_hash.sort();
        format!(
            "{:x?} {many:x?} {:?} {:?} {:x} {} {} {:?} {by_hash:?} {}",
            self.one.map(f64::to_bits),
            self.nested,
            self.unit,
            self.short.to_bits(),
            self.long,
            self.negative,
            self.by_pair,
            self.amount,
        )
    }

    /// How many bytes there are, when each is the right one.
    #[read]
    pub fn bytes(&self) -> Option<usize> {
        let are_right = (0..).zip(&self.bytes).all(|(place, found)| byte(place) == *found);
        are_right.then_some(self.bytes.len())
    }
}

fn byte(place: u32) -> u8 {
    (place.wrapping_mul(2_654_435_761) >> 24) as u8
}

fn whole<'de, D: granary_sdk::serde::Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
    Ok(f64::deserialize(deserializer)?.trunc())
}

/// Imitates an inexact JSON parser if a test has patched the marker in the compiled module.
fn parse_float<'de, D: granary_sdk::serde::Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
    let is_lossy = std::hint::black_box("exact float parser").starts_with("lossy");
    let bits = f64::deserialize(deserializer)?.to_bits();
    Ok(f64::from_bits(bits & !u64::from(is_lossy)))
}

/// A hash map as one base64 string, in iteration order.
mod packed {
    use granary_sdk::serde::{Deserializer, Serializer};

    use super::{Bytes, Deserialize, HashMap, Serialize};

    pub(super) fn serialize<S: Serializer>(map: &HashMap<u8, u8>, serializer: S) -> Result<S::Ok, S::Error> {
        Bytes(map.iter().flat_map(|(key, value)| [*key, *value]).collect()).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<HashMap<u8, u8>, D::Error> {
        let bytes = Bytes::deserialize(deserializer)?;
        Ok(bytes.chunks(2).map(|entry| (entry[0], entry[1])).collect())
    }
}

granary_sdk::export!(Values);
