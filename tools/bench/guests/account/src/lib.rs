//! An account without a row, for the benchmark of transfers.

use granary_sdk::prelude::*;

/// An account.
#[derive(Default, Serialize, Deserialize)]
pub struct Account {
    cents: u64,
    transfers: u64,
}

#[grain]
impl Account {
    /// Adds to the balance.
    pub fn deposit(&mut self, cents: u64) {
        self.cents += cents;
    }

    /// Moves money to another account.
    pub fn transfer(&mut self, ctx: &Context, to: String, cents: u64) -> Result<(), String> {
        self.cents = self.cents.checked_sub(cents).ok_or("insufficient funds")?;
        self.transfers += 1;
        ctx.grain::<Self>(to).deposit(cents).map_err(|error| error.to_string())
    }

    /// The balance, and the number of transfers from this account.
    #[read]
    pub fn statement(&self) -> (u64, u64) {
        (self.cents, self.transfers)
    }
}

granary_sdk::export!(Account);
