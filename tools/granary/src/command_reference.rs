//! Generates `docs/reference/commands.md` from the clap definitions, and tests that the committed page is current.
//!
//! **Not here:** the descriptions themselves, which are the doc comments of each command's arguments.

use std::fs;
use std::path::Path;

use clap::{Arg, Args, Command, Subcommand};

use crate::help::{GROUPS, examples};
use crate::{Target, Verb};

const PAGE: &str = "docs/reference/commands.md";

const INTRODUCTION: &str = "\
<!-- Generated from the definitions in tools/granary. To update it, run `cargo xtask test -p granary command_reference`. -->

# Commands

This page lists every command of the `granary` binary; `granary COMMAND --help` prints the same descriptions. A flag overrides its
environment variable. [Settings](../operations/settings.md#values) has the syntax of sizes, durations and booleans.

Subcommands are spelled alike everywhere: `ls` lists, `show` shows and `rm` removes. `list`, `get` and `remove` work in their place.
";

const EXIT_CODES: &str = "
## Exit codes

| Code | Meaning |
|---|---|
| 0 | Success |
| 1 | The command failed, or a guest or host refused it |
| 2 | Invalid usage |
| 3 | The host is unreachable |
| 130 | Interrupted by Ctrl-C |
| 141 | The reader of stdout closed the pipe |

`granary up` has [its own exit codes](../operations/operating.md#exit-codes).

## Escaping

A key that has a control character or starts with `\"` is printed in quotes, with backslash escapes: `\"zed\\nalice\"`. Scripts that need exact
keys should use `--json`. On a terminal, control characters and bidirectional overrides in all other output are shown as escapes too,
which leaves the value of JSON unchanged. JSON in a pipe or file is never altered.
";

fn page() -> String {
    // Not `Cli::command()`: its `flags::lenient` removes a flag's variable if that is empty in this process.
    let root = built(Verb::augment_subcommands(Command::new("granary")));
    let target = built(Target::augment_args(Command::new("target")));
    let connection: Vec<String> = arguments(&target).map(row).collect();

    let mut text = INTRODUCTION.to_owned();
    for group in GROUPS {
        let names = [group.common, group.others].concat();
        text += &format!("\n**{}**\n", group.job);
        text += &index(names.iter().filter_map(|name| root.find_subcommand(name)));
    }
    text += "\n## Connection options\n\nCommands that talk to a running host share these options.\n";
    text += &table(&connection);
    text += EXIT_CODES;
    for command in subcommands(&root) {
        text += &section(command, "##", &connection);
    }
    text
}

/// Finishes a definition, which gives subcommands their full names and makes arguments printable.
fn built(command: Command) -> Command {
    let mut command = command.disable_help_flag(true).disable_help_subcommand(true);
    command.build();
    command
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set())
}

/// The visible arguments, positional ones first.
fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    let options = command.get_arguments().filter(|arg| !arg.is_positional());
    let all = command.get_positionals().chain(options);
    all.filter(|arg| !arg.is_hide_set())
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().expect("`build` names every subcommand")
}

/// A table that links to the section of each command.
fn index<'a>(commands: impl Iterator<Item = &'a Command>) -> String {
    let mut text = "\n| Command | Purpose |\n|---|---|\n".to_owned();
    for command in commands {
        let anchor = full_name(command).replace(' ', "-");
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        text += &format!("| [`{}`](#{anchor}) | {} |\n", command.get_name(), cell(&about));
    }
    text
}

