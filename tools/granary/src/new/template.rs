//! What a new crate begins as: one of this repository's examples, under the crate's own name.

use clap::ValueEnum;

use super::vendor::{self, Source};
use crate::embedded;

/// An example to begin with
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum Template {
    /// One counter per key
    #[default]
    Counter,
    /// Accounts that transfer money in transactions and return custom errors
    Bank,
    /// A chat room with events, presence and end users (TypeScript only)
    Chat,
    /// Orders that reserve stock, charge a payment server over HTTP and expire
    Checkout,
    /// Two types in one workspace: players, and sessions that call them
    Presence,
    /// Two types in one crate that use each other: orders and stock
    Shop,
    /// A durable task that waits for a signal, with one grain per run
    Workflow,
    /// An assistant on the `ai` package that streams its answers and waits for approvals (TypeScript only)
    Agent,
    /// To-do lists with a React page, sign-in, live updates and photos (TypeScript only)
    React,
}

/// A file of the new crate.
pub(super) struct File {
    /// The path within the crate.
    pub(super) path: String,
    pub(super) text: String,
}

/// Words of an example and what a new crate has instead.
type Names = Vec<(&'static str, String)>;

/// With `rlib`, a backend can depend on the crate for its types.
const MODULE: &str = "[lib]\ncrate-type = [\"cdylib\", \"rlib\"]\n";
const PROFILE: &str = "[profile.dev.package.\"*\"]\n\
    # Dependencies compile in about half the time. Remove `debug` to step through them in a debugger.\n\
    debug = false\nincremental = false\n\n\
    [profile.release]\n\
    # An integer overflow traps and rolls the call back, instead of committing a wrapped value.\noverflow-checks = true\n";

impl Template {
    /// The grain types of a crate of this name.
    pub(super) fn types(self, name: &str) -> Vec<String> {
        match self {
            Template::Counter | Template::Bank | Template::Chat | Template::Agent | Template::React => {
                vec![name.to_owned()]
            }
            Template::Checkout => vec![format!("{name}-stock"), format!("{name}-order")],
            Template::Presence => vec![format!("{name}-player"), format!("{name}-session")],
            Template::Shop => vec![format!("{name}-order"), format!("{name}-stock")],
            Template::Workflow => vec![name.to_owned(), format!("{name}-stock")],
        }
    }

    pub(super) fn is_typescript_only(self) -> bool {
        matches!(self, Template::Chat | Template::Agent | Template::React)
    }

    /// The crate's files. `None` if Rust has no such template.
    pub(super) fn files(self, name: &str, source: &Source) -> Option<Vec<File>> {
        let sdk = source.of_rust_sdk();
        let mut files = match self {
            Template::Counter => {
                let named = format!("#[grain(name = \"{name}\")]\n");
                crate_of(
                    "",
                    "examples/counter",
                    &vec![("#[grain]\n", named)],
                    manifest(name, &sdk),
                )
            }
            Template::Bank => {
                let names = vec![("name = \"bank\"", format!("name = \"{name}\""))];
                crate_of("", "examples/bank", &names, manifest(name, &sdk))
            }
            Template::Chat | Template::Agent | Template::React => return None,
            Template::Checkout => checkout(name, &sdk),
            Template::Presence => presence(name, &sdk),
            Template::Shop => {
                let names = vec![("name = \"shop-", format!("name = \"{name}-"))];
                crate_of("", "examples/shop", &names, manifest(name, &sdk))
            }
            Template::Workflow => {
                let names = vec![("name = \"approval\"", format!("name = \"{name}\""))];
                crate_of("", "examples/approval", &names, manifest(name, &sdk))
            }
        };
        files.push(File::new(".gitignore", "/target\n"));
        // The versions that the SDK was tested with: cargo leaves out what the crate doesn't need.
        files.extend(embedded::file("Cargo.lock").map(|text| File::new("Cargo.lock", text)));
        if *source == Source::Vendor {
            files.extend(vendor::crates());
        }
        Some(files)
    }
}

impl File {
    pub(super) fn new(path: impl Into<String>, text: impl Into<String>) -> File {
        File {
            path: path.into(),
            text: text.into(),
        }
    }
}

/// A crate that is a workspace of its own, so that it builds wherever it is.
fn manifest(name: &str, sdk: &str) -> String {
    format!(
        "{}\n{MODULE}\n[dependencies]\ngranary-sdk = {{ {sdk} }}\n\n[workspace]\nexclude = [\"vendor\"]\n\n{PROFILE}",
        package(name)
    )
}

fn package(name: &str) -> String {
    format!("[package]\nname = \"{name}\"\nversion = \"0.1.0\"\nedition = \"2024\"\n")
}

fn checkout(name: &str, sdk: &str) -> Vec<File> {
    let names = vec![
        ("checkout-stock", format!("{name}-stock")),
        ("checkout-order", format!("{name}-order")),
        ("checkout_stock", format!("{}_stock", name.replace('-', "_"))),
    ];
    two_crates("checkout", ["stock", "order"], name, sdk, &names)
}

fn presence(name: &str, sdk: &str) -> Vec<File> {
    let names = vec![
        ("presence-player", format!("{name}-player")),
        ("presence-session", format!("{name}-session")),
        ("presence_player", format!("{}_player", name.replace('-', "_"))),
    ];
    two_crates("presence", ["player", "session"], name, sdk, &names)
}

/// A workspace of the crates `examples/{example}-{callee}` and `examples/{example}-{caller}`.
fn two_crates(example: &str, [callee, caller]: [&str; 2], name: &str, sdk: &str, names: &Names) -> Vec<File> {
    let workspace = format!(
        "[workspace]\nresolver = \"3\"\nmembers = [\"{callee}\", \"{caller}\"]\nexclude = [\"vendor\"]\n\n\
         [workspace.dependencies]\ngranary-sdk = {{ {sdk} }}\n\n{PROFILE}"
    );
    let of_callee = format!(
        "{}\n{MODULE}\n\
         [features]\n# Disable in guests that use this crate only for its client: a module exports one grain type.\n\
         default = [\"export\"]\nexport = []\n\n[dependencies]\ngranary-sdk.workspace = true\n",
        package(&format!("{name}-{callee}"))
    );
    let of_caller = format!(
        "{}\n{MODULE}\n[dependencies]\ngranary-sdk.workspace = true\n\
         {name}-{callee} = {{ path = \"../{callee}\", default-features = false }}\n",
        package(&format!("{name}-{caller}"))
    );
    let mut files = vec![File::new("Cargo.toml", workspace)];
    for (part, manifest) in [(callee, of_callee), (caller, of_caller)] {
        files.extend(crate_of(
            &format!("{part}/"),
            &format!("examples/{example}-{part}"),
            names,
            manifest,
        ));
    }
    files
}

/// An example's sources in the folder `at`, under other names, with a manifest.
fn crate_of(at: &str, example: &str, names: &Names, manifest: String) -> Vec<File> {
    let renamed = |text: &str| {
        names
            .iter()
            .fold(text.to_owned(), |text, (old, new)| text.replace(old, new))
    };
    let strict = |text: String| {
        text.replace("\n#[grain(name", "\n#[grain(deny_drops, name")
            .replace("\n#[grain(\n", "\n#[grain(\n    deny_drops,\n")
    };
    let sources = embedded::below(example).map(|(path, text)| File::new(format!("{at}{path}"), strict(renamed(text))));
    let mut files = vec![File::new(format!("{at}Cargo.toml"), manifest)];
    files.extend(sources);
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_edition_is_selected_and_every_type_denies_drops() {
        let templates = Template::value_variants().iter();
        for files in templates.filter_map(|template| template.files("shop", &Source::Registry)) {
            for file in files {
                let has_edition = ["edition = 3", "edition-3"].iter().any(|it| file.text.contains(it));
                assert!(!has_edition, "{}", file.text);
                let count = |part| file.text.matches(part).count();
                assert!(count("\n#[grain") <= count("deny_drops"), "{}", file.text);
            }
        }
    }
}
