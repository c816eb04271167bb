//! A part of a response that a command both reads and prints as JSON.

use std::fmt;
use std::ops::Deref;

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Dereferences to the fields that this release knows, and displays as all that the host sent.
#[derive(Debug, Default)]
pub(crate) struct Document<T> {
    pub(crate) json: Value,
    known: T,
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Document<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        let known = T::deserialize(&json).map_err(D::Error::custom)?;
        Ok(Document { json, known })
    }
}

impl<T> Deref for Document<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.known
    }
}

impl<T> fmt::Display for Document<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.json.fmt(formatter)
    }
}

/// Reads a test's JSON as a response.
#[cfg(test)]
pub(crate) fn parsed<T: DeserializeOwned>(json: Value) -> T {
    serde_json::from_value(json).unwrap()
}

#[cfg(test)]
mod tests {
    use granary_api::cluster::{Balance, Migration};

    use super::*;

    #[test]
    fn unknown_fields_are_printed_and_missing_ones_are_not_invented() {
        let item = r#"{"key":"a","later":[1],"why":"a new reason"}"#;
        let page: Balance<Document<Migration>> = serde_json::from_str(&format!(r#"{{"grains":[{item}]}}"#)).unwrap();
        assert_eq!((page.grains[0].key.as_str(), page.grains[0].ago_ms), ("a", None));
        assert_eq!(page.grains[0].to_string(), item);
    }
}