/// Describes a command and its subcommands. The rows in `connection` are replaced by a link if the command has them all.
fn section(command: &Command, level: &str, connection: &[String]) -> String {
    let mut text = format!("\n{level} {}\n", full_name(command));
    if let Some(about) = command.get_long_about().or(command.get_about()) {
        text += &format!("\n{}\n", escape(&sentence(&about.to_string())));
    }
    for alias in command.get_visible_aliases() {
        text += &format!("\nAlias: `{alias}`.\n");
    }
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    text += &format!("\n```text\n{}\n```\n", usage.join("\n"));
    let path = full_name(command).trim_start_matches("granary ");
    let examples: String = examples(path).map(|it| format!("granary {it}\n")).collect();
    text += &format!("\n```sh\n{examples}```\n");

    let rows = arguments(command).map(|arg| (arg.get_help_heading(), row(arg)));
    let mut rows: Vec<(Option<&str>, String)> = rows.collect();
    let connects = connection
        .iter()
        .all(|shared| rows.iter().any(|(_, row)| row == shared));
    if connects {
        rows.retain(|(_, row)| !connection.contains(row));
    }
    rows.sort_by_key(|(heading, _)| *heading);
    for group in rows.chunk_by(|a, b| a.0 == b.0) {
        if let Some(heading) = group[0].0 {
            text += &format!("\n**{}**\n", escape(heading));
        }
        text += &table(&group.iter().map(|(_, row)| row.clone()).collect::<Vec<_>>());
    }
    if connects {
        text += "\nAccepts the [connection options](#connection-options).\n";
    }

    if command.has_subcommands() {
        text += &index(subcommands(command));
    }
    for subcommand in subcommands(command) {
        text += &section(subcommand, &format!("{level}#"), connection);
    }
    text
}

fn table(rows: &[String]) -> String {
    format!("\n| Argument | Description |\n|---|---|\n{}", rows.concat())
}

fn row(arg: &Arg) -> String {
    let name = match (arg.get_short(), arg.get_long()) {
        (Some(short), Some(_)) => format!("`-{short}`, `{arg}`"),
        _ => format!("`{arg}`"),
    };
    let help = arg.get_long_help().or(arg.get_help());
    let mut parts: Vec<String> = help.iter().map(|help| sentence(&help.to_string())).collect();
    let mut add = |label: &str, values: Vec<String>| {
        if !values.is_empty() {
            parts.push(format!("{label}: `{}`.", values.join("`, `")));
        }
    };
    // A switch has the values true and false and a default too, which say nothing.
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let visible = values.iter().filter(|value| !value.is_hide_set());
        add("Values", visible.map(|value| value.get_name().to_owned()).collect());
        if !arg.is_hide_default_value_set() {
            let defaults = arg.get_default_values().iter();
            add("Default", defaults.map(|value| value.display().to_string()).collect());
        }
    }
    let aliases = arg.get_visible_aliases().unwrap_or_default();
    add("Alias", aliases.iter().map(|alias| format!("--{alias}")).collect());
    let variable = arg.get_env().map(|name| name.display().to_string());
    add("Variable", variable.into_iter().collect());
    format!("| {} | {} |\n", cell(&name), cell(&parts.join(" ")))
}

/// Restores the final period, which clap removes from help texts.
fn sentence(text: &str) -> String {
    let period = if text.ends_with('.') { "" } else { "." };
    format!("{text}{period}")
}

/// Makes text fit in a table cell, which ends at a line break or at a `|`, even inside a code span.
fn cell(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    escape(&words.join(" ")).replace('|', "\\|")
}

/// Escapes what Markdown would take for HTML or emphasis. Help texts use backticks as Markdown does, so code spans are kept.
fn escape(text: &str) -> String {
    let parts = text.split('`').enumerate().map(|(index, part)| match index % 2 {
        0 => part.replace('\\', "\\\\").replace('<', "\\<").replace('*', "\\*"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}

#[test]
fn golden_the_committed_page_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(PAGE);
    let generated = page();
    if fs::read_to_string(path).unwrap() != generated {
        // Beside the test binary, because the test runner's temporary directory may not outlive the test.
        let fresh = std::env::current_exe().unwrap().with_file_name("commands.md");
        fs::write(&fresh, generated).unwrap();
        panic!(
            "{PAGE} does not match the command line. To regenerate it, run this in the repository's root:\n\n    cp '{}' {PAGE}\n",
            fresh.display()
        );
    }
}

#[test]
fn a_row_has_the_values_the_default_and_the_variable() {
    let format = Arg::new("format")
        .short('f')
        .long("format")
        .value_name("A|B")
        .help("Print <KEY> or `<VALUE>`,\nfor a* or `b*`")
        .value_parser(["text", "json"])
        .default_value("text")
        .env("GRANARY_TEST_FORMAT");
    let command = built(Command::new("test").arg(format));
    assert_eq!(
        arguments(&command).map(row).collect::<String>(),
        "| `-f`, `--format <A\\|B>` | Print \\<KEY> or `<VALUE>`, for a\\* or `b*`. Values: `text`, `json`. Default: `text`. \
         Variable: `GRANARY_TEST_FORMAT`. |\n"
    );
}
