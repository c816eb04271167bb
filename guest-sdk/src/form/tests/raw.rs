//! `RawValue` in a state, and conversion of a state to JSON.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, Value};

use crate::form::{read, read_changed, to_json, write};

type Raw = Box<RawValue>;

fn raw(text: &str) -> Raw {
    RawValue::from_string(text.to_owned()).unwrap()
}

#[derive(Serialize, Deserialize)]
enum Shape {
    Unit,
    Raw(Raw),
    Tuple(u8, char),
    Struct { only: f32 },
}

#[derive(Serialize, Deserialize)]
struct Defaulted {
    #[serde(default)]
    n: u32,
}

/// Checks that decoding as `New` leaves the value's JSON unchanged.
#[track_caller]
fn converts<New: Serialize + DeserializeOwned>(old: impl Serialize) {
    let (bytes, json) = (write(&old).unwrap(), serde_json::to_string(&old).unwrap());
    assert_eq!(to_json(&bytes).unwrap(), json.as_bytes());
    let new: New = read_changed(&bytes).unwrap();
    assert_eq!(serde_json::to_string(&new).unwrap(), json);
    for end in 0..bytes.len() {
        assert!(to_json(&bytes[..end]).is_err() && read::<New>(&bytes[..end]).is_err());
    }
}

#[test]
fn raw_values_keep_their_text() {
    converts::<Raw>(raw(r#"{ "b": 1.10, "a": 1e999 }"#));
    converts::<Vec<Shape>>([
        Shape::Raw(raw("[ ]")),
        Shape::Struct { only: 0.3 },
        Shape::Raw(raw("1")),
    ]);
    converts::<BTreeMap<u8, Raw>>(BTreeMap::from([(1, raw("1.0")), (2, raw("null"))]));
    assert!(
        read::<Option<Raw>>(&write(&Some(raw("null"))).unwrap())
            .unwrap()
            .is_some()
    );
}

#[test]
fn raw_values_decode_as_other_types() {
    converts::<Defaulted>(Some(raw(r#"{"n":5}"#)));
    converts::<Value>(raw(r#"{"n":5}"#));
    converts::<BTreeMap<u8, u8>>(raw(r#"{"1":5}"#));
    converts::<Vec<Option<u8>>>([raw("null"), raw("5")]);
    converts::<(bool, (), String, Shape, Vec<f64>)>(["true", "null", "\"a\"", "\"Unit\"", "[0.1]"].map(raw));
}

#[test]
fn other_types_decode_as_raw_values() {
    converts::<Raw>([Shape::Unit, Shape::Tuple(1, '"'), Shape::Struct { only: 0.3 }]);
    converts::<Raw>((u128::MAX, i128::MIN, -1, -0.0, "\n", [1_u8, 2], None::<u8>));
    converts::<Raw>(BTreeMap::from([(true, BTreeMap::from([(-1, false)]))]));
    converts::<Vec<Raw>>([1_u8, 2]);
}

#[test]
fn raw_values_reject_what_json_cannot_represent() {
    assert!(read::<Raw>(&write(&f64::NAN).unwrap()).is_err());
    assert!(read::<Raw>(&write(&BTreeMap::from([((1, 2), 3)])).unwrap()).is_err());
}
