//! Crates that export several grain types. Each module built from one lists all of them in a custom section.
//!
//! A deploy builds such a crate once for each type. `granary dev` builds one module with all of them, and writes a type's
//! name into each copy. The copies have the same code, so the host also compiles it once.

use std::ops::Range;

use granary_core::id::TYPE_LIMIT;
use wasm_encoder::{CustomSection, Section};
use wasmparser::{Parser, Payload};

use crate::type_name;

/// The environment variable by which the SDK's `export!` selects a module's type.
pub(crate) const SELECTOR: &str = "GRANARY_EXPORT";
/// The environment variable by which it puts all types into the module. SDKs before 0.5.0 ignore it.
pub(crate) const ALL: &str = "GRANARY_EXPORT_ALL";
/// The section where `export!` writes the names, one per line.
const SECTION: &str = "granary:grain/crate-types";
/// The same for the types that have an init hook. It is empty unless the module has all types.
const HOOKS_SECTION: &str = "granary:grain/crate-hooks";
/// Not empty if the module's type has an init hook.
const INIT_SECTION: &str = "granary:grain/init";
/// What a module with all types has in its data until a name replaces it. It is as long as the longest name.
const BLANK: &[u8; TYPE_LIMIT] = b"granary dev writes the name of the module's grain type here....";

/// Removes the list from a module and returns it, sorted; it is empty if the crate has one type. Without the list, a
/// module does not change when a type is added to its crate.
pub(crate) fn take_list(module: &mut Vec<u8>) -> Vec<String> {
    let mut names: Vec<String> = take_section(module, SECTION).lines().map(str::to_owned).collect();
    names.sort();
    names
}

/// Removes the list of the types with an init hook, and returns it.
pub(crate) fn take_hooks(module: &mut Vec<u8>) -> Vec<String> {
    take_section(module, HOOKS_SECTION).lines().map(str::to_owned).collect()
}

/// The module of the type `kind`, which must be a valid name. `None` if `module` was not built with all types.
pub(crate) fn select(module: &[u8], kind: &str) -> Option<Vec<u8>> {
    let (data, _) = find_section(module, |payload| {
        matches!(payload, Payload::DataSection(_)).then_some(())
    })?;
    let at = data.start + memchr::memmem::find(&module[data], BLANK)?;
    let mut module = module.to_vec();
    let name = &mut module[at..at + TYPE_LIMIT];
    name.fill(b' ');
    name[..kind.len()].copy_from_slice(kind.as_bytes());
    let has_hook = take_hooks(&mut module).iter().any(|name| name == kind);
    for (name, data) in [
        (type_name::SECTION, kind),
        (INIT_SECTION, if has_hook { "1" } else { "" }),
    ] {
        take_section(&mut module, name);
        let (name, data) = (name.into(), data.as_bytes().into());
        CustomSection { name, data }.append_to(&mut module);
    }
    Some(module)
}

/// Removes a custom section, and returns its text.
fn take_section(module: &mut Vec<u8>, name: &str) -> String {
    let found = find_section(module, |payload| match payload {
        Payload::CustomSection(custom) if custom.name() == name => {
            Some(String::from_utf8_lossy(custom.data()).into_owned())
        }
        _ => None,
    });
    let (section, text) = found.unwrap_or_default();
    module.drain(section);
    text
}

/// The first section that `read` accepts, including its header.
fn find_section<T>(module: &[u8], read: impl Fn(Payload<'_>) -> Option<T>) -> Option<(Range<usize>, T)> {
    // Sections follow an 8-byte header, each directly after the one before.
    let mut start = 8;
    let mut payloads = Parser::new(0).parse_all(module).map_while(Result::ok);
    payloads.find_map(|payload| {
        let end = payload.as_section()?.1.end as usize;
        let section = std::mem::replace(&mut start, end)..end;
        Some((section, read(payload)?))
    })
}

#[cfg(test)]
mod tests {
    use granary_host::wasm::has_init_hook;
    use wasm_encoder::{ConstExpr, DataSection};

    use super::*;

    const HEADER: &[u8] = b"\0asm\x01\0\0\0";

    fn section(name: &str, data: &str) -> Vec<u8> {
        let header = [0, (1 + name.len() + data.len()) as u8, name.len() as u8];
        [&header, name.as_bytes(), data.as_bytes()].concat()
    }

    #[test]
    fn only_the_list_is_removed() {
        let (before, after) = ([HEADER, &section("a", "1")[..]].concat(), section("b", "2"));
        let mut module = [&before[..], &section(SECTION, "stock\norder\n"), &after].concat();
        assert_eq!(take_list(&mut module), ["order", "stock"]);
        assert_eq!(module, [before, after].concat());
        assert!(take_list(&mut module).is_empty());
        assert!(take_list(&mut b"no module".to_vec()).is_empty());
    }

    #[test]
    fn a_selected_type_has_its_own_name_and_hook() {
        let first = [section(type_name::SECTION, "order"), section(INIT_SECTION, "1")].concat();
        let mut module = [HEADER, &first, &section(HOOKS_SECTION, "order\n")].concat();
        assert_eq!(select(&module, "stock"), None, "an older SDK has built it");
        let mut data = DataSection::new();
        data.active(0, &ConstExpr::i32_const(0), *BLANK);
        data.append_to(&mut module);
        for (kind, has_hook) in [("order", true), ("stock", false), (&"x".repeat(TYPE_LIMIT), false)] {
            let selected = select(&module, kind).unwrap();
            assert_eq!(type_name::written(&selected).as_deref(), Some(kind));
            assert_eq!(has_init_hook(&selected), has_hook);
            assert!(memchr::memmem::find(&selected, format!("{kind:TYPE_LIMIT$}").as_bytes()).is_some());
        }
    }
}
