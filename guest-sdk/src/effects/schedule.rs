//! Named schedules, which run a method of their own grain later or repeatedly.

use std::marker::PhantomData;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::call::CallTo;
use crate::{Call, Context, Grain};

use super::sink::{self, Sink};
use super::{EffectError, millis};

/// A pending schedule, as listed by [`Context::schedules`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(description = "A pending schedule.")]
#[non_exhaustive]
pub struct Schedule {
    /// The schedule's name, unique within its grain.
    pub name: String,
    /// The method that it runs.
    pub method: String,
    /// The Unix time of the next run, in milliseconds.
    pub next_ms: u64,
    /// The interval in milliseconds, if the schedule has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every_ms: Option<u64>,
    /// The cron expression, if it has one. A step from a start is spelled with a range: `5/20` becomes `5-59/20`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time zone of the cron expression.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

impl Schedule {
    /// Returns the time of the next run.
    pub fn next_run(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.next_ms)
    }
}

/// When a schedule runs. The numbers are milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Timing {
    After(u64),
    At(u64),
    Every(u64),
    Cron { expression: String, zone: String },
}

/// The builder state of a schedule that still needs its timing. See [`Context::schedule`].
#[derive(Debug)]
#[must_use = "nothing is scheduled until a timing and a method are chosen: `.after(delay).method()?`"]
pub struct NewSchedule<'c, G> {
    ctx: &'c Context,
    name: String,
    grain: PhantomData<fn() -> G>,
}

impl<'c, G: Grain> NewSchedule<'c, G> {
    /// Runs once, after this delay.
    pub fn after(self, delay: Duration) -> G::MessageMethods<Timed<'c>> {
        self.timed(Timing::After(millis(delay)))
    }

    /// Runs once, at this time. A time in the past runs immediately.
    pub fn at(self, time: SystemTime) -> G::MessageMethods<Timed<'c>> {
        self.timed(Timing::At(time.duration_since(UNIX_EPOCH).map_or(0, millis)))
    }

    /// Runs repeatedly, starting after one interval, which must be at least 100 ms. Missed runs collapse into one, and
    /// a late run does not shift later ones.
    pub fn every(self, interval: Duration) -> G::MessageMethods<Timed<'c>> {
        self.timed(Timing::Every(millis(interval)))
    }

    /// Runs whenever a cron expression matches the local time in an IANA time zone:
    /// `.cron("0 9 * * MON-FRI", "Europe/Berlin")`.
    ///
    /// The expression has five fields, six with seconds first, or seven with the year last. A fixed time that daylight
    /// saving skips runs once when the gap ends, and one that it repeats runs only the first time.
    pub fn cron(self, expression: impl Into<String>, zone: impl Into<String>) -> G::MessageMethods<Timed<'c>> {
        self.timed(Timing::Cron {
            expression: expression.into(),
            zone: zone.into(),
        })
    }

    fn timed(self, timing: Timing) -> G::MessageMethods<Timed<'c>> {
        From::from(Timed {
            ctx: self.ctx,
            to: sink::own_target::<G>(self.ctx),
            name: self.name,
            timing,
        })
    }
}

/// The builder state of a schedule that still needs its method. See [`Context::schedule`].
#[derive(Debug, Clone)]
pub struct Timed<'c> {
    ctx: &'c Context,
    to: CallTo,
    name: String,
    timing: Timing,
}

impl Sink for Timed<'_> {
    fn target(&self) -> &CallTo {
        &self.to
    }

    fn record(&self, call: Call<()>) -> Result<(), EffectError> {
        let schedule = |call| self.ctx.link.schedule(&self.name, &self.timing, call);
        self.ctx.note_effect(sink::own(self.ctx, call).and_then(schedule))
    }
}

impl Context {
    /// Schedules a method of this grain, replacing any schedule of that name.
    ///
    /// Choose a [timing](NewSchedule) on the returned value, and then call the method that is to run. A schedule is
    /// durable and does not keep its grain in memory.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use granary_sdk::effects::EffectError;
    /// use granary_sdk::prelude::*;
    ///
    /// #[derive(Default, Serialize, Deserialize)]
    /// pub struct Cart {
    ///     items: Vec<String>,
    /// }
    ///
    /// #[grain]
    /// impl Cart {
    ///     /// Adds an item and postpones the expiry.
    ///     pub fn add(&mut self, ctx: &Context, item: String) -> Result<(), EffectError> {
    ///         ctx.schedule::<Self>("expiry").after(Duration::from_secs(3600)).expire()?;
    ///         self.items.push(item);
    ///         Ok(())
    ///     }
    ///
    ///     #[internal]
    ///     pub fn expire(&mut self, ctx: &Context) -> Result<(), EffectError> {
    ///         ctx.delete_self()
    ///     }
    /// }
    /// # let host = granary_sdk::testing::Host::new().with::<Cart>();
    /// # host.grain::<Cart>("alice").add("tea".into()).unwrap();
    /// # assert_eq!(host.state("alice", |cart: &Cart| cart.items.len()), Some(1));
    /// # host.advance(Duration::from_secs(3600));
    /// # assert_eq!(host.state("alice", |cart: &Cart| cart.items.len()), None);
    /// ```
    ///
    /// # Errors
    /// The generated method returns an [`EffectError`] such as `bad_schedule`, `too_many_schedules` or
    /// `effect_not_allowed` in a turn that [cannot have effects](crate::effects).
    pub fn schedule<G: Grain>(&self, name: impl Into<String>) -> NewSchedule<'_, G> {
        NewSchedule {
            ctx: self,
            name: name.into(),
            grain: PhantomData,
        }
    }

    /// Cancels a schedule and returns whether it existed.
    ///
    /// # Errors
    /// `effect_not_allowed` in a turn that [cannot have effects](crate::effects).
    pub fn cancel_schedule(&self, name: &str) -> Result<bool, EffectError> {
        self.note_effect(self.link.cancel_schedule(name))
    }

    /// Returns this grain's schedules sorted by name, including this turn's changes. Also works in a read.
    pub fn schedules(&self) -> Vec<Schedule> {
        self.link.schedules()
    }
}
