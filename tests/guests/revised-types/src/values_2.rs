//! A revision of the type `values` that drops most fields, declares one of them, and accepts unverified states.

use granary_sdk::prelude::*;

/// What is left of the values.
#[derive(Default, Serialize, Deserialize)]
pub struct Values {
    amount: f64,
    short: f32,
    long: u128,
    negative: i128,
    ratio: f64,
    touched: u32,
}

#[grain(name = "values-2", drops("document"), skip_save_check)]
impl Values {
    #[check]
    fn is_positive(&self) -> Result<(), String> {
        log::info!("checking the amount");
        if self.amount < 0.0 {
            return Err(format!("the amount is {}", self.amount));
        }
        Ok(())
    }

    /// The amount.
    #[read]
    pub fn amount(&self) -> f64 {
        self.amount
    }
}
