//! A shop whose summary has values that are equal without being spelled alike.

use std::collections::{HashMap, HashSet};

use granary_sdk::prelude::*;

/// What is known of a shop.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Shop {
    /// Has the schema of a `rust_decimal::Decimal` in a result.
    #[schemars(extend("pattern" = r"^-?\d+(\.\d+)?$"))]
    total: String,
    zip: String,
    visits: u64,
    labels: HashMap<String, String>,
    tags: HashSet<String>,
}

#[grain]
impl Shop {
    /// Replaces everything.
    pub fn set(&mut self, shop: Shop) {
        *self = shop;
    }

    /// Everything.
    #[read]
    pub fn summary(&self) -> Shop {
        self.clone()
    }
}

granary_sdk::export!(Shop);
