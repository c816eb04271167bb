//! One file of the host knows the editions of stored modules. All other code asks it for a rule, so that no second set
//! of rules can grow again.

use std::path::Path;

use super::{Finding, Source, read_files};

const ADAPTER: &str = "host/schema/src/description/earlier.rs";
/// A description's key, as tests write it in JSON or in a string.
const KEYS: [&str; 2] = [r#""edition""#, r#"\"edition\""#];

pub(super) fn check(root: &Path) -> Result<Vec<Finding>, String> {
    Ok(read_files(root, &["host"], |_| true)?
        .iter()
        .flat_map(mentions)
        .collect())
}

fn mentions(source: &Source) -> Vec<Finding> {
    if source.path == ADAPTER || source.path.ends_with("/Cargo.toml") {
        return Vec::new();
    }
    let has_word = |line: &str| {
        line.replace(KEYS[0], "")
            .replace(KEYS[1], "")
            .to_lowercase()
            .contains("edition")
    };
    let lines = (1..).zip(source.text.lines()).filter(|(_, line)| has_word(line));
    let message = format!("only {ADAPTER} may name editions: ask it for the rule");
    lines
        .map(|(number, _)| Finding::new(format!("{}:{number}", source.path), &message))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_adapter_manifests_and_the_json_key_name_editions() {
        for (path, text, expected) in [
            ("host/grain/src/turn.rs", "if description.edition >= 3 {", 1),
            (
                "host/grain/src/turn.rs",
                "// Editions differ.\nconst OLD_EDITION: u32 = 1;",
                2,
            ),
            ("host/http/dashboard/types.js", "show(type.edition);", 1),
            ("host/grain/src/tests.rs", r#"json!({ "edition": edition })"#, 1),
            (
                "host/grain/src/tests.rs",
                r#"json!({ "edition": 3 }); "{\"edition\":3}""#,
                0,
            ),
            ("host/grain/Cargo.toml", "edition = \"2024\"", 0),
            (ADAPTER, "match edition {", 0),
        ] {
            let source = Source {
                path: path.to_owned(),
                text: text.to_owned(),
            };
            assert_eq!(mentions(&source).len(), expected, "{path}: {text}");
        }
    }
}
