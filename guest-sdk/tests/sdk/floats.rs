//! NaN and infinity, which JSON cannot represent.

use std::collections::BTreeMap;

use granary_sdk::effects::{EffectError, Request};
use granary_sdk::prelude::*;
use granary_sdk::tasks::Task;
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

#[grain]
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

    /// Sends NaN in every way, and returns the errors.
    pub fn forward(&mut self, ctx: &Context) -> Vec<String> {
        let [listed] = ctx.all([ctx.prepare::<Self>("2").note(Some(f64::NAN))]);
        let results = [
            ctx.grain::<Self>("2").note(Some(f64::NAN)),
            listed,
            ctx.run(Call::new(Self::NAME, "2", "note", &[f64::NAN])),
            ctx.send::<Self>("2").note(Some(f64::NAN)).map_err(CallError::from),
        ];
        results.map(|result| result.unwrap_err().to_string()).into()
    }

    pub fn note(&mut self, _ratio: Option<f64>) {}

    #[task]
    pub async fn post(task: Task<Self>) -> String {
        let request = Request::post("https://a.example/").json(&f64::NAN);
        task.fetch(request).await.unwrap_err().to_string()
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
fn a_grain_cannot_send_nan_although_the_receiver_would_accept_null() {
    let host = Host::new().with::<Meter>();
    let mut errors = host.grain::<Meter>("1").forward().unwrap();
    let post = host.start(host.prepare::<Meter>("1").post()).unwrap();
    errors.push(post.result().unwrap().unwrap());
    for error in errors {
        assert!(error.ends_with("NaN"), "{error}");
    }
}
