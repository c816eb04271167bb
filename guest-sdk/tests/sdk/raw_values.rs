//! States with raw JSON, and migrations that read a state as JSON.

use granary_sdk::prelude::*;
use granary_sdk::testing;
use serde_json::value::RawValue;

const JSON: &str = r#"{"body":{ "b": 1.10, "a": [] }}"#;

#[derive(Default, Serialize, Deserialize)]
pub struct Document {
    body: Box<RawValue>,
}

#[grain]
impl Document {
    pub fn touch(&mut self) {}
}

#[derive(Default, Serialize, Deserialize)]
pub struct Archive {
    json: Vec<u8>,
}

#[grain(version = 2, migrate = Self::migrate)]
impl Archive {
    #[allow(clippy::needless_pass_by_value, reason = "the signature of a migration")]
    fn migrate(saved: SavedState) -> Self {
        let copy = saved.clone();
        let json = saved.json().to_vec();
        assert_eq!(saved, copy);
        Self { json }
    }

    pub fn touch(&mut self) {}
}

#[test]
fn a_raw_value_survives_repeated_upgrades() {
    let mut document: Document = testing::load(1, JSON).unwrap();
    for _ in 0..3 {
        document = testing::upgrade(&document).unwrap();
        assert_eq!(testing::save(&document), JSON);
    }
}

#[test]
fn a_migration_gets_json_from_either_format() {
    assert_eq!(testing::load::<Archive>(1, JSON).unwrap().json, JSON.as_bytes());
    let document: Document = testing::load(1, JSON).unwrap();
    assert_eq!(testing::upgrade::<_, Archive>(&document).unwrap().json, JSON.as_bytes());
}
