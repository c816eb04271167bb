//! What `#[row]` puts into the description, and the mistakes that only the schema shows.

use granary_sdk::prelude::*;
use granary_sdk::serde_json::{self, Value, json};
use granary_sdk::testing::Host;

use super::grains::{Member, keys};

fn described<G: Grain>() -> Value {
    serde_json::from_slice(&granary_sdk::describe::json::<G>()).unwrap()
}

/// Defines `Subject`, a grain that is its own row, in a module.
macro_rules! subject {
    ($module:ident, $(#[$attribute:meta])* { $($fields:tt)* }, $($indexes:tt)*) => {
        mod $module {
            use super::*;

            #[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
            $(#[$attribute])*
            pub struct Subject { $($fields)* }

            #[grain]
            impl Subject {
                #[row($($indexes)*)]
                pub fn row(&self) -> Self {
                    self.clone()
                }

                pub fn set(&mut self, new: Self) {
                    *self = new;
                }
            }
        }
    };
}

#[test]
fn the_description_has_the_row() {
    let description = described::<Member>();
    let by_team = json!({"match": {"team": "org.teams"}, "fields": ["name", "score"]});
    let own = json!({"match": {"name": "sub"}, "fields": ["note"], "visitors": true});
    let indexes = json!([
        {"name": "by_name", "fields": ["name"], "unique": true},
        {"name": "by_tag", "fields": ["tags"], "users": {"fields": ["tags"]}},
        {"name": "by_team", "fields": ["team", "score"], "users": by_team},
        {"name": "own", "fields": ["name"], "users": own},
    ]);
    assert_eq!(description["row"], json!({"method": "row", "indexes": indexes}));
    assert_eq!(description["methods"][0]["kind"], "read");
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Address {
    city: String,
}

subject!(renamed, #[serde(rename_all = "camelCase")] {
    owner_id: String,
    #[serde(rename = "b")] a: u8,
    #[serde(rename(serialize = "a", deserialize = "a"))] b: u8,
    r#type: bool,
    #[serde(flatten)] address: Address,
}, unique(all(owner_id, a, r#type, "city"), users(owner_id = "sub", fields(a, b, r#type, "city"))));

#[test]
fn fields_are_described_by_their_json_names() {
    let index = &described::<renamed::Subject>()["row"]["indexes"][0];
    assert_eq!(index["fields"], json!(["ownerId", "b", "type", "city"]));
    assert_eq!(
        index["users"],
        json!({"match": {"ownerId": "sub"}, "fields": ["b", "a", "type", "city"]})
    );
    let _valid = Host::new().with::<renamed::Subject>();
}

#[test]
fn every_rule_for_renaming_agrees_with_serde() {
    macro_rules! check {
        ($($module:ident $rule:literal)*) => {$(
            subject!($module, #[serde(rename_all = $rule)] { a_long_2nd_name: u8 }, index(one(a_long_2nd_name)));
            let json = serde_json::to_value($module::Subject::default()).unwrap();
            let name = json.as_object().unwrap().keys().next().unwrap();
            assert_eq!(described::<$module::Subject>()["row"]["indexes"][0]["fields"], json!([name]));
        )*};
    }
    check!(a "lowercase" b "UPPERCASE" c "PascalCase" d "camelCase" e "snake_case");
    check!(f "SCREAMING_SNAKE_CASE" g "kebab-case" h "SCREAMING-KEBAB-CASE");
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub enum Stage {
    /// A comment gives a variant its own schema.
    Open,
    Closed,
}

subject!(typed, {
    stage: Option<Stage>,
    #[schemars(extend("format" = "decimal"))] price: String,
    times: Option<Vec<u8>>,
    #[schemars(extend("format" = "date-time"))] at: String,
}, index(by_stage(stage)), index(by_price(price)), index(by_times(times)), unique(by_time(at)));

#[test]
fn the_schema_decides_the_order() {
    let host = Host::new().with::<typed::Subject>();
    let set = |key, row: Value| {
        host.grain::<typed::Subject>(key)
            .set(serde_json::from_value(row).unwrap())
    };
    set(
        "a",
        json!({"stage": "Open", "price": "10.0", "at": "2026-01-01T12:00:00+05:00", "times": [10]}),
    )
    .unwrap();
    set(
        "b",
        json!({"stage": "Closed", "price": "9.5", "at": "2026-01-01T08:00:00Z", "times": [9]}),
    )
    .unwrap();
    let find = host.find::<typed::Subject>();
    let orders = [find.by_stage(), find.by_price(), find.by_times(), find.by_time()].map(keys);
    assert_eq!(orders, ["ba", "ba", "ba", "ab"]);
    assert!(
        set("c", json!({"price": "1", "at": "2026-01-01T07:00:00Z"}))
            .unwrap_err()
            .is_duplicate()
    );
    assert_eq!(
        set("c", json!({"price": "1", "at": "noon"})).unwrap_err().code(),
        "bad_row"
    );
}

subject!(skipped, { a: u8, #[serde(skip)] b: u8 }, index(one(a), users(fields(a, b))));
subject!(nested, { address: Address }, index(one(address)));
subject!(lists, { a: Vec<u8>, b: Vec<u8> }, index(both(a, b)));

#[test]
#[should_panic = "index `one`: the row has no property `b`"]
fn a_field_must_be_in_the_json() {
    let _ = Host::new().with::<skipped::Subject>();
}

#[test]
#[should_panic = "`address` cannot be indexed"]
fn a_struct_cannot_be_indexed() {
    let _ = Host::new().with::<nested::Subject>();
}

#[test]
#[should_panic = "at most one field may be a list"]
fn an_index_has_at_most_one_list() {
    let _ = Host::new().with::<lists::Subject>();
}
