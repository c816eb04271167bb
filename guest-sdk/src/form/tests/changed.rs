//! Types that have changed since a state was written, also where serde reads by a buffer that knows no type.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;

use serde::{Deserialize, Serialize, Serializer, de::DeserializeOwned};

use crate::form::{read_changed, write};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Pair<T> {
    value: T,
    after: u8,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Flat<T> {
    #[serde(flatten)]
    pair: Pair<T>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct MaybeFlat<T> {
    name: String,
    #[serde(flatten)]
    pair: Option<Pair<T>>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged<T> {
    One { value: T },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged<T> {
    Both { value: T, after: u8 },
    Rest { after: u8 },
}

/// The new type reads the same from both forms, or nothing from either.
#[track_caller]
fn is_as_json<Old: Serialize, New: Serialize + DeserializeOwned + PartialEq + Debug>(old: &Old) -> Option<New> {
    let json = serde_json::to_string(old).unwrap();
    let own = read_changed::<New>(&write(old).unwrap());
    let found = serde_json::from_str(&json);
    match (own, found) {
        (Ok(own), Ok(found)) => {
            assert_eq!(own, found, "{json}");
            Some(own)
        }
        (Err(_), Err(_)) => None,
        (own, found) => panic!("{json}: {own:?}, of JSON {found:?}"),
    }
}

/// A value of one type is this value of another, wherever it stands.
#[track_caller]
fn becomes<Old, New>(old: Old, new: New)
where
    Old: Serialize + Clone,
    New: Serialize + DeserializeOwned + Clone + PartialEq + Debug,
{
    let before = || Pair {
        value: old.clone(),
        after: 7,
    };
    let after = || Pair {
        value: new.clone(),
        after: 7,
    };
    assert_eq!(is_as_json(&before()), Some(after()));
    assert_eq!(is_as_json(&Flat { pair: before() }), Some(Flat { pair: after() }));
    let name = || "a name".to_owned();
    assert_eq!(
        is_as_json(&MaybeFlat {
            name: name(),
            pair: Some(before())
        }),
        Some(MaybeFlat {
            name: name(),
            pair: Some(after())
        })
    );
    assert_eq!(
        is_as_json(&Tagged::One { value: old.clone() }),
        Some(Tagged::One { value: new.clone() })
    );
    assert_eq!(
        is_as_json(&vec![Untagged::Both { value: old, after: 7 }]),
        Some(vec![Untagged::Both { value: new, after: 7 }])
    );
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Grade {
    A,
    B,
    #[serde(rename = "5")]
    Five(u8),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Any {
    Number(i64),
    Text(String),
    Nothing,
}

/// A value that is written as bytes.
#[derive(Clone)]
struct Blob(&'static [u8]);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

#[test]
fn a_value_is_the_same_for_a_changed_type_wherever_it_stands() {
    becomes(Some(5_u8), 5_u32);
    becomes(5_u8, Some(5_u32));
    becomes(Some(Some(5_u8)), 5_i64);
    becomes(Some("a".to_owned()), "a".to_owned());
    becomes(vec![Some(true)], vec![true]);
    becomes(Some(vec![Some('x')]), vec!["x".to_owned()]);
    becomes("x".to_owned(), 'x');
    becomes('B', Grade::B);
    becomes(Grade::A, 'A');
    becomes(Some(5_i64), Any::Number(5));
    becomes(None::<i64>, Any::Nothing);
    becomes(None::<i64>, ());
    becomes('x', Any::Text("x".to_owned()));
    becomes((), None::<u8>);
    becomes(u64::MAX as i128, u64::MAX);
    becomes(u64::MAX as u128, u64::MAX);
    becomes(Blob(&[1, 2]), vec![1_u8, 2]);
    becomes(vec![1_u8, 2], vec![1_i64, 2]);
    becomes(BTreeMap::from([(5_u8, 1)]), BTreeMap::from([("5".to_owned(), Some(1))]));
    becomes(BTreeMap::from([(true, 1)]), BTreeMap::from([("true".to_owned(), 1)]));
    becomes(BTreeMap::from([('B', 1)]), BTreeMap::from([("B".to_owned(), 1)]));
    becomes(BTreeMap::from([(5_u8, 1)]), Grade::Five(1));
}

#[test]
fn a_key_of_a_map_is_its_text_and_no_other() {
    let texts = |texts: &[&str]| -> BTreeMap<String, u8> { texts.iter().map(|text| ((*text).to_owned(), 1)).collect() };
    assert_eq!(is_as_json(&texts(&["true"])), Some(BTreeMap::from([(true, 1)])));
    assert_eq!(is_as_json::<_, BTreeMap<bool, u8>>(&texts(&["True"])), None);
    let long = u128::from(u64::MAX) * 5;
    assert_eq!(
        is_as_json(&texts(&[&long.to_string()])),
        Some(BTreeMap::from([(long, 1)]))
    );
    assert_eq!(
        is_as_json(&BTreeMap::from([(long, 1)])),
        Some(texts(&[&long.to_string()]))
    );
    assert_eq!(
        is_as_json::<_, BTreeMap<u8, u8>>(&texts(&["5", "05"])),
        None,
        "one would be lost"
    );
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Exact {
    nested: Option<Option<u8>>,
    units: Vec<Option<()>>,
    float: f64,
    by_number: HashMap<u64, bool>,
    by_choice: BTreeMap<bool, char>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Grown<T> {
    #[serde(flatten)]
    old: T,
    #[serde(default)]
    new: u8,
}

#[test]
fn what_json_can_not_say_stays_where_the_type_next_to_it_changes() {
    let exact = Exact {
        nested: Some(None),
        units: vec![None, Some(())],
        float: f64::INFINITY,
        by_number: (0..50).map(|number| (number, number > 5)).collect(),
        by_choice: [(true, 'x')].into(),
    };
    let pair = || Pair {
        value: exact.clone(),
        after: 7,
    };
    let maybe = MaybeFlat {
        name: "a name".to_owned(),
        pair: Some(pair()),
    };
    let grown = read_changed::<Grown<MaybeFlat<Exact>>>(&write(&maybe).unwrap()).unwrap();
    assert_eq!(grown, Grown { old: maybe, new: 0 });
    let both = || Untagged::Both {
        value: exact.clone(),
        after: 7,
    };
    let grown = read_changed::<Grown<Pair<Untagged<Exact>>>>(
        &write(&Pair {
            value: both(),
            after: 1,
        })
        .unwrap(),
    );
    let old = Pair {
        value: both(),
        after: 1,
    };
    assert_eq!(grown.unwrap(), Grown { old, new: 0 });
}

/// The usual way to tell a field that is `null` from one that isn't there.
#[test]
fn a_field_that_reads_its_inner_option_alone_reads_what_it_writes() {
    fn inner<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Option<u8>>, D::Error> {
        Option::deserialize(deserializer).map(Some)
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Patch {
        #[serde(default, deserialize_with = "inner", skip_serializing_if = "Option::is_none")]
        age: Option<Option<u8>>,
    }
    for age in [None, Some(None), Some(Some(5))] {
        let patch = Patch { age };
        assert_eq!(read_changed::<Patch>(&write(&patch).unwrap()).unwrap(), patch);
    }
}

#[test]
fn what_a_changed_type_would_lose_without_a_word_is_refused() {
    let refused = |old: Vec<Untagged<Option<Option<u8>>>>| {
        let read = read_changed::<Vec<Untagged<Option<u8>>>>(&write(&old).unwrap());
        read.map(|_| ()).unwrap_err().to_string()
    };
    let message = refused(vec![Untagged::Both {
        value: Some(None),
        after: 7,
    }]);
    assert!(message.contains("data would be lost"), "{message}");
    // Without a buffer the loss is refused, too.
    let old = Pair {
        value: Some(None::<u8>),
        after: 7,
    };
    read_changed::<Pair<Option<u8>>>(&write(&old).unwrap()).unwrap_err();
}
