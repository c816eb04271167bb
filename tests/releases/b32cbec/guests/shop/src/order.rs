//! Orders, each for some pieces of one product.

use granary_sdk::prelude::*;

use crate::Stock;

/// One order for each key.
#[derive(Default, Serialize, Deserialize)]
pub struct Order {
    status: Status,
}

/// How far an order has come.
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

/// Why an order was not placed.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum OrderError {
    /// The order has already been placed.
    #[status(409)]
    AlreadyPlaced,
    /// The stock refused or did not answer.
    #[from]
    Call(CallError),
}

#[grain(name = "shop-order")]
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

    /// Notes that a product which was sold out is available again.
    pub fn back_in_stock(&mut self, product: String) {
        if self.status == Status::Open {
            self.status = Status::BackInStock { product };
        }
    }

    /// How far the order has come.
    #[read]
    pub fn status(&self) -> Status {
        self.status.clone()
    }
}
