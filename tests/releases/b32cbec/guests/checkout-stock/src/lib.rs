//! The stock of a product, from which orders reserve. Messages take effect exactly once, so a count is all it needs.

use std::time::Duration;

use granary_sdk::prelude::*;

/// The stock of one product for each key.
#[derive(Default, Serialize, Deserialize)]
pub struct Stock {
    available: u32,
    price_cents: u32,
}

#[grain(name = "checkout-stock")]
impl Stock {
    /// Adds items, sets the price of one, and returns how many are available.
    pub fn restock(&mut self, quantity: u32, price_cents: u32) -> u32 {
        self.price_cents = price_cents;
        self.release(quantity);
        self.available
    }

    /// How many items are neither reserved nor sold.
    #[read]
    pub fn available(&self) -> u32 {
        self.available
    }

    /// Sets items aside and tells the order their total price, or `null` if there are too few.
    #[internal]
    pub fn reserve(&mut self, ctx: &Context, order: String, quantity: u32) {
        let mut total_cents = None;
        if quantity <= self.available {
            self.available -= quantity;
            total_cents = Some(u64::from(quantity) * u64::from(self.price_cents));
        }
        // By name, because the order's crate depends on this one.
        let answer: Call<()> = Call::new("checkout-order", &order, "reserved", &[total_cents]);
        // A panic undoes the reservation, and the host delivers the message again.
        ctx.send_call(answer, Duration::ZERO)
            .expect("the order can be answered");
    }

    /// Takes back the items of an order that was not paid.
    #[internal]
    pub fn release(&mut self, quantity: u32) {
        self.available = self.available.saturating_add(quantity);
    }
}

#[cfg(feature = "export")]
granary_sdk::export!(Stock);
