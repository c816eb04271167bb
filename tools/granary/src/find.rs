//! `granary find`: a lookup in an index, as a table or as JSON lines.

use std::collections::BTreeMap;

use clap::Args;
use granary_api::rows::{KeyedRow, Lookup, Page};
use serde_json::value::RawValue;
use ureq::http::Method;

use crate::client::{Client, parse};
use crate::output::{Format, note, out};
use crate::selection::{Selection, warn};
use crate::{Failure, Target, escape, streams};

/// The most rows that a host returns at once.
const PAGE_LIMIT: u64 = 1000;
/// One long value must not push the other rows' columns off the screen.
const WIDTH_LIMIT: usize = 40;

/// Look up rows in an index
#[derive(Args, Debug)]
pub(crate) struct Find {
    #[command(flatten)]
    selection: Selection,
    /// List in descending order
    #[arg(long)]
    desc: bool,
    /// Print at most this many rows
    #[arg(long, value_name = "NUMBER", default_value_t = 100, value_parser = crate::units::positive)]
    limit: u64,
    /// Continue an earlier lookup that had the same values and order
    #[arg(long, value_name = "CURSOR", allow_hyphen_values = true)]
    cursor: Option<String>,
    /// Print all matching rows
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    /// If rows may be missing, print the others and a warning instead of failing
    #[arg(long)]
    partial: bool,
    /// Print the first page again whenever it changes; with --json, each page is one line
    #[arg(long, conflicts_with_all = ["all", "cursor"])]
    watch: bool,
    /// With --watch, exit after this many pages
    #[arg(long, value_name = "NUMBER", requires = "watch", value_parser = crate::units::positive)]
    count: Option<u64>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Find {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = Client::new(&self.target);
        let watched = Lookup {
            limit: Some(self.limit as usize),
            ..self.lookup()
        };
        match self.watch {
            true => self.follow(&client, &self.selection.watch_path(&watched)?),
            false => self.list(&client, &self.selection.path("find")),
        }
    }

    /// Follows the cursor until it has enough rows, because a page may be short.
    fn list(&self, client: &Client, path: &str) -> Result<(), Failure> {
        let (mut lookup, mut table, mut warned) = (self.lookup(), Table::default(), Vec::new());
        let mut left = if self.all { u64::MAX } else { self.limit };
        loop {
            lookup.limit = Some(left.min(PAGE_LIMIT) as usize);
            let answer = client.answer(Method::POST, path, granary_api::encode(&lookup).into_bytes())?;
            if !answer.status.is_success() {
                return Err(self.selection.refusal(&answer));
            }
            let page: Page = answer.read()?;
            let lines = match self.format.is_json() {
                true => page.rows.iter().map(json_line).collect(),
                false => table.lines(&page.rows),
            };
            if !lines.is_empty() {
                out!("{}", lines.join("\n"));
            }
            warn(&page.missing, &mut warned);
            left = left.saturating_sub(page.rows.len() as u64);
            match page.cursor {
                Some(cursor) if left > 0 => lookup.cursor = Some(cursor),
                Some(cursor) => {
                    note!("granary: more rows may follow: pass --all, or --cursor {cursor}");
                    return Ok(());
                }
                None => break,
            }
        }
        if !self.format.is_json() && table.columns.is_empty() {
            let has_names = self.selection.values.iter().any(|value| value.contains('='));
            let hint = if has_names {
                "; values are given in the order of the index's fields, without names"
            } else {
                ""
            };
            note!("granary: no row matches{hint}");
        }
        Ok(())
    }

    fn follow(&self, client: &Client, path: &str) -> Result<(), Failure> {
        streams::watch(client, path, self.count, &|data| {
            let page: Page = parse(data)?;
            warn(&page.missing, &mut Vec::new());
            self.format.print(data, || match page.rows.is_empty() {
                true => "no row matches\n".to_owned(),
                false => Table::default().lines(&page.rows).join("\n") + "\n",
            });
            Ok(())
        })
    }

    fn lookup(&self) -> Lookup {
        Lookup {
            order: self.desc.then(|| "desc".to_owned()),
            cursor: self.cursor.clone(),
            partial: self.partial.then_some(true),
            ..self.selection.lookup()
        }
    }
}

