//! Compares the schemas of peer messages with golden files. An accidental change would split a cluster during a
//! rolling upgrade.
//!
//! `GRANARY_WRITE_GOLDEN=1 cargo xtask test golden_` updates the files; review the diff. Once a `WireVersion` is
//! released, any change but a new RPC needs another one.

mod rpcs;

use std::collections::BTreeSet;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_reflection::{ContainerFormat, Registry, Samples, Tracer, TracerConfig};

/// The schema of some types in serde's model, which is postcard's.
pub struct WireSchema {
    tracer: Tracer,
    samples: Samples,
    /// How to trace the types that were added.
    types: Vec<fn(WireSchema) -> WireSchema>,
    /// A line for each RPC, with its request's tag.
    rpcs: Vec<(u8, String)>,
    /// A line for each response that any RPC may have.
    responses: Vec<String>,
    /// The lines for the types in those.
    message_types: BTreeSet<String>,
}

impl Default for WireSchema {
    fn default() -> WireSchema {
        let config = TracerConfig::default()
            .is_human_readable(false)
            .record_samples_for_structs(true)
            // The last word of a set of slots isn't 0.
            .default_u64_value(1)
            // Grain types and keys are validated.
            .default_string_value("a".to_owned());
        WireSchema {
            tracer: Tracer::new(config),
            samples: Samples::new(),
            types: Vec::new(),
            rpcs: Vec::new(),
            responses: Vec::new(),
            message_types: BTreeSet::new(),
        }
    }
}

impl WireSchema {
    /// Gives an example of a type that refuses some values of its schema. Before the types that contain it.
    pub fn example<T: Serialize>(mut self, value: &T) -> WireSchema {
        self.tracer.trace_value(&mut self.samples, value).expect("a schema");
        self
    }

    /// Adds a type and what it contains. Each enum in it needs a call of its own.
    pub fn with<T: DeserializeOwned>(mut self) -> WireSchema {
        self.tracer.trace_type::<T>(&self.samples).expect("a schema");
        self.types.push(WireSchema::with::<T>);
        self
    }

    /// Compares the schema with the golden file of this name.
    pub fn check(self, name: &str) {
        compare(
            name,
            &text(&self.tracer.registry().expect("a schema of which nothing is missing")),
        );
    }
}

fn compare(name: &str, text: &str) {
    let golden = path(name);
    if is_writing() {
        std::fs::write(&golden, text).expect("the golden file can be written");
    }
    let expected = std::fs::read_to_string(&golden).unwrap_or_default();
    assert!(
        text == expected,
        "the schema differs from {golden}: see tests/wire-schema/src/lib.rs"
    );
}

fn path(name: &str) -> String {
    format!("{}/golden/{name}.txt", env!("CARGO_MANIFEST_DIR"))
}

fn is_writing() -> bool {
    std::env::var_os("GRANARY_WRITE_GOLDEN").is_some()
}

/// A line for each struct, and for each variant of an enum with its number.
fn text(registry: &Registry) -> String {
    let mut lines = Vec::new();
    for (name, format) in registry {
        match format {
            ContainerFormat::Enum(variants) => lines.extend(variants.iter().map(|(number, variant)| {
                let value = serde_json::to_string(&variant.value).expect("JSON");
                format!("{name} {number} {} {value}\n", variant.name)
            })),
            other => lines.push(format!("{name} {}\n", serde_json::to_string(other).expect("JSON"))),
        }
    }
    lines.concat()
}
