//! `trader-1` with another field and more methods, one of which its `trade` calls.

use std::time::Duration;

use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;

/// Counts the calls that took effect.
#[derive(Default, Serialize, Deserialize)]
pub struct Trader {
    trades: u64,
    taken: u64,
    #[serde(default)]
    notes: u64,
}

#[grain(name = "trader-2", deny_drops)]
impl Trader {
    /// Like that of `trader-1`, and then calls `annotate`.
    pub fn trade(&mut self, ctx: &Context, peer: String) -> Result<u64, CallError> {
        self.trades += 1;
        let stock = format!("stock-{}", ctx.key());
        ctx.run(Call::<()>::new(&peer, &stock, "take", &(1,)))?;
        ctx.run(Call::<()>::new(&peer, &stock, "annotate", &[(); 0]))?;
        Ok(self.trades)
    }

    /// Like that of `trader-1`, and then calls `annotate`. The key `dear` takes 2.
    #[non_atomic]
    pub fn trade_separately(&mut self, ctx: &Context, peer: String) -> Result<u64, CallError> {
        self.trades += 1;
        let (stock, amount) = (format!("stock-{}", ctx.key()), 1 + u64::from(ctx.key() == "dear"));
        ctx.run(Call::<()>::new(&peer, &stock, "take", &(amount,)))?;
        while ctx.run(Call::<(u64, u64)>::new(&peer, "gate", "counts", &[(); 0]))?.1 == 0 {
            std::thread::sleep(Duration::from_millis(10));
        }
        ctx.run(Call::<()>::new(&peer, &stock, "annotate", &[(); 0]))?;
        Ok(self.trades)
    }

    /// Adds to what was taken.
    pub fn take(&mut self, amount: u64) {
        self.taken += amount;
    }

    /// Writes the new field.
    pub fn annotate(&mut self) {
        self.notes += 1;
    }

    /// Schedules its own `annotate`, and sends one to the same key of the type `peer`, both in an hour.
    pub fn remind(&mut self, ctx: &Context, peer: String) -> Result<(), EffectError> {
        let hour = Duration::from_secs(3600);
        ctx.schedule::<Self>("reminder").after(hour).annotate()?;
        ctx.send_call(Call::<()>::new(&peer, ctx.key(), "annotate", &[(); 0]), hour)
    }

    /// The trades, and the amount taken.
    #[read]
    pub fn counts(&self) -> (u64, u64) {
        (self.trades, self.taken)
    }
}
