//! A compiler's message in a short form: the lines that it points to, and what it says about them.
//!
//! Left out are paths, line numbers, and what changes with the compiler or the SDK's insides: why a bound is there, and
//! which other types would do.

use std::fmt::Write;

use serde_json::Value;

/// The beginnings of notes that are left out.
const DETAILS: [&str; 9] = [
    "the following other types implement trait",
    "required by",
    "required for",
    "this error originates in",
    "this warning originates in",
    "`#[warn(",
    "`#[deny(",
    "for more information",
    "the full name for the type",
];

/// The compiler's name for a source without a file.
const SOURCE: &str = "<anon>";

pub(crate) fn short(message: &Value) -> String {
    let level = text(&message["level"]);
    let code = message["code"]["code"].as_str().filter(|code| code.starts_with('E'));
    let code = code.map(|code| format!("[{code}]")).unwrap_or_default();
    let mut short = format!("{level}{code}: {}\n", text(&message["message"]));
    for span in parts(&message["spans"]) {
        point(&mut short, span);
    }
    for child in parts(&message["children"]) {
        let said = text(&child["message"]);
        if DETAILS.iter().any(|detail| said.starts_with(detail)) {
            continue;
        }
        write!(short, "  = {}: {}", text(&child["level"]), said.replace('\n', "\n    ")).unwrap();
        let suggested = parts(&child["spans"]).filter_map(|span| span["suggested_replacement"].as_str());
        let suggested: Vec<&str> = suggested.map(str::trim).filter(|text| !text.is_empty()).collect();
        if !suggested.is_empty() {
            write!(short, ": `{}`", suggested.join("` `")).unwrap();
        }
        short.push('\n');
    }
    short
}

/// Shows a line of the source, with a mark under the place.
fn point(short: &mut String, span: &Value) {
    let label = span["label"].as_str().unwrap_or_default();
    let is_primary = span["is_primary"] == true;
    let span = in_source(span);
    let Some(line) = parts(&span["text"]).next() else {
        return;
    };
    // A place in a library is of no help to an author, nor is one without a word.
    if span["file_name"] != SOURCE || (label.is_empty() && !is_primary) {
        return;
    }
    let source = text(&line["text"]);
    let indent = source.len() - source.trim_start().len();
    let column = |name: &str| {
        line[name]
            .as_u64()
            .and_then(|column| usize::try_from(column).ok())
            .unwrap_or(1)
            - 1
    };
    let start = column("highlight_start");
    let mark = if is_primary { "^" } else { "-" }.repeat((column("highlight_end") - start).max(1));
    let before = " ".repeat(start.saturating_sub(indent));
    writeln!(short, "  | {}", source.trim_start()).unwrap();
    writeln!(short, "{}", format!("  | {before}{mark} {label}").trim_end()).unwrap();
}

/// The place itself, or the macro call in the source that it comes from.
fn in_source(span: &Value) -> &Value {
    let caller = &span["expansion"]["span"];
    if span["file_name"] == SOURCE || caller.is_null() {
        return span;
    }
    in_source(caller)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn parts(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
