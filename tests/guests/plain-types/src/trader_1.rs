//! Deployed as the types `left` and `right`, which call each other, for the host's tests of deploys.

use std::time::Duration;

use granary_sdk::prelude::*;

/// Counts the calls that took effect.
#[derive(Default, Serialize, Deserialize)]
pub struct Trader {
    trades: u64,
    taken: u64,
}

#[grain(name = "trader-1", deny_drops)]
impl Trader {
    /// Takes 1 from the grain `stock-KEY` of the type `peer`.
    pub fn trade(&mut self, ctx: &Context, peer: String) -> Result<u64, CallError> {
        self.trades += 1;
        ctx.run(Call::<()>::new(&peer, &format!("stock-{}", ctx.key()), "take", &(1,)))?;
        Ok(self.trades)
    }

    /// Like `trade`, but commits its `take` at once, and then waits until the peer's grain `gate` has had one.
    #[non_atomic]
    pub fn trade_separately(&mut self, ctx: &Context, peer: String) -> Result<u64, CallError> {
        let trades = self.trade(ctx, peer.clone())?;
        while ctx.run(Call::<(u64, u64)>::new(&peer, "gate", "counts", &[(); 0]))?.1 == 0 {
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(trades)
    }

    /// Adds to what was taken.
    pub fn take(&mut self, amount: u64) {
        self.taken += amount;
    }

    /// The trades, and the amount taken.
    #[read]
    pub fn counts(&self) -> (u64, u64) {
        (self.trades, self.taken)
    }
}
