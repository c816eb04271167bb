//! Schedules in virtual time. The expected times are worked out from the zones' rules, without a date library.

use std::time::{Duration, UNIX_EPOCH};

use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;
use granary_sdk::testing::{Fail, Host};

/// 2026-01-01T00:00:00Z, when a test begins. Other times here are seconds since then.
const START: u64 = 1_767_225_600;
const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;
/// At 01:00 UTC on 29 March 2026, Berlin's clocks go from 02:00 to 03:00.
const SPRING: u64 = (31 + 28 + 28) * DAY;
/// At 01:00 UTC on 25 October 2026, they go from 03:00 back to 02:00.
const AUTUMN: u64 = 297 * DAY;

#[derive(Default, Serialize, Deserialize)]
pub struct Clock {
    runs: Vec<u64>,
}

#[grain]
impl Clock {
    pub fn after(&mut self, ctx: &Context, name: String, seconds: u64) -> Result<(), EffectError> {
        ctx.schedule::<Self>(name).after(Duration::from_secs(seconds)).tick()
    }

    pub fn at(&mut self, ctx: &Context, unix: u64) -> Result<(), EffectError> {
        ctx.schedule::<Self>("at")
            .at(UNIX_EPOCH + Duration::from_secs(unix))
            .tick()
    }

    pub fn every(&mut self, ctx: &Context, ms: u64) -> Result<(), EffectError> {
        ctx.schedule::<Self>("every").every(Duration::from_millis(ms)).tick()
    }

    pub fn cron(&mut self, ctx: &Context, expression: String, zone: String) -> Result<(), EffectError> {
        ctx.schedule::<Self>("cron").cron(expression, zone).tick()
    }

    pub fn cancel(&mut self, ctx: &Context, name: String) -> Result<bool, EffectError> {
        ctx.cancel_schedule(&name)
    }

    /// Runs again after twice the delay, under the name that started it, and deletes the grain after the fourth run.
    pub fn back_off(&mut self, ctx: &Context, seconds: u64) -> Result<(), EffectError> {
        assert!(ctx.schedules().iter().all(|schedule| schedule.name != "again"));
        self.tick(ctx);
        ctx.schedule::<Self>("again")
            .after(Duration::from_secs(seconds))
            .back_off(2 * seconds)?;
        if self.runs.len() == 4 {
            ctx.delete_self()
        } else {
            Ok(())
        }
    }

    pub fn schedule_trap(&mut self, ctx: &Context) -> Result<(), EffectError> {
        ctx.schedule::<Self>("trap").every(Duration::from_secs(1)).trap()
    }

    pub fn trap(&mut self) {
        panic!("asked to trap");
    }

    pub fn schedule_on_another_type(&mut self, ctx: &Context) -> Result<(), EffectError> {
        ctx.schedule::<Other>("other").after(Duration::ZERO).tick()
    }

