//! A table whose fields a test chooses by overwriting [`SCHEMA`] in the module, so that one guest gives many revisions.

use std::fmt;
use std::hint::black_box;

use granary_sdk::prelude::*;
use granary_sdk::serde::de::{IgnoredAny, MapAccess, Visitor};
use granary_sdk::serde::ser::SerializeStruct;
use granary_sdk::serde::{Deserializer, Serializer};

/// `HEAD|ROW|`, each a list of up to four names, padded with spaces. A name that ends in `?` is not serialized while it is
/// zero. With `endless` after the lists, the state's check never ends.
static SCHEMA: [u8; 256] = [b'~'; 256];

const HEAD: usize = 0;
const ROW: usize = 1;

fn schema() -> &'static str {
    str::from_utf8(black_box(&SCHEMA)).expect("a test writes text")
}

/// The fields of a record, each with whether it is optional.
fn fields(part: usize) -> &'static [(&'static str, bool)] {
    static PARSED: std::sync::OnceLock<Vec<Vec<(&str, bool)>>> = std::sync::OnceLock::new();
    let field = |name: &'static str| (name.trim_end_matches('?'), name.ends_with('?'));
    let list = |list: &'static str| list.split_whitespace().map(field).collect();
    &PARSED.get_or_init(|| schema().split('|').map(list).collect())[part]
}

/// A struct of numbers that default to zero.
#[derive(Clone, Copy, Default)]
struct Record<const PART: usize>([u32; 4]);

impl<const PART: usize> Serialize for Record<PART> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut record = serializer.serialize_struct("Record", fields(PART).len())?;
        for (&(name, is_optional), value) in fields(PART).iter().zip(self.0) {
            if is_optional && value == 0 {
                record.skip_field(name)?;
            } else {
                record.serialize_field(name, &value)?;
            }
        }
        record.end()
    }
}

impl<'de, const PART: usize> Deserialize<'de> for Record<PART> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de, const PART: usize> Visitor<'de> for Record<PART> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a record")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(key) = map.next_key::<&str>()? {
            match fields(PART).iter().position(|(name, _)| *name == key) {
                Some(at) => self.0[at] = map.next_value()?,
                None => _ = map.next_value::<IgnoredAny>()?,
            }
        }
        Ok(self)
    }
}

/// A head and rows.
#[derive(Default, Serialize, Deserialize)]
pub struct Rows {
    head: Record<HEAD>,
    rows: Vec<Record<ROW>>,
    #[serde(skip)]
    ballast: Vec<u8>,
}

#[grain(deny_drops)]
impl Rows {
    #[check]
    fn ends(&self) -> Result<(), String> {
        while schema().contains("endless") {}
        Ok(())
    }

    /// Sets a field of the head.
    pub fn set(&mut self, field: String, value: u32) {
        let at = fields(HEAD).iter().position(|(name, _)| *name == field);
        self.head.0[at.expect("the head has this field")] = value;
    }

    /// Appends rows whose fields are 1, 2, 3 and 4.
    pub fn append(&mut self, count: usize) -> usize {
        self.rows.resize(self.rows.len() + count, Record([1, 2, 3, 4]));
        self.rows.len()
    }

    /// Gives a vector that is not saved this capacity.
    pub fn reserve(&mut self, kib: usize) {
        self.ballast.reserve_exact((kib << 10) - self.ballast.len());
        self.ballast.push(1);
    }
}
