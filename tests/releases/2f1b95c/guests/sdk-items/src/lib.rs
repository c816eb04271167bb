//! Uses `log::write` and `SavedState::json` with the signatures they had in this release.

use granary_sdk::log;
use granary_sdk::prelude::*;

pub fn saved_json(saved: &SavedState) -> &[u8] {
    log::write(log::Level::Info, format_args!("migrating {}", saved.key()));
    granary_sdk::log::write(granary_sdk::log::Level::Debug, format_args!("by its full path"));
    saved.json()
}