    #[internal]
    pub fn tick(&mut self, ctx: &Context) {
        self.runs
            .push(ctx.now().duration_since(UNIX_EPOCH).unwrap().as_secs() - START);
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Other;

#[grain]
impl Other {
    pub fn tick(&mut self) {}
}

fn runs(host: &Host) -> Vec<u64> {
    host.state("a", |clock: &Clock| clock.runs.clone()).unwrap()
}

/// The runs of a Berlin schedule in `hours` hours from `start`, in minutes since `start`.
fn berlin(expression: &str, start: u64, hours: u64) -> Vec<u64> {
    let host = Host::new().with::<Clock>();
    host.advance(Duration::from_secs(start));
    host.grain::<Clock>("a")
        .cron(expression.into(), "Europe/Berlin".into())
        .unwrap();
    host.advance(Duration::from_secs(hours * HOUR));
    runs(&host).into_iter().map(|run| (run - start) / 60).collect()
}

#[test]
fn schedules_run_at_their_times_and_can_be_replaced_cancelled_and_listed() {
    let host = Host::new().with::<Clock>();
    let clock = host.grain::<Clock>("a");
    clock.after("replaced".into(), 1).unwrap();
    clock.after("replaced".into(), 7).unwrap();
    clock.after("cancelled".into(), 2).unwrap();
    assert_eq!(
        [(); 2].map(|()| clock.cancel("cancelled".into()).unwrap()),
        [true, false]
    );
    clock.at(START + 3).unwrap();
    clock.every(5000).unwrap();
    let listed = || -> Vec<_> {
        let schedules = host.schedules::<Clock>("a").into_iter();
        schedules
            .map(|one| (one.name, one.next_ms / 1000 - START, one.every_ms))
            .collect()
    };
    let every = |next| ("every".to_owned(), next, Some(5000));
    assert_eq!(
        listed(),
        [("at".to_owned(), 3, None), every(5), ("replaced".to_owned(), 7, None)]
    );
    host.advance(Duration::from_secs(12));
    assert_eq!(runs(&host), [3, 5, 7, 10]);
    assert_eq!(listed(), [every(15)]);
    clock.at(0).unwrap();
    host.settle();
    assert_eq!(runs(&host), [3, 5, 7, 10, 12], "a time in the past runs immediately");
}

#[test]
fn missed_runs_collapse_and_an_interval_keeps_its_phase() {
    let host = Host::new().with::<Clock>();
    host.grain::<Clock>("a").every(10_000).unwrap();
    host.grain::<Clock>("a").cron("* * * * *".into(), "UTC".into()).unwrap();
    host.jump(Duration::from_secs(215));
    host.advance(Duration::from_secs(25));
    assert_eq!(runs(&host), [215, 215, 220, 230, 240, 240]);
}

#[test]
fn a_time_that_daylight_saving_skips_runs_when_the_gap_ends() {
    assert_eq!(berlin("30 2 * * *", SPRING, 48), [60, 24 * 60 + 30]);
    assert_eq!(berlin("30 2,14 * * *", SPRING, 24), [60, 12 * 60 + 30]);
}

#[test]
fn a_fixed_time_that_daylight_saving_repeats_runs_once() {
    assert_eq!(berlin("30 2 * * *", AUTUMN, 48), [30, 25 * 60 + 30]);
    assert_eq!(berlin("30 * * * *", AUTUMN, 3), [30, 90, 150], "hourly stays hourly");
}

#[test]
fn a_cron_step_may_have_a_start() {
    assert_eq!(berlin("0 5/20 * * * ?", SPRING, 1), [5, 25, 45]);
    assert_eq!(berlin("30 0/1 * * *", AUTUMN, 3), [30, 90, 150]);
}

#[test]
fn a_run_can_reuse_its_name_and_deletion_ends_all_schedules() {
    let host = Host::new().with::<Clock>();
    host.grain::<Clock>("a").every(3_600_000).unwrap();
    host.grain::<Clock>("a").back_off(1).unwrap();
    host.fail_next::<Clock>("a", Fail::Trap);
    host.advance(Duration::from_secs(6));
    assert_eq!(runs(&host), [0, 1, 3]);
    host.advance(Duration::from_secs(DAY));
    assert_eq!(host.state("a", |_: &Clock| ()), None);
    assert_eq!((host.schedules::<Clock>("a"), host.dead_letters()), (vec![], vec![]));
}

#[test]
fn a_run_that_keeps_trapping_is_a_dead_letter_and_the_schedule_continues() {
    let host = Host::new().with::<Clock>();
    host.grain::<Clock>("a").schedule_trap().unwrap();
    host.advance(Duration::from_secs(2));
    assert_eq!(host.dead_letters().len(), 2);
    assert_eq!(host.schedules::<Clock>("a")[0].next_ms, (START + 3) * 1000);
}

#[test]
fn a_bad_schedule_is_refused() {
    let host = Host::new().with::<Clock>().with::<Other>();
    let clock = host.grain::<Clock>("a");
    for (refused, code, cause) in [
        (
            clock.cron("61 * * * *".into(), "UTC".into()),
            "bad_schedule",
            "61 * * * *",
        ),
        (
            clock.cron("0 0 30 2 *".into(), "UTC".into()),
            "bad_schedule",
            "never matches",
        ),
        (
            clock.cron("* * * * *".into(), "Mars/Olympus".into()),
            "bad_schedule",
            "Mars/Olympus",
        ),
        (clock.every(99), "bad_schedule", "100 ms"),
        (clock.after(String::new(), 1), "bad_schedule", "name"),
        (clock.after("never".into(), u64::MAX), "bad_schedule", "9998"),
        (clock.schedule_on_another_type(), "unknown_method", "`::<Self>`"),
    ] {
        let refusal = refused.unwrap_err();
        assert!(
            refusal.code() == code && refusal.to_string().contains(cause),
            "{refusal}"
        );
    }
    assert_eq!(host.schedules::<Clock>("a"), []);
    (0..1024).for_each(|name| clock.after(name.to_string(), 1).unwrap());
    assert_eq!(clock.after("more".into(), 1).unwrap_err().code(), "too_many_schedules");
    assert_eq!(clock.after("0".into(), 2), Ok(()));
}
