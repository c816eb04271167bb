//! Turns a component into the core module that it wraps.
//!
//! `cargo build --target wasm32-wasip2` wraps one core module, which has the only memory, together with small shims
//! that connect its imports. Instantiating that as a component would put resource handles into a table outside the
//! memory, where no commit captures them. So only the core module is kept, and its WASI 0.2 imports become functions of
//! its own ([`link`]). The result is an ordinary module, which hosts of every release can store and run.
//!
//! **Not here:** whether that module is a valid grain ([`check`](super::check)).

mod link;
mod origin;

use std::collections::HashSet;

use wasmparser::{CanonicalFunction, CanonicalOption, Parser, Payload, TypeRef, Validator, WasmFeatures};

use self::origin::Origin;
use super::census::Census;
use super::{HANDLER, ModuleError, WASI};

/// Returns the core module that runs in place of a component, or `None` if the bytes are not a component. The same
/// bytes always give the same module.
pub fn unwrap_component(bytes: &[u8]) -> Result<Option<Vec<u8>>, ModuleError> {
    if !Parser::is_component(bytes) {
        return Ok(None);
    }
    let parts = Parts::read(bytes)?;
    let refuse = |reason: String| ModuleError::Component {
        reason,
        advice: parts.origin.advice(),
    };
    if let Some(reason) = parts.origin.objection() {
        return Err(refuse(reason));
    }
    let (main, census) = parts.main_module().map_err(refuse)?;
    if parts.has_other_strings {
        return Err(refuse("its strings are not UTF-8".to_owned()));
    }
    if census.exported_function(&format!("{HANDLER}call")).is_none() {
        return Err(refuse("it does not export `granary:grain/handler@0.1.0`".to_owned()));
    }
    // Compact imports share one name, which the result would repeat for each. The check judges all other features.
    Validator::new_with_features(WasmFeatures::all() - WasmFeatures::COMPACT_IMPORTS)
        .validate_all(main)
        .map_err(|error| ModuleError::Invalid(error.to_string()))?;
    if let Some(import) = census.imports.iter().find(|import| link::is_missing(import)) {
        return Err(refuse(format!(
            "it imports `{:.100}` `{:.100}`, which the host does not provide",
            import.module, import.name
        )));
    }
    link::link(main, census).map(Some)
}

/// The contents of a component, including those of the components inside it.
#[derive(Default)]
struct Parts<'a> {
    modules: Vec<(&'a [u8], Census<'a>)>,
    has_other_strings: bool,
    origin: Origin,
}

impl<'a> Parts<'a> {
    /// Each one costs memory. Tools that link libraries dynamically make a few dozen.
    const MAX_MODULES: usize = 200;

    fn read(bytes: &'a [u8]) -> Result<Parts<'a>, ModuleError> {
        let invalid = |error: wasmparser::Error| ModuleError::Invalid(error.to_string());
        let mut parts = Parts::default();
        for payload in Parser::new(0).parse_all(bytes) {
            let payload = payload.map_err(invalid)?;
            parts.origin.observe(&payload);
            match payload {
                Payload::ModuleSection { unchecked_range, .. } => {
                    let module = bytes.get(unchecked_range.start as usize..unchecked_range.end as usize);
                    let module = module.ok_or_else(|| ModuleError::Invalid("the component is cut off".to_owned()))?;
                    if parts.modules.len() == Self::MAX_MODULES {
                        return Err(ModuleError::Component {
                            reason: format!("it has more than {} core modules", Self::MAX_MODULES),
                            advice: parts.origin.advice(),
                        });
                    }
                    parts.modules.push((module, Census::take(module)?));
                }
                Payload::ComponentCanonicalSection(functions) => {
                    for function in functions {
                        parts.has_other_strings |= has_other_strings(&function.map_err(invalid)?);
                    }
                }
                _ => {}
            }
        }
        Ok(parts)
    }

    /// The module that has the memory, or why the component cannot do without the others.
    fn main_module(&self) -> Result<(&'a [u8], &Census<'a>), String> {
        let (owners, others): (Vec<_>, Vec<_>) =
            self.modules.iter().partition(|(_, module)| !module.memories.is_empty());
        let [(bytes, main)] = owners[..] else {
            return Err(format!(
                "{} of its core modules have a memory, instead of one",
                owners.len()
            ));
        };
        let preview_1 = main.imports.iter().filter(|import| import.module == WASI);
        let preview_1: HashSet<&str> = preview_1.map(|import| import.name).collect();
        if !others
            .iter()
            .all(|(_, other)| is_shim(other) || is_adapter(other, &preview_1))
        {
            return Err("its code is split over several core modules".to_owned());
        }
        Ok((bytes, main))
    }
}

fn has_other_strings(function: &CanonicalFunction) -> bool {
    let (CanonicalFunction::Lift { options, .. } | CanonicalFunction::Lower { options, .. }) = function else {
        return false;
    };
    let is_other = |option: &CanonicalOption| matches!(option, CanonicalOption::UTF16 | CanonicalOption::CompactUTF16);
    options.iter().any(is_other)
}

/// One shim forwards calls through a table of its own. The others fill that table or call `_initialize`, and have no code.
fn is_shim(module: &Census<'_>) -> bool {
    let forwards = module.imports.is_empty() && module.sections.tables.is_some();
    module.data.is_empty() && module.globals.is_empty() && (forwards || module.bodies.is_empty())
}

/// `cargo component` and `wasm-tools component new --adapt` add a module that implements WASI preview 1 on the main
/// module's memory. The host has preview 1 itself.
fn is_adapter(module: &Census<'_>, preview_1: &HashSet<&str>) -> bool {
    let shares_memory = module
        .imports
        .iter()
        .any(|import| matches!(import.ty, TypeRef::Memory(_)));
    shares_memory && module.exports.iter().any(|export| preview_1.contains(export.name))
}
