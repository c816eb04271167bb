//! Breaks the product's rules, which is possible only with the feature `mutations`.

use granary_grain::rules as grain;
use granary_protocol::replication::mutation::{Mutation, Rules};
use granary_protocol::rows::rules as rows;

#[cfg(not(feature = "mutations"))]
const NO_FEATURE: &str =
    "breaking a rule needs the feature `mutations`: use `cargo xtask simulate`, or name the test `slow_...`";

/// All rules of replication but one.
pub(crate) fn rules_but(mutation: Mutation) -> Rules {
    #[cfg(feature = "mutations")]
    return Rules::but(mutation);
    #[cfg(not(feature = "mutations"))]
    panic!("{mutation:?}: {NO_FEATURE}")
}

/// Breaks these rules on this thread, and no others.
pub(crate) fn break_on_this_thread(of_grain: Option<grain::Rule>, of_rows: Option<rows::Rule>) {
    #[cfg(feature = "mutations")]
    {
        grain::BROKEN.set(of_grain);
        rows::BROKEN.set(of_rows);
    }
    #[cfg(not(feature = "mutations"))]
    assert!(of_grain.is_none() && of_rows.is_none(), "{NO_FEATURE}");
}
