//! Renamed methods: `#[formerly]`.

use std::time::Duration;

use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;
use granary_sdk::serde_json::{self, Value, json};
use granary_sdk::testing::Host;

#[derive(Default, Serialize, Deserialize)]
pub struct Job {
    done: u32,
}

#[grain]
impl Job {
    pub fn start(&mut self, ctx: &Context) -> Result<(), EffectError> {
        ctx.schedule::<Self>("end").after(Duration::from_secs(60)).finish(1)
    }

    pub fn finish(&mut self, n: u32) {
        self.done += n;
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Renamed {
    done: u32,
}

#[grain(name = "job")]
impl Renamed {
    #[formerly("finish", "end")]
    pub fn complete(&mut self, n: u32) {
        self.done += n;
    }

    #[read]
    pub fn done(&self) -> u32 {
        self.done
    }

    #[cfg(any())]
    #[formerly("absent")]
    pub fn not_compiled(&mut self) {}
}

#[test]
fn pending_work_and_old_callers_reach_a_renamed_method() {
    let host = Host::new().with::<Job>();
    host.grain::<Job>("a").start().unwrap();
    host.outside().send::<Job>("a").finish(10).unwrap();
    assert!(host.upgrade::<Renamed>().is_empty());
    host.outside().send::<Job>("a").finish(100).unwrap();
    host.grain::<Job>("a").finish(1000).unwrap();
    host.advance(Duration::from_secs(60));
    host.settle();
    assert_eq!(host.grain::<Renamed>("a").done(), Ok(1111));
    assert!(host.dead_letters().is_empty());
}

#[test]
fn the_description_lists_former_names_only_where_there_are_some() {
    let described: Value = serde_json::from_slice(&granary_sdk::describe::json::<Renamed>()).unwrap();
    let mut expected = serde_json::to_value(Renamed::describe()).unwrap();
    expected["edition"] = json!(3);
    expected["methods"][0]["formerly"] = json!(["finish", "end"]);
    assert_eq!(described, expected);
    assert_eq!(Renamed::FORMER_NAMES, [("finish", "complete"), ("end", "complete")]);
}
