//! Accounts that transfer money to one another by messages. Amounts are in cents.
//!
//! A message is part of its sender's commit and takes effect exactly once. So no crash can lose or create money, and
//! opposing transfers cannot deadlock.

use std::time::Duration;

use granary_sdk::prelude::*;

/// One account for each key.
#[derive(Default, Serialize, Deserialize)]
pub struct Account {
    balance: u64,
    /// Sent, but not yet confirmed by the recipients.
    in_doubt: u64,
}

/// The errors of an account's methods.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum BankError {
    /// Insufficient funds.
    #[status(409)]
    InsufficientFunds { balance: u64 },
    /// The amount must be positive and must not overflow the balance.
    InvalidAmount,
    /// Cannot transfer to the same account.
    SameAccount,
    /// The host refused a message or a schedule.
    #[from]
    Call(CallError),
}

#[grain(name = "bank")]
impl Account {
    /// Deposits an amount and returns the new balance.
    pub fn deposit(&mut self, amount: u64) -> Result<u64, BankError> {
        self.credit(amount)
    }

    /// Withdraws an amount and returns the new balance.
    pub fn withdraw(&mut self, amount: u64) -> Result<u64, BankError> {
        let balance = self.balance;
        if amount == 0 {
            return Err(BankError::InvalidAmount);
        }
        self.balance = balance
            .checked_sub(amount)
            .ok_or(BankError::InsufficientFunds { balance })?;
        Ok(self.balance)
    }

    /// Returns the balance.
    #[read]
    pub fn balance(&self) -> u64 {
        self.balance
    }

    /// Returns the total of this account's transfers that their recipients have not yet confirmed.
    #[read]
    pub fn in_doubt(&self) -> u64 {
        self.in_doubt
    }

    /// Sends money to another account and returns the remaining balance.
    pub fn transfer(&mut self, ctx: &Context, to: String, amount: u64) -> Result<u64, BankError> {
        if to == ctx.key() {
            return Err(BankError::SameAccount);
        }
        self.withdraw(amount)?;
        self.in_doubt += amount;
        ctx.send::<Account>(to).receive(ctx.key().into(), amount)?;
        Ok(self.balance)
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

    /// Credits a transfer, unless the balance would overflow, and notifies the sender.
    #[internal]
    pub fn receive(&mut self, ctx: &Context, from: String, amount: u64) -> Result<(), BankError> {
        let accepted = self.credit(amount).is_ok();
        Ok(ctx.send::<Account>(from).confirm(amount, accepted)?)
    }

    /// Completes a transfer, and refunds the money if it was not accepted.
    #[internal]
    pub fn confirm(&mut self, amount: u64, accepted: bool) {
        // An account that was deleted meanwhile has nothing in doubt.
        self.in_doubt = self.in_doubt.saturating_sub(amount);
        if !accepted {
            self.balance = self.balance.saturating_add(amount);
        }
    }

    /// Changes nothing if it fails, so that `receive` may go on.
    fn credit(&mut self, amount: u64) -> Result<u64, BankError> {
        // Leave room for refunds of pending transfers.
        let room = (u64::MAX - self.balance).saturating_sub(self.in_doubt);
        if amount == 0 || amount > room {
            return Err(BankError::InvalidAmount);
        }
        self.balance += amount;
        Ok(self.balance)
    }
}

granary_sdk::export!(Account);
