//! Undoes a turn in its instance, and makes that possible for a grain that had to be reloaded for a forgotten page.
//!
//! **Not here:** which turns are undone (`granary_grain::turn`), and how pages are restored (`granary_wasm::Occupant`).

use std::sync::atomic::Ordering;

use granary_wasm::Undo;

use crate::activation::grain::Grain;
use crate::activation::resident_instance::ResidentInstance;

/// Returns whether the instance is back in the state of its last kept turn. Otherwise it must be dropped.
pub(super) fn undo_in_place(grain: &Grain, resident: &mut ResidentInstance) -> bool {
    let undo = resident.undo().unwrap_or_else(|error| {
        tracing::error!(grain = %grain.name, %error, "cannot undo a turn in place; reloading the grain");
        Undo::NeedsNewInstance
    });
    if undo == Undo::PageForgotten {
        grain.wants_page_copies.store(true, Ordering::Relaxed);
    }
    undo == Undo::Restored
}

/// Copies the pages of a grain that has just been loaded, if the lack of one has caused the load and the budget has room.
pub(super) fn prepare_undo(grain: &Grain, resident: &mut ResidentInstance) {
    if grain.wants_page_copies.swap(false, Ordering::Relaxed)
        && let Some(_room) = grain.parts.budget.take(resident.forgotten_bytes())
        && let Err(error) = resident.keep_all_pages()
    {
        tracing::error!(grain = %grain.name, %error, "cannot copy a grain's pages; its next failure may reload it");
    }
}
