//! Non-atomic methods that call other grains, for the host's tests of retries.

use std::time::Duration;

use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;

/// Keeps a journal of what has taken effect.
#[derive(Default, Serialize, Deserialize)]
pub struct Payer {
    journal: Vec<String>,
    mode: Mode,
}

/// How `charge` ends.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    #[default]
    Works,
    Traps,
    Declines,
}

/// An error that keeps nothing of its cause.
#[derive(Debug, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum PayError {
    /// The payment has failed.
    Failed,
}

impl From<CallError<String>> for PayError {
    fn from(_: CallError<String>) -> Self {
        Self::Failed
    }
}

// Replies expire before the retries end, so only the record can prevent a second charge.
#[grain(retry_for = "2s", idempotency_window = "1s")]
impl Payer {
    /// A grain whose key starts with `new` sends a message, and then needs `bank`. With `member`, it charges `card` as
    /// `pay` does.
    fn activate(ctx: &Context) -> Result<Self, String> {
        if ctx.key().starts_with("new") {
            ctx.send::<Self>("audit").charge("activated".into())?;
            let charged = ctx.grain::<Self>("bank").charge("opening".into());
            charged.map_err(|error| error.to_string())?;
        }
        if ctx.key().starts_with("member") {
            let charged = ctx.grain::<Self>("card").charge("paid".into());
            charged.map_err(|error| error.to_string())?;
        }
        Ok(Self::default())
    }

    /// Charges `card`, and then through `relay` charges `fee` and `bank`. A `timed` payment names the time.
    #[non_atomic]
    pub fn pay(&mut self, ctx: &Context, timed: bool) -> Result<(), PayError> {
        self.journal.push("begun".into());
        let what = if timed {
            format!("{:?}", ctx.now())
        } else {
            "paid".into()
        };
        ctx.grain::<Self>("card").charge(what)?;
        ctx.grain::<Self>("relay").relay()?;
        self.journal.push("done".into());
        Ok(())
    }

    /// The second half of `pay`.
    #[non_atomic]
    pub fn relay(&mut self, ctx: &Context) -> Result<(), String> {
        self.journal.push("relayed".into());
        for key in ["fee", "bank"] {
            ctx.grain::<Self>(key).charge("paid".into()).map_err(|_| "no")?;
        }
        Ok(())
    }

    /// Charges `bank`, and notes whether that has worked.
    #[non_atomic]
    pub fn try_to_pay(&mut self, ctx: &Context) {
        let is_paid = ctx.grain::<Self>("bank").charge("paid".into()).is_ok();
        self.journal.push(format!("paid: {is_paid}"));
    }

    /// Runs `relay` of another grain, and notes its error and whether it has committed.
    #[non_atomic]
    pub fn watch(&mut self, ctx: &Context, key: String) {
        if let Err(error) = ctx.call_raw(Self::NAME, &key, "relay", b"[]") {
            self.journal.push(format!("{:?}: {error}", error.committed()));
        }
    }

    /// Notes a charge, unless the mode says otherwise.
    pub fn charge(&mut self, what: String) -> Result<(), String> {
        assert!(self.mode != Mode::Traps, "asked to trap");
        if self.mode == Mode::Declines {
            return Err("declined".into());
        }
        self.journal.push(what);
        Ok(())
    }

    /// Charges `bank` or else `card`, and then `fee`.
    #[non_atomic]
    pub fn pay_somehow(&mut self, ctx: &Context) -> Result<(), PayError> {
        let charge = |key| ctx.grain::<Self>(key).charge("paid".into());
        charge("bank").or_else(|_| charge("card"))?;
        Ok(charge("fee")?)
    }

    /// Charges `card` and then `bank`. If that fails, it refunds `card` and passes the failure on.
    #[non_atomic]
    pub fn pay_or_refund(&mut self, ctx: &Context) -> Result<(), CallError<String>> {
        let charge = |key, what: &str| ctx.grain::<Self>(key).charge(what.into());
        charge("card", "paid")?;
        charge("bank", "paid").or_else(|error| charge("card", "refunded").and(Err(error)))
    }

    /// Runs `relay`. If that fails, it refunds `fee` and passes the failure on.
    #[non_atomic]
    pub fn relay_or_refund(&mut self, ctx: &Context) -> Result<(), PayError> {
        let refund = || ctx.grain::<Self>("fee").charge("refunded".into());
        Ok(ctx
            .grain::<Self>("relay")
            .relay()
            .or_else(|error| refund().and(Err(error)))?)
    }

    /// Fails with an error of its own, after a change.
    #[non_atomic]
    pub fn give_up(&mut self) -> Result<(), String> {
        self.journal.push("begun".into());
        Err("gave up".into())
    }

    /// Schedules `pay`.
    pub fn pay_later(&mut self, ctx: &Context) -> Result<(), EffectError> {
        ctx.schedule::<Self>("pay").after(Duration::ZERO).pay(false)
    }

    /// Asks for an interval that the host refuses.
    #[non_atomic]
    pub fn tick_too_fast(&mut self, ctx: &Context) -> Result<(), String> {
        self.journal.push("begun".into());
        Ok(ctx
            .schedule::<Self>("tick")
            .every(Duration::from_millis(50))
            .try_to_pay()?)
    }

    /// Sends itself the same message, for ever.
    pub fn spin(&mut self, ctx: &Context) -> Result<(), EffectError> {
        ctx.send::<Self>(ctx.key()).spin()
    }

    /// Sets how `charge` ends.
    pub fn set_mode(&mut self, mode: Mode) {
        self.mode = mode;
    }

    /// What has taken effect, in order.
    #[read]
    pub fn journal(&self) -> Vec<String> {
        self.journal.clone()
    }
}

granary_sdk::export!(Payer);
