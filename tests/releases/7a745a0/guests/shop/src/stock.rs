//! The stock of each product.

use std::collections::{BTreeMap, BTreeSet};

use granary_sdk::prelude::*;

use crate::Order;

/// A turn can make this many calls concurrently.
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

/// The errors of a reservation.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum StockError {
    /// There are not enough pieces in stock.
    #[status(409)]
    SoldOut { free: u32 },
}

#[grain(name = "shop-stock", edition = 2)]
impl Stock {
    /// Reserves pieces for an order. If there are too few, the order is notified of the next delivery.
    pub fn reserve(&mut self, order: String, reservation: String, pieces: u32) -> Result<(), StockError> {
        if pieces > self.free {
            if self.waiting.len() < MAX_WAITING {
                self.waiting.insert(order);
            }
            return Err(StockError::SoldOut { free: self.free });
        }
        self.free -= pieces;
        self.reserved.insert(reservation, pieces);
        Ok(())
    }

    /// Adds pieces, notifies the waiting orders and returns how many pieces are free.
    pub fn restock(&mut self, ctx: &Context, pieces: u32) -> u32 {
        self.free += pieces;
        let notify = |order| ctx.prepare::<Order>(order).back_in_stock(ctx.key().to_owned());
        let mut replies = ctx.all(self.waiting.iter().map(notify).collect::<Vec<_>>()).into_iter();
        // An order that could not be notified keeps waiting.
        self.waiting
            .retain(|_| replies.next().is_some_and(|reply| reply.is_err()));
        self.free
    }

    /// Returns how many pieces can be reserved.
    #[read]
    pub fn free(&self) -> u32 {
        self.free
    }
}
