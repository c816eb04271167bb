//! The types of jiff 1 have the schemas and the JSON that those of jiff 0.2 had, which deployed revisions rely on.

use std::collections::BTreeMap;

use granary_sdk::prelude::*;
use granary_sdk::schemars::schema_for;
use granary_sdk::serde_json::{self, Value, json};
use granary_sdk::testing::{self, Host};
use jiff::civil::{Date, DateTime, Time};
use jiff::{SignedDuration, Span, Timestamp, ZonedDateTime};

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Times {
    date: Date,
    date_time: DateTime,
    duration: SignedDuration,
    span: Span,
    time: Time,
    #[serde(default)]
    timestamp: Timestamp,
    zoned: ZonedDateTime,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct Diary {
    #[serde(skip_serializing_if = "Option::is_none")]
    opened: Option<Timestamp>,
    days: BTreeMap<Date, Times>,
}

#[grain]
#[topic("opened", event = Timestamp)]
impl Diary {
    pub fn open(&mut self, at: Option<Timestamp>, days: Vec<Date>) -> BTreeMap<Date, Option<Timestamp>> {
        days.into_iter().map(|day| (day, at)).collect()
    }
}

mod own {
    use granary_sdk::prelude::*;

    #[derive(Serialize, JsonSchema)]
    pub struct Time(u8);

    #[derive(Serialize, JsonSchema)]
    pub struct Namesakes {
        own: Vec<Time>,
        #[serde(with = "jiff::fmt::serde::timestamp::second::required")]
        #[schemars(with = "i64")]
        seconds: jiff::Timestamp,
    }

    #[derive(Serialize, JsonSchema)]
    pub struct Generic<Date>(Date);
}

#[test]
fn fields_have_their_formats_and_stay_optional() {
    let schema = schema_for!(Times).to_value();
    for (field, format) in [
        ("date", "date"),
        ("date_time", "partial-date-time"),
        ("duration", "duration"),
        ("span", "duration"),
        ("time", "partial-time"),
        ("timestamp", "date-time"),
        ("zoned", "zoned-date-time"),
    ] {
        assert_eq!(schema["properties"][field]["format"], format);
    }
    assert_eq!(schema["properties"]["timestamp"]["default"], "1970-01-01T00:00:00Z");
    assert_eq!(schema_for!(Diary).to_value()["required"], json!(["days"]));
}

#[test]
fn arguments_results_and_events_have_their_formats() {
    let described = serde_json::to_value(Diary::describe()).unwrap();
    let (method, optional) = (
        &described["methods"][0],
        json!({"type": ["string", "null"], "format": "date-time"}),
    );
    assert_eq!(
        method["params"][0],
        json!({"name": "at", "schema": optional, "required": false})
    );
    assert_eq!(method["params"][1]["schema"]["items"]["format"], "date");
    assert_eq!(method["result"]["additionalProperties"], optional);
    assert_eq!(
        described["topics"][0]["event"],
        json!({"type": "string", "format": "date-time"})
    );

    let host = Host::new().with::<Diary>();
    let reply = host
        .outside()
        .call_raw("diary", "a", "open", br#"["2026-01-02T03:04:05Z",["2026-01-02"]]"#);
    assert_eq!(reply.unwrap(), br#"{"2026-01-02":"2026-01-02T03:04:05Z"}"#);
}

#[test]
fn other_types_with_these_names_keep_their_schemas() {
    let schema = schema_for!(own::Namesakes).to_value();
    assert_eq!(schema["properties"]["own"]["items"]["$ref"], "#/$defs/Time");
    assert_eq!(schema["properties"]["seconds"]["type"], "integer");
    assert_eq!(schema_for!(own::Generic<bool>).to_value()["type"], "boolean");
}

#[test]
fn a_state_keeps_its_text() {
    let state = json!({"days": {"2026-01-02": {
        "date": "2026-01-02",
        "date_time": "2026-01-02T03:04:05.5",
        "duration": "PT25H1.5S",
        "span": "P1Y2DT3H",
        "time": "03:04:05",
        "timestamp": "2026-01-02T03:04:05.000000006Z",
        "zoned": "2026-01-02T03:04:05+01:00[+01:00]",
    }}});
    let loaded: Diary = testing::load(1, &state.to_string()).unwrap();
    let upgraded: Diary = testing::upgrade(&loaded).unwrap();
    assert_eq!(testing::save(&upgraded).parse::<Value>().unwrap(), state);
}
