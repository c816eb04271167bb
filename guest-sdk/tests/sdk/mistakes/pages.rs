//! The pages beside this file: what authors of grains get wrong, and what the compiler then says.
//!
//! A page has a section for each mistake, with the source and the messages. A page may begin with the crate that its
//! mistakes stand in, each in the place of the line `...`. `GRANARY_WRITE_GOLDEN=1 cargo test -p granary-sdk` writes the
//! messages anew; read the difference.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::Value;

use super::compiler;
use super::message;

/// The compiler whose messages the pages hold. Others say some of them in other words, and are held to the rules only.
const WRITTEN_BY: &str = "rustc 1.100.";
/// More errors hide the one that matters. Those that differ in a name only are read as one.
const ERRORS_LIMIT: usize = 3;
/// Lines in a page for one mistake. A terminal shows more: the compiler's lists, and empty lines.
const LINES_LIMIT: usize = 25;
/// Compilers that run at the same time.
const COMPILERS: usize = 2;

struct Mistake {
    page: PathBuf,
    /// The page's text from the mistake before up to the messages.
    text: String,
    source: String,
    messages: String,
}

#[test]
fn slow_an_author_is_told_what_would_have_been_right() {
    let mistakes: Vec<Mistake> = pages().iter().flat_map(read).collect();
    let said = compile(&mistakes);
    let mut is_compared = compiler::version().starts_with(WRITTEN_BY);
    if !is_compared {
        println!("skipped: the messages' words want {WRITTEN_BY}");
    }
    if std::env::var_os("GRANARY_WRITE_GOLDEN").is_some() {
        write(&mistakes, &said);
        is_compared = false;
    }
    let mut wrong = String::new();
    for (mistake, said) in mistakes.iter().zip(&said) {
        let title = mistake.text.lines().rfind(|line| line.starts_with("## "));
        let place = format!("{}: {}", mistake.page.display(), title.unwrap_or_default());
        if let Some(rule) = said.broken_rule() {
            writeln!(wrong, "{place}: {rule}\n{}", said.text).unwrap();
        } else if is_compared && said.text != mistake.messages {
            writeln!(wrong, "{place}: the compiler says now\n{}", said.text).unwrap();
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

fn pages() -> Vec<PathBuf> {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/sdk/mistakes");
    let files = std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
    let mut pages: Vec<PathBuf> = files
        .filter(|path| path.extension().is_some_and(|end| end == "md"))
        .collect();
    pages.sort();
    pages
}

/// Takes a page apart. Each mistake is a block of Rust, followed by a block of text.
fn read(page: &PathBuf) -> Vec<Mistake> {
    let text = std::fs::read_to_string(page).unwrap();
    let start = text.find("\n## ").expect("a page has sections");
    let around = block(&text[..start], "rust").map(|(_, source, _)| source);
    let mut mistakes = Vec::new();
    let mut rest = text.as_str();
    while let Some((before, messages, after)) = block(rest, "text") {
        let section = &before[before.find("## ").expect("a mistake has a title")..];
        let (_, source, _) = block(section, "rust").expect("a mistake has a source");
        mistakes.push(Mistake {
            page: page.clone(),
            text: before.to_owned(),
            source: around.map_or(source.to_owned(), |around| around.replace("...\n", source)),
            messages: messages.to_owned(),
        });
        rest = after;
    }
    assert_eq!(
        rest.trim(),
        "",
        "{}: a mistake has a block for the messages",
        page.display()
    );
    mistakes
}

/// The first code block in this language: what is before it, in it and after it.
fn block<'a>(text: &'a str, language: &str) -> Option<(&'a str, &'a str, &'a str)> {
    let (before, rest) = text.split_once(&format!("```{language}\n"))?;
    let end = if rest.starts_with("```") {
        0
    } else {
        rest.find("\n```")? + 1
    };
    Some((before, &rest[..end], &rest[end + "```".len()..]))
}

/// What the compiler says about each mistake, in their order.
fn compile(mistakes: &[Mistake]) -> Vec<Said> {
    let said: Vec<OnceLock<Said>> = mistakes.iter().map(|_| OnceLock::new()).collect();
    let work: Vec<(&Mistake, &OnceLock<Said>)> = mistakes.iter().zip(&said).collect();
    let next = AtomicUsize::new(0);
    let compile_some = || {
        while let Some((mistake, said)) = work.get(next.fetch_add(1, Ordering::Relaxed)) {
            said.get_or_init(|| Said::of(&mistake.source));
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..COMPILERS {
            scope.spawn(compile_some);
        }
    });
    said.into_iter().filter_map(OnceLock::into_inner).collect()
}

fn write(mistakes: &[Mistake], said: &[Said]) {
    let mut pages: BTreeMap<&Path, String> = BTreeMap::new();
    for (mistake, said) in mistakes.iter().zip(said) {
        let page = pages.entry(&mistake.page).or_default();
        write!(page, "{}```text\n{}```", mistake.text, said.text).unwrap();
    }
    for (page, text) in pages {
        std::fs::write(page, text + "\n").unwrap();
    }
}

/// What the compiler says about one mistake.
struct Said {
    text: String,
    errors: usize,
}

impl Said {
    fn of(source: &str) -> Self {
        let messages = compiler::messages(source);
        Self {
            text: messages.iter().map(message::short).collect(),
            errors: kinds(&messages).len(),
        }
    }

    fn broken_rule(&self) -> Option<String> {
        if self.text.is_empty() {
            return Some("a mistake is found by the compiler".to_owned());
        }
        if self.text.contains("panicked") {
            return Some("a macro never panics".to_owned());
        }
        if self.errors > ERRORS_LIMIT {
            return Some(format!("{} errors, more than {ERRORS_LIMIT}", self.errors));
        }
        let lines = self.text.lines().count();
        (lines > LINES_LIMIT).then(|| format!("{lines} lines, more than {LINES_LIMIT}"))
    }
}

/// The errors without the names in them.
fn kinds(messages: &[Value]) -> BTreeSet<String> {
    let errors = messages.iter().filter(|message| message["level"] == "error");
    let texts = errors.filter_map(|error| error["message"].as_str());
    texts.map(|text| text.split('`').step_by(2).collect()).collect()
}
