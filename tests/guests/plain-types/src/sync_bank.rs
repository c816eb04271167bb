//! Accounts that transfer money in transactions, for tests of conflicts, faults and the test kit.
//!
//! Amounts are in cents.

use granary_sdk::prelude::*;

/// One account for each key.
#[derive(Default, Serialize, Deserialize)]
pub struct Account {
    balance: u64,
}

/// Why an account refuses.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum BankError {
    /// Insufficient funds.
    #[status(409)]
    InsufficientFunds { balance: u64 },
    /// The amount must be positive and must not overflow the balance.
    InvalidAmount,
    /// Cannot transfer to the same account.
    SameAccount,
    /// The call to the other account failed.
    #[from]
    Call(CallError),
}

#[grain(name = "sync-bank")]
impl Account {
    /// Adds to the balance and returns the new one.
    pub fn deposit(&mut self, amount: u64) -> Result<u64, BankError> {
        if amount == 0 {
            return Err(BankError::InvalidAmount);
        }
        let sum = self.balance.checked_add(amount);
        self.balance = sum.ok_or(BankError::InvalidAmount)?;
        Ok(self.balance)
    }

    /// Takes from the balance and returns the new one.
    pub fn withdraw(&mut self, amount: u64) -> Result<u64, BankError> {
        if amount == 0 {
            return Err(BankError::InvalidAmount);
        }
        let balance = self.balance;
        let left = balance.checked_sub(amount);
        self.balance = left.ok_or(BankError::InsufficientFunds { balance })?;
        Ok(self.balance)
    }

    /// The balance.
    #[read]
    pub fn balance(&self) -> u64 {
        self.balance
    }

    /// Moves money to another account and returns what's left here.
    pub fn transfer(&mut self, ctx: &Context, to: String, amount: u64) -> Result<u64, BankError> {
        if to == ctx.key() {
            return Err(BankError::SameAccount);
        }
        self.withdraw(amount)?;
        ctx.grain::<Account>(&to).deposit(amount)?;
        Ok(self.balance)
    }
}
