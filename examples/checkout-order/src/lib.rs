//! An order: reserves stock, charges a card, and releases the stock if the card is declined or nobody pays.
//!
//! The whole process is the task `fulfil`. Its progress commits at every await, so a crash cannot leave an order stuck.

use std::time::Duration;

use checkout_stock::Stock;
use granary_sdk::effects::Request;
use granary_sdk::prelude::*;
use granary_sdk::serde_json::json;
use granary_sdk::tasks::{Task, WaitError};

/// How long stock is held for an unpaid order, unless the configuration sets `hold-seconds`.
const HOLD_SECONDS: u64 = 15 * 60;
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// One order for each key.
#[derive(Default, Serialize, Deserialize)]
pub struct Order {
    status: Status,
    product: String,
    quantity: u32,
    total_cents: u64,
    /// From `pay` until the task takes it.
    #[serde(default)]
    card: Option<String>,
}

/// The status of an order. `Paid`, `OutOfStock`, `Declined` and `Expired` are final.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum Status {
    #[default]
    New,
    Reserving,
    AwaitingPayment,
    Charging,
    Paid,
    OutOfStock,
    Declined,
    Expired,
}

/// The errors of an order's methods.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum OrderError {
    /// The order's status does not allow this.
    #[status(409)]
    WrongStatus(Status),
    /// The quantity must be positive.
    InvalidQuantity,
    /// The configuration has no `payment-url`.
    #[status(503)]
    NotConfigured,
    /// The host refused a message, or a call or a wait has failed.
    #[from]
    Refused(CallError),
}

#[grain(name = "checkout-order", version = 2, migrate = Self::from_v1)]
impl Order {
    /// Version 1 had no task, so its open orders have to finish on their own code.
    fn from_v1(order: Self) -> Result<Self, String> {
        match order.status {
            Status::Reserving | Status::AwaitingPayment | Status::Charging => Err("the order is still open".into()),
            _ => Ok(order),
        }
    }

    /// Starts to reserve the items. The status becomes `AwaitingPayment` or `OutOfStock`.
    pub fn place(&mut self, ctx: &Context, product: String, quantity: u32) -> Result<Status, OrderError> {
        self.require(Status::New)?;
        if quantity == 0 {
            return Err(OrderError::InvalidQuantity);
        }
        ctx.send::<Self>(ctx.key()).fulfil()?;
        (self.product, self.quantity, self.status) = (product, quantity, Status::Reserving);
        Ok(self.status)
    }

    /// Starts to charge the card. The status becomes `Paid` or `Declined`.
    pub fn pay(&mut self, ctx: &Context, card: String) -> Result<Status, OrderError> {
        self.require(Status::AwaitingPayment)?;
        ctx.config("payment-url").ok_or(OrderError::NotConfigured)?;
        (self.card, self.status) = (Some(card), Status::Charging);
        Ok(self.status)
    }

    /// Returns the order's status.
    #[read]
    pub fn status(&self) -> Status {
        self.status
    }

    /// Takes a placed order to its final status. If it is cancelled before `pay`, the order expires.
    #[task]
    #[internal]
    pub async fn fulfil(task: Task<Self>) -> Result<Status, OrderError> {
        let (stock, quantity) = task.with(|order| (task.grain::<Stock>(&order.product), order.quantity));
        let set_status = |status| task.with(|order| order.status = status);

        let reserved = stock.reserve(quantity).await;
        let Some(total_cents) = reserved.inspect_err(|_| set_status(Status::Expired))? else {
            set_status(Status::OutOfStock);
            return Ok(Status::OutOfStock);
        };
        task.with(|order| (order.total_cents, order.status) = (total_cents, Status::AwaitingPayment));

        // A timeout and a cancellation both leave the order without a card.
        let _ = task
            .timeout(hold_time(&task), task.until(|order| order.card.is_some()))
            .await;
        let status = match task.with(|order| order.card.take()) {
            // Shielded, because only the server's answer tells whether the stock may be released.
            Some(card) => task.shield(charge(&task, &card, total_cents)).await?,
            None => Status::Expired,
        };

        // The status comes first, so that `pay` is refused while the stock is being released.
        set_status(status);
        if status != Status::Paid {
            task.shield(stock.release(quantity)).await?;
        }
        Ok(status)
    }

    fn require(&self, status: Status) -> Result<(), OrderError> {
        if self.status != status {
            return Err(OrderError::WrongStatus(self.status));
        }
        Ok(())
    }
}

fn hold_time(ctx: &Context) -> Duration {
    let seconds = ctx.config("hold-seconds").and_then(|text| text.parse().ok());
    Duration::from_secs(seconds.unwrap_or(HOLD_SECONDS))
}

/// Charges the card until the server gives a definite answer, and returns `Paid` or `Declined`.
async fn charge(task: &Task<Order>, card: &str, cents: u64) -> Result<Status, WaitError> {
    // The host's idempotency key covers only its own retries of one request, whereas this one also covers the loop. It
    // is hex-encoded because a grain's key can contain characters that a header cannot.
    let key: String = task.key().bytes().map(|byte| format!("{byte:02x}")).collect();
    loop {
        let request = Request::post(task.config("payment-url").unwrap_or_default())
            .header("idempotency-key", &key)
            .bearer_secret("payment-token")
            .json(&json!({"order": task.key(), "card": card, "cents": cents}));
        match task.fetch(request).await.map(|response| response.status) {
            Ok(200..300) => return Ok(Status::Paid),
            Ok(402) => return Ok(Status::Declined),
            // The card may have been charged, so keep the stock and retry.
            other => log::warn!("the charge has no definite outcome: {other:?}"),
        }
        task.sleep(RETRY_DELAY).await?;
    }
}

granary_sdk::export!(Order);

#[cfg(test)]
mod tests;
