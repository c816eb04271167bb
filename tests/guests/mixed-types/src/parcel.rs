//! The type `parcel`, with a row and a task. With the feature `second`, this is its revision `parcel-2`, whose row
//! has the country in upper case, and the weight. It also lists the parcels that weigh nothing.

use std::time::Duration;

use granary_sdk::prelude::*;
use granary_sdk::tasks::{Task, WaitError};

/// A parcel on its way.
#[derive(Default, Serialize, Deserialize)]
pub struct Parcel {
    country: String,
    grams: u32,
}

/// What lookups show of a parcel.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Label {
    country: String,
    is_heavy: bool,
    #[cfg(feature = "second")]
    grams: u32,
}

#[grain(name = "parcel")]
impl Parcel {
    /// The parcel's label.
    #[cfg(not(feature = "second"))]
    #[row(index(by_country(country)), index(by_weight(is_heavy)))]
    pub fn row(&self) -> Option<Label> {
        (self.grams > 0).then(|| Label {
            country: self.country.clone(),
            is_heavy: self.grams > 1000,
        })
    }

    /// The parcel's label.
    #[cfg(feature = "second")]
    #[row(version = 2, index(by_country(country)), index(by_weight(is_heavy)))]
    pub fn row(&self) -> Option<Label> {
        Some(Label {
            country: self.country.to_uppercase(),
            is_heavy: self.grams > 1000,
            grams: self.grams,
        })
    }

    /// Sets the destination and the weight.
    pub fn address(&mut self, country: String, grams: u32) {
        *self = Self { country, grams };
    }

    /// Keeps the parcel on its revision for a month.
    #[task]
    pub async fn store(task: Task<Self>) -> Result<(), WaitError> {
        task.sleep(Duration::from_secs(30 * 86_400)).await
    }
}
