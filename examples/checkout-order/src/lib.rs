//! An order: reserves stock, charges a card, and releases the stock if the card is declined or nobody pays.
//!
//! Each step commits its new status together with the message, schedule or request that leads to the next one, so a
//! crash cannot leave an order stuck. Steps that no client waits for use `expect`: a panic undoes the step, and the
//! host retries it or keeps it as a dead letter. `?` on a failed call or effect does the same, but an error of the
//! method's own, such as `NotConfigured`, would commit and leave the order stuck.

use std::time::Duration;

use checkout_stock::Stock;
use granary_sdk::effects::{FetchResult, Request};
use granary_sdk::prelude::*;
use granary_sdk::serde_json::json;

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
    /// The host refused a message or a request.
    #[from]
    Refused(CallError),
}

#[grain(name = "checkout-order", edition = 2)]
impl Order {
    /// Starts to reserve the items. The status becomes `AwaitingPayment` or `OutOfStock`.
    pub fn place(&mut self, ctx: &Context, product: String, quantity: u32) -> Result<Status, OrderError> {
        self.require(Status::New)?;
        if quantity == 0 {
            return Err(OrderError::InvalidQuantity);
        }
        ctx.send::<Stock>(&product).reserve(ctx.key().into(), quantity)?;
        (self.product, self.quantity, self.status) = (product, quantity, Status::Reserving);
        Ok(self.status)
    }

    /// Starts to charge the card. The status becomes `Paid` or `Declined`.
    pub fn pay(&mut self, ctx: &Context, card: String) -> Result<Status, OrderError> {
        self.require(Status::AwaitingPayment)?;
        self.charge(ctx, card)?;
        self.status = Status::Charging;
        ctx.cancel_schedule("expiry")?;
        Ok(self.status)
    }

    /// Returns the order's status.
    #[read]
    pub fn status(&self) -> Status {
        self.status
    }

    /// Receives the result of the reservation: the total price, or `null` if too few items are in stock.
    #[internal]
    pub fn reserved(&mut self, ctx: &Context, total_cents: Option<u64>) {
        let Some(total_cents) = total_cents else {
            self.status = Status::OutOfStock;
            return;
        };
        (self.total_cents, self.status) = (total_cents, Status::AwaitingPayment);
        let seconds = ctx.config("hold-seconds").and_then(|text| text.parse().ok());
        let hold = Duration::from_secs(seconds.unwrap_or(HOLD_SECONDS));
        let scheduled = ctx.schedule::<Self>("expiry").after(hold).abandon(Status::Expired);
        scheduled.expect("the expiry can be scheduled");
    }

    /// Receives the payment server's response.
    #[callback]
    pub fn charged(&mut self, ctx: &Context, card: String, result: FetchResult) {
        match result.map(|response| response.status) {
            Ok(200..300) => self.status = Status::Paid,
            Ok(402) => self.abandon(ctx, Status::Declined),
            // The card may have been charged, so keep the stock and retry.
            other => {
                log::warn!("the outcome of the charge is unknown: {other:?}");
                let scheduled = ctx.schedule::<Self>("retry").after(RETRY_DELAY).retry(card);
                scheduled.expect("the retry can be scheduled");
            }
        }
    }

    /// Retries a charge whose outcome is unknown.
    #[internal]
    pub fn retry(&mut self, ctx: &Context, card: String) {
        self.charge(ctx, card).expect("the payment server is configured");
    }

    /// Ends the order and releases its items.
    #[internal]
    pub fn abandon(&mut self, ctx: &Context, status: Status) {
        let sent = ctx.send::<Stock>(&self.product).release(self.quantity);
        sent.expect("the stock can be released");
        self.status = status;
    }

    fn charge(&self, ctx: &Context, card: String) -> Result<(), OrderError> {
        let url = ctx.config("payment-url").ok_or(OrderError::NotConfigured)?;
        // The host's idempotency key covers only its own retries of one request, whereas this one also covers `retry`.
        // It is hex-encoded because a grain's key can contain characters that a header cannot.
        let key: String = ctx.key().bytes().map(|byte| format!("{byte:02x}")).collect();
        let request = Request::post(url)
            .header("idempotency-key", key)
            .bearer_secret("payment-token")
            .json(&json!({"order": ctx.key(), "card": card, "cents": self.total_cents}));
        ctx.fetch::<Self>(request).charged(card)?;
        Ok(())
    }

    fn require(&self, status: Status) -> Result<(), OrderError> {
        if self.status != status {
            return Err(OrderError::WrongStatus(self.status));
        }
        Ok(())
    }
}

granary_sdk::export!(Order);

#[cfg(test)]
mod tests;
