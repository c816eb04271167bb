//! Accounts that transfer money to one another. Amounts are in cents.
//!
//! A method and everything that it calls commit together, or not at all. So no error or crash can lose or create money.

use std::collections::BTreeSet;
use std::time::Duration;

use granary_sdk::prelude::*;

/// One account for each key.
#[derive(Default, Serialize, Deserialize)]
pub struct Account {
    balance: u64,
}

/// The errors of an account's methods.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum BankError {
    /// Insufficient funds.
    #[status(409)]
    InsufficientFunds { balance: u64 },
    /// The sum is too large.
    Overflow,
    /// A call has failed, or the host refused a schedule.
    #[from]
    Call(CallError),
}

#[grain(name = "bank")]
impl Account {
    /// Deposits an amount and returns the new balance.
    pub fn deposit(&mut self, amount: u64) -> Result<u64, BankError> {
        self.balance = self.balance.checked_add(amount).ok_or(BankError::Overflow)?;
        Ok(self.balance)
    }

    /// Withdraws an amount and returns the new balance.
    pub fn withdraw(&mut self, amount: u64) -> Result<u64, BankError> {
        if amount > self.balance {
            return Err(BankError::InsufficientFunds { balance: self.balance });
        }
        self.balance -= amount;
        Ok(self.balance)
    }

    /// Returns the balance.
    #[read]
    pub fn balance(&self) -> u64 {
        self.balance
    }

    /// Moves money to another account. If the deposit fails, the withdrawal is undone.
    pub fn transfer(&mut self, ctx: &Context, to: String, amount: u64) -> Result<(), BankError> {
        self.withdraw(amount)?;
        ctx.grain::<Account>(to).deposit(amount)?;
        Ok(())
    }

    /// Returns the total of this account and the others at one moment, even while they transfer money.
    #[read]
    #[serializable]
    pub fn audit(&self, ctx: &Context, others: BTreeSet<String>) -> Result<u64, BankError> {
        let mut total = self.balance;
        for key in others.into_iter().filter(|key| key != ctx.key()) {
            let balance = ctx.grain::<Account>(key).balance()?;
            total = total.checked_add(balance).ok_or(BankError::Overflow)?;
        }
        Ok(total)
    }

    /// Repeats a transfer at an interval, replacing any standing order to that account. A transfer that is refused is
    /// skipped.
    pub fn standing_order(&mut self, ctx: &Context, to: String, amount: u64, every_ms: u64) -> Result<(), BankError> {
        let interval = Duration::from_millis(every_ms);
        Ok(ctx.schedule::<Self>(&to).every(interval).transfer(to, amount)?)
    }

    /// Cancels the standing order to an account and returns whether there was one.
    pub fn cancel_standing_order(&mut self, ctx: &Context, to: String) -> Result<bool, BankError> {
        Ok(ctx.cancel_schedule(&to)?)
    }
}

granary_sdk::export!(Account);

#[cfg(test)]
mod tests;
