//! The stock of a product, from which orders reserve items. A task's calls take effect exactly once, so a plain count
//! needs no deduplication.

use granary_sdk::prelude::*;

/// The stock of one product for each key.
#[derive(Default, Serialize, Deserialize)]
pub struct Stock {
    available: u32,
    price_cents: u32,
}

#[grain(name = "checkout-stock")]
impl Stock {
    /// Adds items, sets the unit price, and returns how many are available.
    pub fn restock(&mut self, quantity: u32, price_cents: u32) -> u32 {
        self.price_cents = price_cents;
        self.release(quantity);
        self.available
    }

    /// Returns how many items are neither reserved nor sold.
    #[read]
    pub fn available(&self) -> u32 {
        self.available
    }

    /// Reserves items and returns their total price, or `null` if too few are available.
    #[internal]
    pub fn reserve(&mut self, quantity: u32) -> Option<u64> {
        self.available = self.available.checked_sub(quantity)?;
        Some(u64::from(quantity) * u64::from(self.price_cents))
    }

    /// Returns the items of an unpaid order to the stock.
    #[internal]
    pub fn release(&mut self, quantity: u32) {
        self.available = self.available.saturating_add(quantity);
    }
}

#[cfg(feature = "export")]
granary_sdk::export!(Stock);
