//! Checks the keys of a parsed `granary.toml`, and gives each value the type that its flag has.
//!
//! This lets a key accept whatever its flag or variable accepts, quoted or not: `memory-budget = 536870912`,
//! `weight = "100"`, `insecure = "yes"` and `seed = "granary.example.com"`.

use clap::{Arg, ArgAction, Command};
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

use super::keys::{self, Keys, TOP};
use crate::flags::{self, EXPECTED_BOOLEAN, EXPECTED_COUNT, holds};
use crate::sources::Sources;

/// A configuration file that is being read.
pub(super) struct Document<'a, 'i> {
    /// The file's path, for messages.
    pub(super) name: &'a str,
    pub(super) text: &'i str,
    pub(super) keys: &'a Keys,
    pub(super) flags: &'a Command,
}

impl<'i> Document<'_, 'i> {
    /// Prepares a section for serde, and records the line of each setting in `sources`.
    pub(super) fn prepare(&self, section: &str, table: &mut DeTable<'i>, sources: &mut Sources) -> Result<(), String> {
        for (spanned, mut value) in std::mem::take(table) {
            let key: &str = spanned.get_ref();
            let line = self.text[..spanned.span().start].matches('\n').count() + 1;
            let position = format!("{}, line {line}", self.name);
            self.keys
                .check(section, key)
                .map_err(|error| format!("{position}: {error}"))?;
            if section == TOP && self.keys.is_section(key) {
                if let DeValue::Table(inner) = value.get_mut() {
                    self.prepare(key, inner, sources)?;
                }
            } else if let Some(flag) = keys::flag_of(self.flags, section, key) {
                let dot = if section == TOP { "" } else { "." };
                let name = format!("{section}{dot}{key} ({position})");
                let written = &self.text[value.span()];
                convert(flag, written, &mut value).map_err(|cause| format!("invalid {name} `{written}`: {cause}"))?;
                // A switch is on if either side sets it, so `GRANARY_INSECURE=false` can only win by removing the key.
                if !sources.add_key(flag.get_long().unwrap_or_default(), name) && holds::<bool>(flag) {
                    continue;
                }
            }
            table.insert(spanned, value);
        }
        Ok(())
    }
}

/// Converts a scalar to the flag's type. serde reports what remains wrong.
fn convert<'i>(flag: &Arg, written: &'i str, value: &mut Spanned<DeValue<'i>>) -> Result<(), &'static str> {
    let span = value.span();
    let text = match value.get_ref() {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) => i128::from_str_radix(number.as_str(), number.radix())
            .map_or(written.to_owned(), |number| number.to_string()),
        DeValue::Float(_) | DeValue::Boolean(_) => written.to_owned(),
        _ => return Ok(()),
    };
    *value.get_mut() = if holds::<bool>(flag) {
        DeValue::Boolean(flags::boolean(&text).ok_or(EXPECTED_BOOLEAN)?)
    } else if matches!(flag.get_action(), ArgAction::Append) {
        let mut items = DeArray::new();
        for item in text.split(|c| Some(c) == flag.get_value_delimiter()) {
            items.push(Spanned::new(span.clone(), DeValue::String(item.to_owned().into())));
        }
        DeValue::Array(items)
    } else if holds::<String>(flag) && !value.get_ref().is_bool() {
        DeValue::String(text.into())
    } else if holds::<f64>(flag) || holds::<usize>(flag) || holds::<u32>(flag) || holds::<u64>(flag) {
        let (is_valid, cause) = match holds::<f64>(flag) {
            true => (
                value.get_ref().is_float() || text.parse::<f64>().is_ok(),
                "expected a number",
            ),
            false => (text.parse::<u64>().is_ok(), EXPECTED_COUNT),
        };
        let number = DeValue::parse(written.trim_matches(['"', '\'']))
            .ok()
            .filter(|_| is_valid);
        number.ok_or(cause)?.into_inner()
    } else {
        return Ok(());
    };
    Ok(())
}
