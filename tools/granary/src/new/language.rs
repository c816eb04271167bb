//! Projects in other languages than Rust: a template of the language's SDK, with the SDK's files beside it.

use clap::ValueEnum;

use super::template::{File, Template};
use super::vendor::{self, Source};
use crate::grain_toml;
use crate::{embedded, script};

/// The language of a new project
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Language {
    Rust,
    #[value(alias = "ts")]
    Typescript,
    C,
    Zig,
    Go,
    Assemblyscript,
}

/// What the templates' builds leave in a project.
const IGNORED: &str = "*.wasm\n.zig-cache/\nnode_modules/\n";

impl Language {
    /// The files of a project of this name; `None` if the language has no such template.
    pub(super) fn files(self, template: Template, name: &str, source: &Source) -> Option<Vec<File>> {
        let example = template.to_possible_value()?.get_name().to_owned();
        let folder = format!("{}/templates/{example}", self.sdk_directory());
        if self == Language::Typescript {
            return script_files(&folder, &example, name).map(|files| vendor::with_packages(files, source));
        }
        let of_template = embedded::below(&folder)
            .map(|(path, text)| File::new(renamed(path, &example, name), self.renamed_source(text, &example, name)));
        let mut files: Vec<File> = of_template.collect();
        if files.is_empty() {
            return None;
        }
        files.extend(self.sdk_files());
        files.push(File::new(".gitignore", IGNORED));
        Some(files)
    }

    /// The files of a project's `sdk/`, in the languages that have one.
    pub(super) fn sdk_files(self) -> Vec<File> {
        let directory = self.sdk_directory();
        let files = embedded::below(&directory).filter(|(path, _)| !path.contains('/'));
        files
            .map(|(path, text)| File::new(format!("sdk/{path}"), text))
            .collect()
    }

    fn sdk_directory(self) -> String {
        let value = self.to_possible_value().expect("no language is hidden");
        format!("guest-sdk/{}", value.get_name())
    }

    /// The source under the project's own name. The grain's type is called like its file, in C by a text, in Go like its
    /// struct.
    fn renamed_source(self, text: &str, example: &str, name: &str) -> String {
        let text = renamed(text, example, name).replace(&format!("\"{example}\""), &format!("\"{name}\""));
        if self != Language::Go {
            return text;
        }
        let (from, to) = (camel_case(example), camel_case(name));
        text.replace(&format!("\"{example}/sdk\""), &format!("\"{name}/sdk\""))
            .replace(&format!("module {example}"), &format!("module {name}"))
            .replace(&from, &to)
    }
}

/// A TypeScript project. It gets the SDK now, so that an editor finds the types before the first build.
fn script_files(template: &str, example: &str, name: &str) -> Option<Vec<File>> {
    embedded::below(template).next()?;
    // A template's further types have its name as a prefix.
    let rename = |text: &str| {
        let replace = |text: &str, before| text.replace(&format!("{before}'{example}"), &format!("{before}'{name}"));
        // In the generated types, a name with a hyphen has quotes.
        let property = if name.contains('-') {
            format!("'{name}'")
        } else {
            name.to_owned()
        };
        let text = replace(text, "\n  ").replace(&format!("\n  {example}: {{"), &format!("\n  {property}: {{"));
        replace(&replace(&text, "name: "), "const TYPE = ")
    };
    // A template with packages of its own has its own manifest.
    let is_replaced = |path: &str| embedded::below(template).any(|(own, _)| own == path);
    let shared = embedded::below("guest-sdk/typescript/templates/project").filter(|(path, _)| !is_replaced(path));
    let own = embedded::below(template).chain(shared);
    let mut files: Vec<File> = own.map(|(path, text)| File::new(path, rename(text))).collect();
    let settings = &mut files.iter_mut().find(|file| file.path == grain_toml::NAME)?.text;
    for before in [" = \"", "[needs."] {
        *settings = settings.replace(&format!("{before}{example}"), &format!("{before}{name}"));
    }
    // The keys of the top level come before the first empty line, and tables after it.
    let end = settings.find("\n\n").map_or(settings.len(), |at| at + 1);
    settings.insert_str(end, &grain_toml::new_salt());
    files.extend(script::sdk().map(|(path, text)| File::new(format!("{}/{path}", script::SDK), text)));
    files.push(File::new(".gitignore", "/.granary\n/dist\n/target\nnode_modules/\n"));
    Some(files)
}

/// A text with the names of the example's files, like `counter.c`, under the project's name.
fn renamed(text: &str, example: &str, name: &str) -> String {
    text.replace(&format!("{example}."), &format!("{name}."))
}

/// `chat-room` as `ChatRoom`.
fn camel_case(name: &str) -> String {
    let part = |part: &str| {
        let (first, rest) = part.split_at(part.len().min(1));
        first.to_uppercase() + rest
    };
    name.split('-').map(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_and_its_tests_use_the_project_s_name_for_their_types() {
        for template in Template::value_variants() {
            let example = format!("'{}", template.to_possible_value().unwrap().get_name());
            let files = Language::Typescript
                .files(*template, "shop", &Source::Vendor)
                .unwrap_or_default();
            for file in files.iter().filter(|file| !file.path.starts_with(script::SDK)) {
                let is_left = ["'", "-"].iter().any(|end| {
                    file.text
                        .replace("from 'react", "")
                        .contains(&format!("{example}{end}"))
                });
                assert!(!is_left, "{example} in {}", file.path);
            }
        }
    }

    #[test]
    fn each_language_has_its_templates_under_the_project_s_name() {
        for language in [Language::C, Language::Zig, Language::Go, Language::Assemblyscript] {
            for template in [Template::Counter, Template::Bank] {
                let files = language.files(template, "chat-room", &Source::Vendor).unwrap();
                let text = |end: &str| {
                    files
                        .iter()
                        .find(|file| file.path.ends_with(end))
                        .map(|file| &*file.text)
                };
                let settings = text("grain.toml").unwrap();
                assert!(settings.contains("module = \"chat-room.wasm\""), "{settings}");
                assert!(files.iter().any(|file| file.path.starts_with("chat-room.")));
                assert!(files.iter().any(|file| file.path.starts_with("sdk/granary.")));
                let own = files.iter().filter(|file| !file.path.starts_with("sdk/"));
                for file in own {
                    for old in [
                        "\"counter\"",
                        "\"bank\"",
                        "counter.",
                        "bank.",
                        "type Counter",
                        "type Bank",
                    ] {
                        assert!(!file.text.contains(old), "{language:?} {}: `{old}`", file.path);
                    }
                }
            }
        }
        assert!(Language::C.files(Template::Presence, "chat", &Source::Vendor).is_none());
    }
}
