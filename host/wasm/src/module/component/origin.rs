//! Recognizes the tool that made a component, so that a refusal says what to do with that tool.

use wasmparser::{KnownCustom, Payload};

/// What a component reveals about how it was made.
#[derive(Debug, Default)]
pub(super) struct Origin {
    tool: Option<Tool>,
    is_command: bool,
    is_http_server: bool,
}

/// In rising precedence: the toolchains of other languages are written in Rust or link C libraries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Tool {
    C,
    Rust,
    TinyGo,
    Composer,
    JavaScript,
    Python,
}

/// Names in a `producers` section, in lower case.
const PRODUCERS: [(&str, Tool); 8] = [
    ("clang", Tool::C),
    ("rustc", Tool::Rust),
    ("tinygo", Tool::TinyGo),
    ("wac-graph", Tool::Composer),
    ("wac-parser", Tool::Composer),
    ("wasm-compose", Tool::Composer),
    ("componentizejs", Tool::JavaScript),
    ("componentize-py", Tool::Python),
];

impl Origin {
    /// Takes note of a section at any depth. Malformed custom sections only make the advice less specific.
    pub(super) fn observe(&mut self, payload: &Payload<'_>) {
        match payload {
            Payload::CustomSection(section) => {
                let KnownCustom::Producers(fields) = section.as_known() else {
                    return;
                };
                let values = fields.into_iter().map_while(Result::ok);
                for value in values.flat_map(|field| field.values.into_iter().map_while(Result::ok)) {
                    let known = PRODUCERS.iter().find(|(name, _)| value.name.eq_ignore_ascii_case(name));
                    self.tool = self.tool.max(known.map(|(_, tool)| *tool));
                }
            }
            Payload::ExportSection(exports) => {
                for export in exports.clone().into_iter().map_while(Result::ok) {
                    self.is_command |= export.name.starts_with("wasi:cli/run@");
                    self.is_http_server |= export.name.starts_with("wasi:http/incoming-handler@");
                    // componentize-py names itself in no `producers` section.
                    if export.name == "Py_Initialize" {
                        self.tool = Some(Tool::Python);
                    }
                }
            }
            _ => {}
        }
    }

    /// These tools snapshot a running interpreter, whose memory holds the handles of another WASI implementation.
    pub(super) fn objection(&self) -> Option<String> {
        let tool = match self.tool? {
            Tool::JavaScript => "ComponentizeJS (`jco componentize`)",
            Tool::Python => "componentize-py",
            _ => return None,
        };
        Some(format!(
            "{tool} embeds an interpreter that keeps state outside its memory"
        ))
    }

    pub(super) fn advice(&self) -> &'static str {
        match self.tool {
            Some(Tool::JavaScript) => "Write the grain with Granary's own engine: `granary new --lang typescript`",
            Some(Tool::Python) => {
                "Grains cannot be written in Python: use `granary new` for Rust or TypeScript, and call them with the \
                 Python client"
            }
            Some(Tool::Composer) => {
                "Deploy each component that was composed as a type of its own, or link them as libraries"
            }
            _ if self.is_http_server => {
                "A `wasi:http` server is not a grain: serve requests with an HTTP handler of a grain type (`#[http]` in Rust)"
            }
            Some(Tool::Rust) if self.is_command => {
                "This is a program with a `main`: build a library with `crate-type = [\"cdylib\"]` that calls \
                 `granary_sdk::export!(Type)`"
            }
            Some(Tool::Rust) => {
                "Build a `cdylib` that calls `granary_sdk::export!(Type)`, and that imports only `granary:grain` and \
                 WASI 0.2 without `wasi:http`"
            }
            Some(Tool::TinyGo) => {
                "Build a core module with `-target=wasip1 -buildmode=c-shared`, as in `granary new --lang go`"
            }
            Some(Tool::C) => {
                "Build a core module with `--target=wasm32-wasip1 -mexec-model=reactor`, as in `granary new --lang c`"
            }
            None => "Deploy a `wasm32-wasip1` core module that implements the world `granary:grain/grain`",
        }
    }
}