/// A key and its row on one line. Numbers keep their digits.
pub(crate) fn json_line(row: &KeyedRow) -> String {
    // JSON has line breaks only between tokens.
    granary_api::encode(row).replace(['\n', '\r'], " ")
}

/// Formats page after page, because all rows may not fit in memory. The header is repeated when a page adds a column.
#[derive(Default)]
struct Table {
    /// Names and widths. The first column is the key.
    columns: Vec<(String, usize)>,
}

impl Table {
    fn lines(&mut self, rows: &[KeyedRow]) -> Vec<String> {
        let known = self.columns.len();
        let rows: Vec<Vec<String>> = rows.iter().map(|row| self.cells(row)).collect();
        let header =
            (self.columns.len() > known).then(|| self.columns.iter().map(|(name, _)| escape::key(name)).collect());
        let rows: Vec<Vec<String>> = header.into_iter().chain(rows).collect();
        for row in &rows {
            for ((_, width), cell) in self.columns.iter_mut().zip(row) {
                *width = cell.chars().count().min(WIDTH_LIMIT).max(*width);
            }
        }
        let line = |row: &Vec<String>| {
            let cells = row.iter().zip(&self.columns);
            let line: String = cells.map(|(cell, (_, width))| format!("{cell:<width$}  ")).collect();
            line.trim_end().to_owned()
        };
        rows.iter().map(line).collect()
    }

    fn cells(&mut self, row: &KeyedRow) -> Vec<String> {
        let json = row.row.as_deref().unwrap_or(RawValue::NULL);
        let whole = || BTreeMap::from([("row".to_owned(), json)]);
        let properties: BTreeMap<String, &RawValue> = serde_json::from_str(json.get()).unwrap_or_else(|_| whole());
        if self.columns.is_empty() {
            self.columns.push(("KEY".to_owned(), 0));
        }
        for name in properties.keys() {
            if !self.columns[1..].iter().any(|(known, _)| known == name) {
                self.columns.push((name.clone(), 0));
            }
        }
        let names = self.columns[1..].iter();
        let values = names.map(|(name, _)| properties.get(name).map(|value| cell(value)).unwrap_or_default());
        [escape::key(&row.key)].into_iter().chain(values).collect()
    }
}

/// A text without quotes, unless it could be mistaken for no value. Anything else as JSON.
fn cell(value: &RawValue) -> String {
    match serde_json::from_str::<String>(value.get()) {
        Ok(text) if !text.is_empty() && text != "null" => escape::key(&text),
        _ => escape::line(value.get()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::{Cli, Verb};

    fn find(words: &str) -> Find {
        let words = ["granary", "find", "member", "by_team"]
            .into_iter()
            .chain(words.split(' '));
        let Verb::Find(find) = Cli::try_parse_from(words).unwrap().verb else {
            panic!("another verb");
        };
        *find
    }

    #[test]
    fn values_are_strings_except_for_null_and_json_strings() {
        assert_eq!(
            granary_api::encode(&find(r#"-5 null "null" 1.50 "a --gt -1.5 --lte null --desc"#).lookup()),
            r#"{"equals":["-5",null,"null","1.50","\"a"],"gt":"-1.5","lte":"null","order":"desc"}"#
        );
    }

    #[test]
    fn a_table_keeps_digits_escapes_text_and_repeats_its_header_for_a_new_column() {
        let mut table = Table::default();
        let mut page = |rows: &str| table.lines(&serde_json::from_str::<Vec<KeyedRow>>(rows).unwrap());
        assert_eq!(
            page(r#"[{"key":"a","row":{"n":18446744073709551616,"s":"x\ny"}},{"key":"b","row":{"n":1,"s":null}}]"#),
            [
                "KEY  n                     s",
                r#"a    18446744073709551616  "x\ny""#,
                "b    1                     null"
            ]
        );
        assert_eq!(page(r#"[{"key":"c","row":{"n":2}}]"#), ["c    2"]);
        assert_eq!(page(r#"[{"key":"d","row":{"m":true}}]"#).len(), 2);
    }
}
