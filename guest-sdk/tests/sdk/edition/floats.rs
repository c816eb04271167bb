//! NaN and infinity, which JSON cannot represent.

use std::cell::Cell;
use std::collections::BTreeMap;

use granary_sdk::effects::{EffectError, FetchResult, Request};
use granary_sdk::prelude::*;
use granary_sdk::testing::Host;

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum Reading {
    Ratios {
        by_name: BTreeMap<String, Vec<Option<f32>>>,
    },
}

fn reading(dividend: f32, divisor: f32) -> Reading {
    let by_name = BTreeMap::from([("null".into(), vec![None, Some(dividend / divisor)])]);
    Reading::Ratios { by_name }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Meter;

#[grain(edition = 2)]
#[topic("ratios")]
impl Meter {
    pub fn divide(&mut self, dividend: f32, divisor: f32) -> Reading {
        reading(dividend, divisor)
    }

    pub fn refuse(&mut self) -> Result<(), Reading> {
        Err(reading(0.0, 0.0))
    }

    pub fn announce(&mut self, ctx: &Context) -> Result<(), EffectError> {
        ctx.publish("ratios", &f64::NAN)
    }

    pub fn forward(&mut self, ctx: &Context) -> Vec<Option<String>> {
        let request = Request::post("https://a.example/").json(&f64::NAN);
        let posted = ctx.fetch::<Self>(request).posted().err().map(|error| error.message);
        [forward(ctx), vec![posted]].concat()
    }

    pub fn note(&mut self, _ratio: Option<f64>) {}

    #[callback]
    pub fn posted(&mut self, _result: FetchResult) {}
}

/// Sends NaN to a grain of edition 1 in every way, and returns the errors.
fn forward(ctx: &Context) -> Vec<Option<String>> {
    let untyped = || Call::<()>::new(OldMeter::NAME, "old", "note", &[f64::NAN]);
    let [listed] = ctx.all([ctx.prepare::<OldMeter>("old").note(Some(f64::NAN))]);
    let calls = [
        ctx.grain::<OldMeter>("old").note(Some(f64::NAN)),
        listed,
        ctx.run(untyped()),
    ];
    let sent = ctx.send::<OldMeter>("old").note(Some(f64::NAN));
    let calls = calls
        .into_iter()
        .map(|result| result.err().map(|error| error.to_string()));
    calls.chain([sent.err().map(|error| error.message)]).collect()
}

#[derive(Default, Serialize, Deserialize)]
pub struct OldMeter;

#[grain(edition = 1)]
impl OldMeter {
    pub fn ratio(&mut self) -> Option<f64> {
        Some(f64::NAN)
    }

    pub fn note(&mut self, _ratio: Option<f64>) {}

    pub fn tell_meter(&mut self, ctx: &Context) -> Result<(), CallError> {
        ctx.grain::<Meter>("1").note(Some(f64::NAN))
    }

    pub fn forward(&mut self, ctx: &Context) -> Vec<Option<String>> {
        forward(ctx)
    }

    /// Sends an argument, after a turn of edition 2 on the same thread, and returns how often it was serialized.
    pub fn count_passes(&mut self, ctx: &Context) -> Result<u32, CallError> {
        ctx.grain::<Meter>("1").note(None)?;
        let counted = Counted::default();
        ctx.run(Call::<()>::new(Meter::NAME, "1", "note", &[&counted]))?;
        Ok(counted.0.get())
    }
}

/// Serializes as `null`, which edition 2 examines in a second pass.
#[derive(Default)]
struct Counted(Cell<u32>);

impl Serialize for Counted {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.set(self.0.get() + 1);
        serializer.serialize_none()
    }
}

#[test]
fn edition_1_serializes_an_argument_once() {
    let host = Host::new().with::<Meter>().with::<OldMeter>();
    assert_eq!(host.grain::<OldMeter>("old").count_passes(), Ok(1));
}

#[test]
fn a_result_that_is_not_finite_is_a_trap_that_names_the_method() {
    let host = Host::new().with::<Meter>();
    let meter = host.grain::<Meter>("1");
    assert_eq!(meter.divide(1.0, 2.0), Ok(reading(1.0, 2.0)));
    let prefix = "trap: the result of `divide` cannot be serialized as JSON: JSON cannot represent";
    assert_eq!(meter.divide(0.0, 0.0).unwrap_err().to_string(), format!("{prefix} NaN"));
    assert_eq!(
        meter.divide(-1.0, 0.0).unwrap_err().to_string(),
        format!("{prefix} infinity")
    );
    assert!(
        meter
            .refuse()
            .unwrap_err()
            .to_string()
            .starts_with("trap: the error of `refuse`")
    );
}

#[test]
fn an_event_or_argument_that_is_not_finite_is_refused() {
    let host = Host::new().with::<Meter>();
    let meter = host.grain::<Meter>("1");
    let errors = [
        meter.announce().unwrap_err().to_string(),
        meter.divide(f32::NAN, 1.0).unwrap_err().to_string(),
        host.outside()
            .send::<Meter>("1")
            .divide(f32::NAN, 1.0)
            .unwrap_err()
            .to_string(),
    ];
    for error in errors {
        assert!(error.starts_with("bad_arguments") && error.ends_with("NaN"), "{error}");
    }
}

#[test]
fn the_senders_edition_counts_although_the_receiver_would_accept_null() {
    let host = Host::new().with::<Meter>().with::<OldMeter>();
    for error in host.grain::<Meter>("1").forward().unwrap() {
        assert!(error.as_ref().is_some_and(|error| error.ends_with("NaN")), "{error:?}");
    }
    assert_eq!(host.grain::<OldMeter>("1").forward(), Ok(vec![None; 4]));
    assert_eq!(host.grain::<OldMeter>("1").tell_meter(), Ok(()));
}

#[test]
fn edition_1_still_writes_null() {
    assert_eq!(Host::new().with::<OldMeter>().grain::<OldMeter>("1").ratio(), Ok(None));
}
