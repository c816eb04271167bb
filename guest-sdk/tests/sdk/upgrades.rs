//! What an upgrade may lose: dropped fields, and values that change in a round trip.

use std::collections::{BTreeMap, HashMap};

use granary_sdk::__private::Instance;
use granary_sdk::prelude::*;
use granary_sdk::serde::{Deserializer, Serializer};
use granary_sdk::serde_json::{self, Value, json};
use granary_sdk::testing::{self, Host};

macro_rules! revision {
    ($name:ident($($option:tt)*) { $($field:tt)* }) => {
        #[derive(Debug, Default, Serialize, Deserialize)]
        struct $name { $($field)* }

        #[grain($($option)*)]
        impl $name {
            pub fn touch(&mut self) {}
        }
    };
}

#[derive(Debug, Serialize, Deserialize)]
struct Line {
    sku: String,
    note: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct BareLine {
    sku: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "state")]
enum Status<L> {
    Placed(L),
}

revision!(Order() { email: Option<String>, lines: Vec<Line>, gifts: BTreeMap<String, Line>, status: Option<Status<Line>> });
revision!(Bare(drops("gifts.*.note")) {
    contact: Option<String>, lines: Vec<BareLine>, gifts: BTreeMap<String, BareLine>, status: Option<Status<BareLine>>,
});
revision!(Renamed(deny_drops) { contact: Option<String> });
revision!(Declared(deny_drops, drops("email")) { contact: Option<String> });
revision!(Aliased(deny_drops) { #[serde(alias = "email")] contact: Option<String> });
revision!(Flattened(deny_drops) { #[serde(flatten)] inner: Aliased });

#[derive(Debug, Default, Serialize, Deserialize)]
struct Converted {
    domain: Option<String>,
}

#[grain(deny_drops, version = 2, migrate = convert)]
impl Converted {
    pub fn touch(&mut self) {}
}

fn convert(old: Aliased) -> Converted {
    let domain = old.contact.and_then(|email| Some(email.split_once('@')?.1.to_owned()));
    Converted { domain }
}

fn line() -> Line {
    Line {
        sku: "tea".to_owned(),
        note: Some("no sugar".to_owned()),
    }
}

fn order() -> Order {
    Order {
        email: Some("a@example.org".to_owned()),
        ..Order::default()
    }
}

/// The declared and the undeclared fields that `New` drops, which must not depend on the format.
fn dropped<New: Grain>(old: &Order) -> Value {
    let (ctx, json) = (Host::new().context("a"), testing::save(old).into_bytes());
    let mut old = Instance::<Order>::new();
    old.load(&ctx, 1, json.clone()).unwrap();
    let [from_json, from_binary] = [json, old.save_exactly().unwrap()].map(|saved| {
        let mut new = Instance::<New>::new();
        new.load(&ctx, 1, saved).unwrap();
        serde_json::from_slice::<Value>(&new.dropped_fields().error.unwrap()).unwrap()
    });
    assert_eq!(from_json, from_binary);
    from_binary
}

#[test]
fn dropped_fields_are_found_at_any_depth_if_they_hold_data() {
    let full = Order {
        lines: vec![line(), line()],
        gifts: [("birthday".to_owned(), line())].into(),
        status: Some(Status::Placed(line())),
        ..order()
    };
    let expected = json!([["gifts.*.note"], ["email", "lines.note", "status.note"]]);
    assert_eq!(dropped::<Bare>(&full), expected);
    assert_eq!(dropped::<Order>(&full), json!([[], []]));
    assert_eq!(dropped::<Bare>(&Order::default()), json!([[], []]));
}

#[test]
fn a_type_that_denies_drops_takes_only_declared_ones() {
    let refused = testing::upgrade::<_, Renamed>(&order()).unwrap_err().message;
    assert!(refused.starts_with("the data in `email` would be dropped"), "{refused}");
    assert!(refused.ends_with("`#[grain(drops(\"email\"))]`"), "{refused}");
    assert_eq!(dropped::<Declared>(&order()), json!([["email"], []]));
}

#[test]
fn a_field_that_is_renamed_or_converted_is_not_dropped() {
    assert_eq!(dropped::<Aliased>(&order()), json!([[], []]));
    assert_eq!(dropped::<Flattened>(&order()), json!([[], []]));
    assert_eq!(dropped::<Converted>(&order()), json!([[], []]));
    // The migration's own type does not read this field.
    let with_lines = Order {
        lines: vec![line()],
        ..order()
    };
    let refused = testing::upgrade::<_, Converted>(&with_lines).unwrap_err().message;
    assert!(refused.starts_with("the data in `lines` would"), "{refused}");
}

/// A hash map as JSON text, which forgets the entry `lost`.
#[derive(Debug, Default)]
struct Packed(HashMap<String, u8>);

impl Serialize for Packed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serde_json::to_string(&self.0).unwrap().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Packed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut map: HashMap<String, u8> = serde_json::from_str(&String::deserialize(deserializer)?).unwrap();
        map.remove("lost");
        Ok(Self(map))
    }
}

/// Confuses day and month.
fn swapped<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(Vec::from_iter(String::deserialize(deserializer)?.rsplit('/')).join("/"))
}

revision!(Doc() { maps: Vec<Packed>, #[serde(deserialize_with = "swapped")] date: String });
revision!(Lenient(skip_save_check) { maps: Vec<Packed>, date: String });

fn doc(copies: usize, keys: &[&str], date: &str) -> Doc {
    let map = |_| Packed(keys.iter().map(|key| ((*key).to_owned(), 1)).collect());
    Doc {
        maps: (0..copies).map(map).collect(),
        date: date.to_owned(),
    }
}

const MANY: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];

#[test]
fn a_value_with_several_encodings_is_saved() {
    for (copies, keys) in [
        (1, &MANY[..2]),
        (2, &MANY[..2]),
        (100, &MANY[..2]),
        (1, &MANY[..]),
        (20, &MANY[..]),
    ] {
        for _ in 0..20 {
            let old = doc(copies, keys, "");
            assert_eq!(testing::upgrade::<_, Doc>(&old).unwrap().maps[0].0, old.maps[0].0);
            testing::save(&old);
        }
    }
}

#[test]
fn a_real_change_next_to_such_a_value_or_inside_it_is_refused_unless_the_check_is_skipped() {
    for (old, field) in [
        (doc(1, &MANY, "01/02"), "date"),
        (doc(0, &[], "01/02"), "date"),
        (doc(1, &[&MANY[..], &["lost"]].concat(), ""), "maps"),
    ] {
        let refused = testing::upgrade::<_, Doc>(&old).unwrap_err().message;
        assert!(
            refused.starts_with(&format!("`{field}` in the state of `doc` would change")),
            "{refused}"
        );
        let as_json = std::panic::catch_unwind(|| testing::save(&old)).unwrap_err();
        assert_eq!(as_json.downcast_ref::<String>(), Some(&refused), "JSON is not to blame");
        assert_eq!(testing::upgrade::<_, Lenient>(&old).unwrap().date, old.date);
    }
}
