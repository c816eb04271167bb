//! The account that these tests share. Its methods change the state before they validate.

use std::time::Duration;

use granary_sdk::prelude::*;
use granary_sdk::tasks::{Task, WaitError};
use granary_sdk::testing::Host;

pub const MINUTE: Duration = Duration::from_secs(60);

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum Refused {
    Overdrawn,
    TooRich,
    #[from]
    Call(CallError),
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Account {
    balance: i64,
    name: Option<String>,
}

#[grain]
#[topic("payments", event = i64)]
impl Account {
    #[row(index(by_balance(balance)), unique(by_name(name)))]
    pub fn row(&self) -> Account {
        self.clone()
    }

    #[read]
    pub fn balance(&self) -> i64 {
        self.balance
    }

    pub fn add(&mut self, cents: i64) -> Result<(), Refused> {
        self.balance += cents;
        match self.balance {
            ..0 => Err(Refused::Overdrawn),
            0..=1000 => Ok(()),
            _ => Err(Refused::TooRich),
        }
    }

    #[non_atomic]
    pub fn add_anyway(&mut self, cents: i64) -> Result<(), Refused> {
        self.add(cents)
    }

    pub fn rename(&mut self, ctx: &Context, name: String, fee: i64) -> Result<(), Refused> {
        ctx.claim::<Self>().by_name(&name)?;
        self.name = Some(name);
        self.add(-fee)
    }

    /// Has one effect of each kind.
    pub fn pay(&mut self, ctx: &Context, cents: i64) -> Result<(), Refused> {
        ctx.send::<Self>("shop").add(cents).unwrap();
        ctx.schedule::<Self>("fee").after(MINUTE).add(-1).unwrap();
        ctx.publish("payments", &cents).unwrap();
        self.add(-cents)
    }

    pub fn subscribe(&mut self, ctx: &Context, cents: i64) {
        ctx.schedule::<Self>("rent").every(MINUTE).add(-cents).unwrap();
    }

    pub fn close(&mut self, ctx: &Context, fee: i64) -> Result<(), Refused> {
        ctx.delete_self().unwrap();
        self.add(-fee)
    }

    /// Credits first, so that its own error has to undo the callees.
    pub fn transfer(&mut self, ctx: &Context, to: Vec<String>, cents: i64) -> Result<(), Refused> {
        for key in to {
            ctx.grain::<Self>(key).add(cents)?;
            self.add(-cents)?;
        }
        Ok(())
    }

    #[non_atomic]
    pub fn transfer_each(&mut self, ctx: &Context, to: Vec<String>, cents: i64) -> Result<(), Refused> {
        self.transfer(ctx, to, cents)
    }

    /// Makes one transfer of `from` for each amount, and returns the outcomes of those that failed.
    pub fn try_transfers(
        &mut self,
        ctx: &Context,
        from: String,
        to: String,
        amounts: Vec<i64>,
    ) -> Vec<granary_sdk::Committed> {
        let attempt = |cents| ctx.grain::<Self>(&from).transfer(vec![to.clone()], cents).err();
        amounts
            .into_iter()
            .filter_map(attempt)
            .map(|error| error.committed())
            .collect()
    }

    pub fn order_payment(&mut self, ctx: &Context, payer: String, fee: i64) -> Result<(), Refused> {
        ctx.grain::<Self>(payer).pay(10)?;
        self.add(-fee)
    }

    pub fn force(&mut self, ctx: &Context, to: String) -> Result<(), Refused> {
        self.add(-1)?;
        Ok(ctx.grain::<Self>(to).add_anyway(1)?)
    }

    pub fn double(&mut self, ctx: &Context, key: String) -> Result<(), Refused> {
        let other = ctx.grain::<Self>(key);
        Ok(other.add(other.balance()?)?)
    }

    #[read]
    #[serializable]
    pub fn total(&self, ctx: &Context, keys: Vec<String>) -> Result<i64, CallError> {
        keys.iter().map(|key| ctx.grain::<Self>(key).balance()).sum()
    }

    #[task]
    pub async fn await_deposit(task: Task<Self>) -> Result<(i64, i64), WaitError> {
        let cents = task.signal("deposit").await?;
        Ok((cents, task.with(|account| account.balance)))
    }

    #[signal]
    pub fn deposit(&mut self, cents: i64) -> Result<(), Refused> {
        self.add(cents)
    }

    #[task]
    pub async fn add_in_a_step(task: Task<Self>, cents: i64) -> Result<(), Refused> {
        assert_ne!(cents, 0, "nothing to add");
        task.with(|account| account.add(cents))
    }

    #[task]
    pub async fn collect(task: Task<Self>, from: String, cents: i64) -> Option<granary_sdk::Committed> {
        let paid = task.grain::<Self>(from).transfer(vec!["b".into()], cents).await;
        paid.err().map(|error| error.committed())
    }
}

/// Gives the accounts `a` and `b` 100 each.
pub fn bank(host: Host) -> Host {
    let host = host.with::<Account>();
    for key in ["a", "b"] {
        host.grain::<Account>(key).add(100).unwrap();
    }
    host
}

pub fn balances<const N: usize>(host: &Host, keys: [&str; N]) -> [i64; N] {
    keys.map(|key| host.grain::<Account>(key).balance().unwrap())
}
