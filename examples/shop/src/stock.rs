//! The stock of each product.

use std::collections::{BTreeMap, BTreeSet};

use granary_sdk::prelude::*;

use crate::Order;

/// Bounds the messages that one delivery sends.
const MAX_WAITING: usize = 256;

/// The stock of one product for each key.
#[derive(Default, Serialize, Deserialize)]
pub struct Stock {
    free: u32,
    /// Pieces by reservation ID.
    reserved: BTreeMap<String, u32>,
    /// Orders that found the product sold out.
    waiting: BTreeSet<String>,
}

#[grain(name = "shop-stock")]
impl Stock {
    /// Reserves pieces for an order. If there are too few, returns `false` and notifies the order of the next delivery.
    pub fn reserve(&mut self, order: String, reservation: String, pieces: u32) -> bool {
        if pieces > self.free {
            if self.waiting.len() < MAX_WAITING {
                self.waiting.insert(order);
            }
            // Not an error, which would undo the entry in the waiting list.
            return false;
        }
        self.free -= pieces;
        self.reserved.insert(reservation, pieces);
        true
    }

    /// Adds pieces, notifies the waiting orders and returns how many pieces are free.
    pub fn restock(&mut self, ctx: &Context, pieces: u32) -> Result<u32, CallError> {
        self.free += pieces;
        // Calls would hold all these orders, and keep the stock waiting for each.
        for order in std::mem::take(&mut self.waiting) {
            ctx.send::<Order>(order).back_in_stock(ctx.key().to_owned())?;
        }
        Ok(self.free)
    }

    /// Returns how many pieces can be reserved.
    #[read]
    pub fn free(&self) -> u32 {
        self.free
    }
}
