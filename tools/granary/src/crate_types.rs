//! Crates that export several grain types. Each module built from one lists all of them in a custom section.

use wasmparser::{Parser, Payload};

/// The environment variable by which the SDK's `export!` selects a module's type.
pub(crate) const SELECTOR: &str = "GRANARY_EXPORT";
/// The section where `export!` writes the names, one per line.
const SECTION: &str = "granary:grain/crate-types";

/// Removes the list from a module and returns it, sorted; it is empty if the crate has one type. Without the list, a
/// module does not change when a type is added to its crate.
pub(crate) fn take_list(module: &mut Vec<u8>) -> Vec<String> {
    // Sections follow an 8-byte header, each directly after the one before.
    let mut start = 8;
    let found = Parser::new(0)
        .parse_all(module)
        .map_while(Result::ok)
        .find_map(|payload| {
            let end = payload.as_section()?.1.end;
            let section = std::mem::replace(&mut start, end)..end;
            match payload {
                Payload::CustomSection(custom) if custom.name() == SECTION => {
                    Some((section, String::from_utf8_lossy(custom.data()).into_owned()))
                }
                _ => None,
            }
        });
    let Some((section, list)) = found else {
        return Vec::new();
    };
    module.drain(section);
    let mut names: Vec<String> = list.lines().map(str::to_owned).collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn section(name: &str, data: &str) -> Vec<u8> {
        let header = [0, (1 + name.len() + data.len()) as u8, name.len() as u8];
        [&header, name.as_bytes(), data.as_bytes()].concat()
    }

    #[test]
    fn only_the_list_is_removed() {
        let (before, after) = ([b"\0asm\x01\0\0\0", &section("a", "1")[..]].concat(), section("b", "2"));
        let mut module = [&before[..], &section(SECTION, "stock\norder\n"), &after].concat();
        assert_eq!(take_list(&mut module), ["order", "stock"]);
        assert_eq!(module, [before, after].concat());
        assert!(take_list(&mut module).is_empty());
        assert!(take_list(&mut b"no module".to_vec()).is_empty());
    }
}
