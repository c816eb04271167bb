//! Source code written for earlier SDK releases still compiles and works.
//!
//! This crate depends on `log` directly, so it also checks that the prelude's `log` is not ambiguous.

use granary_sdk::prelude::*;
use granary_sdk::testing::{self, Host};
use serde_json::value::RawValue;

const JSON: &str = r#"{"body":{ "b": 1.10, "a": [] }}"#;

#[derive(Default, Serialize, Deserialize)]
pub struct Document {
    body: Box<RawValue>,
}

#[grain]
impl Document {
    pub fn touch(&mut self) {
        log::write(log::Level::Warn, format_args!("function"));
        log::log!(log::Level::Info, "macro");
        granary_sdk::log::write(log::Level::Debug, format_args!("full path"));
    }

    pub fn own_module(&mut self) -> u8 {
        mod log {
            pub(super) fn write() -> u8 {
                7
            }
        }
        log::write()
    }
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

#[test]
fn log_write_works_beside_the_log_crate() {
    use granary_sdk::log::{self, Level};

    let host = Host::new().with::<Document>();
    host.grain::<Document>("a").touch().unwrap();
    assert_eq!(host.grain::<Document>("a").own_module(), Ok(7));
    log::write(Level::Trace, format_args!("imported"));
    log::error!("imported macro");
    let expected = [
        (Level::Warn, "function"),
        (Level::Info, "macro"),
        (Level::Debug, "full path"),
        (Level::Trace, "imported"),
        (Level::Error, "imported macro"),
    ];
    assert_eq!(
        testing::take_logs(),
        expected.map(|(level, text)| (level, text.to_owned()))
    );
}

#[test]
fn fail_next_takes_a_borrowed_string() {
    let host = Host::new().with::<Document>();
    let code = String::from("mailbox_full");
    host.fail_next::<Document>("a", &code);
    assert_eq!(host.grain::<Document>("a").touch().unwrap_err().code(), code);
}
