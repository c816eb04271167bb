//! Orders, each for a quantity of one product.

use granary_sdk::prelude::*;

use crate::Stock;

/// One order for each key.
#[derive(Default, Serialize, Deserialize)]
pub struct Order {
    status: Status,
}

/// The status of an order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum Status {
    #[default]
    Open,
    /// A product that was sold out can be ordered again.
    BackInStock {
        product: String,
    },
    Placed {
        reservation: String,
    },
}

/// The errors of placing an order.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum OrderError {
    /// The order has already been placed.
    #[status(409)]
    AlreadyPlaced,
    /// The call to the stock failed or returned an error.
    #[from]
    Call(CallError),
}

#[grain(name = "shop-order", edition = 2)]
impl Order {
    /// Reserves the pieces and returns the reservation's ID.
    pub fn place(&mut self, ctx: &Context, product: String, pieces: u32) -> Result<String, OrderError> {
        if matches!(self.status, Status::Placed { .. }) {
            return Err(OrderError::AlreadyPlaced);
        }
        // A retry with the same idempotency key gets the same ID, so the stock recognizes the call and reserves once.
        let reservation = ctx.new_id();
        ctx.grain::<Stock>(product)
            .reserve(ctx.key().to_owned(), reservation.clone(), pieces)?;
        self.status = Status::Placed {
            reservation: reservation.clone(),
        };
        Ok(reservation)
    }

    /// Records that a sold-out product is available again.
    pub fn back_in_stock(&mut self, product: String) {
        if self.status == Status::Open {
            self.status = Status::BackInStock { product };
        }
    }

    /// Returns the order's status.
    #[read]
    pub fn status(&self) -> Status {
        self.status.clone()
    }
}
