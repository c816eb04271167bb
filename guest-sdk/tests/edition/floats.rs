//! NaN and infinity, which JSON cannot represent.

use std::collections::BTreeMap;

use granary_sdk::effects::EffectError;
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
}

#[derive(Default, Serialize, Deserialize)]
pub struct OldMeter;

#[grain(edition = 1)]
impl OldMeter {
    pub fn ratio(&mut self) -> Option<f64> {
        Some(f64::NAN)
    }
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
fn edition_1_still_writes_null() {
    assert_eq!(Host::new().with::<OldMeter>().grain::<OldMeter>("1").ratio(), Ok(None));
}
