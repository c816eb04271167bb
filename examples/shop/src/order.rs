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
    /// The call to the stock failed.
    #[from]
    Call(CallError),
}

#[grain(name = "shop-order")]
impl Order {
    /// Reserves the pieces and returns the reservation's ID, or `null` if the product is sold out.
    pub fn place(&mut self, ctx: &Context, product: String, pieces: u32) -> Result<Option<String>, OrderError> {
        if matches!(self.status, Status::Placed { .. }) {
            return Err(OrderError::AlreadyPlaced);
        }
        let (stock, reservation) = (ctx.grain::<Stock>(product), ctx.new_id());
        if !stock.reserve(ctx.key().to_owned(), reservation.clone(), pieces)? {
            // An error would undo the call, and so take the order off the waiting list.
            return Ok(None);
        }
        self.status = Status::Placed {
            reservation: reservation.clone(),
        };
        Ok(Some(reservation))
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
