//! Rewrites a call's arguments so that their fingerprint depends on what they mean under their schemas.
//!
//! `granary_core::fingerprint` compares numbers as text, and sorts every list in an argument that has a set anywhere.
//! So floats get one spelling here, and each item of an ordered list in such an argument is tagged with its position.
//! The tag is not valid JSON, so no other arguments can have the same hash.
//!
//! A list is a set, or a number a float, only if every alternative of the schema that could accept it says so. In
//! doubt, calls differ. An absent member of an object also differs from `null`: a patch gives them different meanings.
//!
//! The same walk turns numbers into strings where the schema says decimal, for the guest.

mod alternatives;
#[cfg(test)]
mod tests;

use std::fmt::{self, Write};

use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

use self::alternatives::{Alternatives, Budget};
use super::Param;

/// Stops deep arguments from exhausting the stack.
const DEPTH_LIMIT: usize = 128;
/// The patterns that schemars gives `rust_decimal::Decimal` and `bigdecimal::BigDecimal`: for results, for arguments,
/// and in its earlier versions.
const DECIMAL_PATTERNS: [&str; 4] = [
    r"^-?\d+(\.\d+)?$",
    r"^-?\d+(\.\d+)?([eE]\d+)?$",
    r"^-?[0-9]+(\.[0-9]+)?$",
    r"^-?[0-9]+(\.[0-9]+)?([eE][0-9]+)?$",
];

pub(super) fn is_set(schema: &Value) -> bool {
    schema["uniqueItems"] == true
}

/// `number` alone is not enough: a decimal or a `serde_json::Number` tells 1.0 from 1.
pub(super) fn is_float(schema: &Value) -> bool {
    matches!(schema["format"].as_str(), Some("double" | "float"))
}

pub fn is_decimal(schema: &Value) -> bool {
    schema["format"] == "decimal" || DECIMAL_PATTERNS.iter().any(|pattern| schema["pattern"] == *pattern)
}

/// A decimal that may be written as a string or as a number.
pub(super) fn is_quotable(schema: &Value) -> bool {
    is_decimal(schema)
        && schema["type"]
            .as_array()
            .is_some_and(|types| types.contains(&"string".into()))
}

/// Returns `args` with decimal numbers as strings. A guest would read a number through a float, and lose digits.
pub(super) fn quote_decimals(params: &[Param], args: &[u8]) -> Option<Vec<u8>> {
    rewrite_all(params, &[], args, Purpose::Guest).map(String::into_bytes)
}

/// Returns the text to hash instead of `args`. `sets` says which parameters have a set.
pub(super) fn rewrite(params: &[Param], sets: &[bool], args: &[u8]) -> Vec<u8> {
    // Text that is not an array is hashed byte for byte.
    rewrite_all(params, sets, args, Purpose::Hash).map_or_else(|| [&b"#"[..], args].concat(), String::into_bytes)
}

fn rewrite_all(params: &[Param], sets: &[bool], args: &[u8], purpose: Purpose) -> Option<String> {
    let values: Vec<&RawValue> = serde_json::from_slice(args).ok()?;
    let mut writer = Writer {
        out: String::with_capacity(args.len() + 16),
        budget: Budget::for_bytes(args.len()),
        tags_lists: false,
        purpose,
    };
    writer.out.push('[');
    for (index, value) in values.iter().enumerate() {
        writer.separate(index);
        writer.tags_lists = sets.get(index) == Some(&true);
        let schema = params.get(index).map_or(&Value::Null, |param| &param.schema);
        let alternatives = Alternatives::of(schema, &mut writer.budget)?;
        writer.value(value.get(), &alternatives, 0)?;
    }
    writer.out.push(']');
    Some(writer.out)
}

#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    Hash,
    Guest,
}

struct Writer {
    purpose: Purpose,
    out: String,
    budget: Budget,
    /// Whether the fingerprint sorts the lists of the current argument.
    tags_lists: bool,
}

impl Writer {
    fn value(&mut self, json: &str, schema: &Alternatives<'_>, depth: usize) -> Option<()> {
        self.budget.spend(schema.len())?;
        match json.as_bytes().first()? {
            b'[' | b'{' if depth >= DEPTH_LIMIT => return None,
            b'[' => self.list(json, schema, depth)?,
            b'{' => self.object(json, schema, depth)?,
            b'-' | b'0'..=b'9' if self.purpose == Purpose::Guest => match schema.all_numbers_are(is_quotable) {
                true => write!(self.out, "\"{json}\"").ok()?,
                false => self.out.push_str(json),
            },
            b'-' | b'0'..=b'9' if schema.all_numbers_are(is_float) => match json.parse::<f64>() {
                Ok(float) if float.is_finite() => write!(self.out, "{float:?}").ok()?,
                _ => self.out.push_str(json),
            },
            _ => self.out.push_str(json),
        }
        Some(())
    }

    fn list(&mut self, json: &str, schema: &Alternatives<'_>, depth: usize) -> Option<()> {
        let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
        let schema = schema.for_list();
        let is_tagged = self.tags_lists && items.len() > 1 && !schema.all_are(is_set);
        let (prefix_len, mut item_schema) = (schema.prefix_len(), schema.item(0, &mut self.budget)?);
        self.out.push('[');
        for (index, item) in items.iter().enumerate() {
            self.separate(index);
            if (1..=prefix_len).contains(&index) {
                item_schema = schema.item(index, &mut self.budget)?;
            }
            if is_tagged {
                write!(self.out, "[#{index},").ok()?;
            }
            self.value(item.get(), &item_schema, depth + 1)?;
            if is_tagged {
                self.out.push(']');
            }
        }
        self.out.push(']');
        Some(())
    }

    fn object(&mut self, json: &str, schema: &Alternatives<'_>, depth: usize) -> Option<()> {
        let members = serde_json::Deserializer::from_str(json).deserialize_map(Members).ok()?;
        let schema = schema.for_object(&members, &mut self.budget)?;
        self.out.push('{');
        for (index, (name, value)) in members.iter().enumerate() {
            self.separate(index);
            write!(self.out, "{}:", Value::from(name.as_str())).ok()?;
            let member_schema = schema.member(name, &mut self.budget)?;
            self.value(value.get(), &member_schema, depth + 1)?;
        }
        self.out.push('}');
        Some(())
    }

    fn separate(&mut self, index: usize) {
        if index > 0 {
            self.out.push(',');
        }
    }
}

/// Reads an object's members in order, with repeated names.
struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}
