//! Lets a module wrap one of its own functions, as the linker's `--wrap` would.
//!
//! The Rust SDK wraps libc's `free` and `realloc` to clear freed memory. A library cannot pass flags to the linker, and a
//! global allocator of its own would conflict with the program's.
//!
//! A wrapper is exported as `granary:grain/wrap#NAME`, beside a stub `granary:grain/wrapped#NAME` that calls only the
//! wrapped function. Every use of that function outside the wrapper becomes a use of the wrapper. The stub is needed
//! because symbols may be stripped, and because the wrapper's own calls depend on compiler settings: the panic of an
//! overflow check has the same type as `free`.
//!
//! A module must work without this, since older hosts do not do it. So a pair that does not fit is ignored.

use std::collections::BTreeSet;

use wasmparser::{ExternalKind, Operator};

use super::census::Census;

const PREFIX: &str = "granary:grain/wrap#";
const STUB_PREFIX: &str = "granary:grain/wrapped#";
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
    let exported = |prefix: &'static str| {
        let functions = census.exports.iter().filter(|export| export.kind == ExternalKind::Func);
        functions.filter_map(move |export| Some((export.name.strip_prefix(prefix)?, export.index)))
    };
    let pair = |(name, wrapper)| {
        let (_, stub) = exported(STUB_PREFIX).find(|(other, _)| *other == name)?;
        wrap(census, wrapper, stub)
    };
    exported(PREFIX).take(WRAPPERS).filter_map(pair).collect()
}

fn wrap(census: &Census<'_>, wrapper: u32, stub: u32) -> Option<Wrap> {
    let mut named = callees(census, stub)?;
    let wrapped = named.pop_first()?;
    let fits = named.is_empty()
        && wrapped >= census.imported_functions
        && census.function_type(wrapped) == census.function_type(wrapper)
        // A call through another function would be redirected to the wrapper, and recurse.
        && callees(census, wrapper)?.contains(&wrapped);
    fits.then_some(Wrap { wrapper, wrapped })
}

/// The functions that `function` calls directly; `None` if it is imported.
fn callees(census: &Census<'_>, function: u32) -> Option<BTreeSet<u32>> {
    let body = census
        .bodies
        .get(function.checked_sub(census.imported_functions)? as usize)?;
    let mut callees = BTreeSet::new();
    for operator in body.get_operators_reader().ok()? {
        if let Operator::Call { function_index } | Operator::ReturnCall { function_index } = operator.ok()? {
            callees.insert(function_index);
        }
    }
    Some(callees)
}
