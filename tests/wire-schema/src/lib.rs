//! Tests compare the forms of messages with golden files: a form that changes by accident would split a cluster whose
//! hosts are upgraded one by one.
//!
//! `GRANARY_WRITE_GOLDEN=1 cargo test -p granary-host forms` writes the files anew. Read the difference. A variant that
//! was added at the end of a question needs nothing more: older hosts refuse it. Anything else needs a new
//! [`WireVersion`](super::WireVersion), and a translation for hosts of the version before.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_reflection::{ContainerFormat, Samples, Tracer, TracerConfig};

/// The form of some types in serde's model, which is postcard's.
pub(crate) struct Form {
    tracer: Tracer,
    samples: Samples,
}

impl Form {
    pub(crate) fn new() -> Form {
        let config = TracerConfig::default()
            .is_human_readable(false)
            .record_samples_for_structs(true)
            // The last word of a set of slots isn't 0.
            .default_u64_value(1);
        Form {
            tracer: Tracer::new(config),
            samples: Samples::new(),
        }
    }

    /// Gives an example of a type that refuses some values of its form. Before the types that contain it.
    pub(crate) fn example<T: Serialize>(mut self, value: &T) -> Form {
        self.tracer.trace_value(&mut self.samples, value).expect("a form");
        self
    }

    /// Adds a type and what it contains. Each enum in it needs a call of its own.
    pub(crate) fn with<T: DeserializeOwned>(mut self) -> Form {
        self.tracer.trace_type::<T>(&self.samples).expect("a form");
        self
    }

    /// Compares the form with the golden file of this name.
    pub(crate) fn check(self, name: &str) {
        let golden = format!("{}/src/cluster/wire/forms/{name}.txt", env!("CARGO_MANIFEST_DIR"));
        let text = self.text();
        if std::env::var_os("GRANARY_WRITE_GOLDEN").is_some() {
            std::fs::write(&golden, &text).expect("the golden file can be written");
        }
        let expected = std::fs::read_to_string(&golden).unwrap_or_default();
        assert!(text == expected, "not the form in {golden}: see cluster/wire/forms.rs");
    }

    /// A line for each struct, and for each variant of an enum with its number.
    fn text(self) -> String {
        let registry = self.tracer.registry().expect("a form of which nothing is missing");
        let mut lines = Vec::new();
        for (name, format) in registry {
            match format {
                ContainerFormat::Enum(variants) => lines.extend(variants.iter().map(|(number, variant)| {
                    let value = serde_json::to_string(&variant.value).expect("JSON");
                    format!("{name} {number} {} {value}\n", variant.name)
                })),
                other => lines.push(format!("{name} {}\n", serde_json::to_string(&other).expect("JSON"))),
            }
        }
        lines.concat()
    }
}
