//! An outlet whose summary has values that are equal without being spelled alike.

use std::collections::{HashMap, HashSet};

use granary_sdk::prelude::*;

/// What is known of an outlet.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Outlet {
    /// Has the schema of a `rust_decimal::Decimal` in a result.
    #[schemars(extend("pattern" = r"^-?\d+(\.\d+)?$"))]
    total: String,
    zip: String,
    visits: u64,
    labels: HashMap<String, String>,
    tags: HashSet<String>,
}

#[grain]
impl Outlet {
    /// Replaces everything.
    pub fn set(&mut self, outlet: Outlet) {
        *self = outlet;
    }

    /// Everything.
    #[read]
    pub fn summary(&self) -> Outlet {
        self.clone()
    }
}
