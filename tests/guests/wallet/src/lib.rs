//! The type `wallet`, which the scenarios of all clients call.

use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;
use granary_sdk::tasks::{Task, WaitError};

/// An owner's money.
#[derive(Default, Serialize, Deserialize)]
pub struct Wallet {
    balance: i64,
    account: Option<(Option<String>, String)>,
}

/// The event of a deposit.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Deposit {
    pub amount: i64,
    pub balance: i64,
}

/// A wallet's row.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Account {
    pub owner: Option<String>,
    pub number: String,
    pub balance: i64,
}

/// Why no money was taken.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum Refusal {
    /// The balance is too low.
    #[status(409)]
    Missing { amount: i64 },
    /// The payment was declined.
    Declined,
    /// The wait has failed.
    #[from]
    Failed(CallError),
}

#[grain(name = "wallet")]
#[topic("deposits", event = Deposit, users)]
impl Wallet {
    /// Adds money, and returns the new balance.
    #[users]
    pub fn deposit(&mut self, ctx: &Context, amount: i64) -> Result<i64, EffectError> {
        self.balance += amount;
        let balance = self.balance;
        ctx.publish("deposits", &Deposit { amount, balance })?;
        Ok(balance)
    }

    /// Takes money, and returns the new balance.
    pub fn withdraw(&mut self, amount: i64) -> Result<i64, Refusal> {
        assert!(amount >= 0, "a negative withdrawal");
        if amount > self.balance {
            let amount = amount - self.balance;
            return Err(Refusal::Missing { amount });
        }
        self.balance -= amount;
        Ok(self.balance)
    }

    /// The balance.
    #[read]
    #[users]
    pub fn balance(&self) -> i64 {
        self.balance
    }

    /// What a withdrawal would leave, after a label.
    #[read]
    pub fn left(&self, label: String, from: Option<i64>) -> Result<String, Refusal> {
        match self.balance - from.unwrap_or(0) {
            left @ 0.. => Ok(format!("{label}{left}")),
            left => Err(Refusal::Missing { amount: -left }),
        }
    }

    /// The grain's key.
    #[read]
    pub fn key(&self, ctx: &Context) -> String {
        ctx.key().to_owned()
    }

    /// The balance at an exchange rate.
    #[read]
    pub fn convert(&self, rate: Option<f64>) -> f64 {
        self.balance as f64 * rate.unwrap_or(1.0)
    }

    /// Gives the wallet a row.
    pub fn open(&mut self, owner: Option<String>, number: String) {
        self.account = Some((owner, number));
    }

    /// The wallet's row, once it is open.
    #[row(index(by_owner(owner, balance)), unique(by_number(number)))]
    pub fn row(&self) -> Option<Account> {
        let (owner, number) = self.account.clone()?;
        let balance = self.balance;
        Some(Account { owner, number, balance })
    }

    /// Takes money once `approve` allows it.
    #[task]
    #[users]
    pub async fn pay(task: Task<Self>, amount: i64) -> Result<i64, Refusal> {
        let approved: Result<bool, WaitError> = task.signal("approve").await;
        if !approved? {
            return Err(Refusal::Declined);
        }
        task.with(|wallet| wallet.withdraw(amount))
    }

    /// Answers `pay`.
    #[signal]
    #[users]
    pub fn approve(&mut self, yes: bool) -> bool {
        yes
    }
}

granary_sdk::export!(Wallet);
