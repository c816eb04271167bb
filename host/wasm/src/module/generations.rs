//! The custom section in which a deployed module carries the generations of its row's properties.
//!
//! So they are replicated, backed up and rolled back with their revision. A module without generations is stored as uploaded.

use granary_core::rows::generations::Generations;
use wasm_encoder::{CustomSection, Section};
use wasmparser::{Parser, Payload};

const NAME: &str = "granary:generations";

/// A module as it was uploaded, and the generations that a deploy has added to it.
pub fn split_generations(module: &[u8]) -> (&[u8], Generations) {
    let payloads = Parser::new(0).parse_all(module).map_while(Result::ok);
    let mut sections = payloads.filter_map(|payload| match payload {
        Payload::CustomSection(section) if section.name() == NAME => serde_json::from_slice(section.data()).ok(),
        _ => None,
    });
    let split = |generations: Generations| Some((module.strip_suffix(&section(&generations)[..])?, generations));
    sections.find_map(split).unwrap_or((module, Generations::new()))
}

/// The module that is stored for an upload.
pub fn with_generations(upload: &[u8], generations: &Generations) -> Vec<u8> {
    [upload, &section(generations)].concat()
}

fn section(generations: &Generations) -> Vec<u8> {
    let mut bytes = Vec::new();
    if !generations.is_empty() {
        let data = serde_json::to_vec(generations).expect("texts and numbers are JSON");
        let (name, data) = (NAME.into(), data.into());
        CustomSection { name, data }.append_to(&mut bytes);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generations_are_added_and_taken_off_again() {
        let upload = wasm_encoder::Module::new().finish();
        assert_eq!(with_generations(&upload, &Generations::new()), upload);
        let generations = Generations::from([("email".to_owned(), 7)]);
        let module = with_generations(&upload, &generations);
        wasmparser::validate(&module).unwrap();
        assert_eq!(split_generations(&module), (&upload[..], generations));
        let cut = &module[..module.len() - 1];
        assert_eq!(split_generations(cut), (cut, Generations::new()));
    }
}
