//! Lets a module wrap one of its own functions, as the linker's `--wrap` would.
//!
//! The Rust SDK wraps libc's `free` and `realloc` to clear freed memory. A library cannot pass flags to the linker, and a
//! global allocator of its own would conflict with the program's.
//!
//! A wrapper is exported as `granary:grain/wrap#NAME`. It wraps the one function of its own type that it calls: every use
//! of that function outside the wrapper becomes a use of the wrapper. A module must work without this, since older hosts
//! do not do it. So a wrapper that calls several such functions, or none, is ignored.

use std::collections::BTreeSet;

use wasmparser::{ExternalKind, Operator};

use super::census::Census;

const PREFIX: &str = "granary:grain/wrap#";
/// The most wrappers of a module. The rewrite looks through them for each call instruction.
const WRAPPERS: usize = 8;

/// Two functions that the module defines, by their index.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wrap {
    pub(super) wrapper: u32,
    pub(super) wrapped: u32,
}

/// The wrappers of a valid module.
pub(super) fn find(census: &Census<'_>) -> Vec<Wrap> {
    let exports = census.exports.iter();
    let wrappers = exports.filter(|export| export.kind == ExternalKind::Func && export.name.starts_with(PREFIX));
    wrappers
        .take(WRAPPERS)
        .filter_map(|export| wrap(census, export.index))
        .collect()
}

fn wrap(census: &Census<'_>, wrapper: u32) -> Option<Wrap> {
    let body = census
        .bodies
        .get(wrapper.checked_sub(census.imported_functions)? as usize)?;
    let mut callees = BTreeSet::new();
    for operator in body.get_operators_reader().ok()? {
        if let Operator::Call { function_index } | Operator::ReturnCall { function_index } = operator.ok()?
            && census.function_type(function_index) == census.function_type(wrapper)
        {
            callees.insert(function_index);
        }
    }
    let wrapped = callees.pop_first()?;
    (callees.is_empty() && wrapped >= census.imported_functions).then_some(Wrap { wrapper, wrapped })
}
