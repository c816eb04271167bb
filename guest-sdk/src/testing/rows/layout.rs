//! A revision's row and indexes with the types of their fields, and the entries that a row has in an index.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::describe::Description;
use crate::rows::description::{IndexDescription, IndexRule, RowDescription};

use super::value::{Scalar, ValueKind};

// The limits of a real host.
const ROW_BYTES: usize = 16 << 10;
const LIST_ELEMENTS: usize = 256;
const ENTRY_BYTES: usize = 1024;

/// The patterns that schemars gives the results of `rust_decimal` and `bigdecimal`.
const DECIMAL_PATTERNS: [&str; 4] = [
    r"^-?\d+(\.\d+)?$",
    r"^-?\d+(\.\d+)?([eE]\d+)?$",
    r"^-?[0-9]+(\.[0-9]+)?$",
    r"^-?[0-9]+(\.[0-9]+)?([eE][0-9]+)?$",
];

/// Raw values keep the digits of numbers.
pub(in crate::testing) type Row = BTreeMap<String, Box<RawValue>>;
/// A value for each field of an index, or for the first ones.
pub(super) type Values = Vec<Scalar>;

#[derive(Debug)]
pub(super) struct Layout {
    pub(super) method: &'static str,
    properties: Vec<String>,
    pub(super) indexes: Vec<Index>,
}

#[derive(Debug, Clone)]
pub(super) struct Index {
    pub(super) name: &'static str,
    pub(super) fields: Vec<Field>,
    pub(super) is_unique: bool,
    pub(super) users: Option<IndexRule>,
}

#[derive(Debug, Clone)]
pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) kind: ValueKind,
    is_list: bool,
}

impl Layout {
    /// Fails with the reason why a host would refuse the module. `#[row]` has checked all that needs no schema.
    pub(super) fn new(row: RowDescription, description: &Description) -> Result<Self, String> {
        let method = description.methods.iter().find(|method| method.name == row.method);
        let properties = method.and_then(|method| match alternatives(method.result.as_value())[..] {
            [object] => object["properties"].as_object(),
            _ => None,
        });
        let properties = properties.ok_or_else(|| {
            format!(
                "`{}` must return a struct with named fields, or an `Option` of one",
                row.method
            )
        })?;
        let indexes = row.indexes.into_iter().map(|index| {
            let name = index.name;
            Index::new(index, properties).map_err(|why| format!("in the index `{name}`, {why}"))
        });
        Ok(Self {
            method: row.method,
            properties: properties.keys().cloned().collect(),
            indexes: indexes.collect::<Result<_, _>>()?,
        })
    }

    /// Reads the result of the row method, and checks it against the limits.
    pub(super) fn read(&self, json: &[u8]) -> Result<Option<Row>, String> {
        if json.len() > ROW_BYTES {
            return Err(format!(
                "it has {} bytes of JSON, and the limit is {ROW_BYTES}",
                json.len()
            ));
        }
        let row: Option<Row> = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        let Some(mut row) = row else { return Ok(None) };
        for property in &self.properties {
            row.entry(property.clone()).or_default();
        }
        self.indexes
            .iter()
            .try_for_each(|index| index.entries(&row).map(drop))?;
        Ok(Some(row))
    }
}

impl Index {
    fn new(index: IndexDescription, properties: &Map<String, Value>) -> Result<Self, String> {
        let schema = |name: &str| {
            properties.get(name).ok_or_else(|| {
                let known: Vec<&String> = properties.keys().collect();
                format!(
                    "`{name}` is not a property of the row's JSON, which has {known:?}: write one of those, in quotes"
                )
            })
        };
        let mut visible = index.users.iter().flat_map(|rule| &rule.fields);
        visible.try_for_each(|name| schema(name).map(drop))?;
        let fields = index.fields.iter().map(|name| {
            let why = || format!("`{name}` is not a boolean, a number, a time, a text or a list of those");
            Field::new(name, schema(name)?).ok_or_else(why)
        });
        let fields: Vec<Field> = fields.collect::<Result<_, _>>()?;
        if fields.iter().filter(|field| field.is_list).count() > 1 {
            return Err("more than one field is a list".to_owned());
        }
        Ok(Self {
            name: index.name,
            fields,
            is_unique: index.unique,
            users: index.users,
        })
    }

    /// Fails if the row does not fit this index, as one of another revision may not.
    pub(super) fn entries(&self, row: &Row) -> Result<BTreeSet<Values>, String> {
        let mut entries = BTreeSet::from([Vec::new()]);
        for field in &self.fields {
            let values = field.values(row)?;
            let extended = |entry: Values| {
                values
                    .iter()
                    .map(move |value| [&entry[..], std::slice::from_ref(value)].concat())
            };
            entries = entries.into_iter().flat_map(extended).collect();
        }
        entries.iter().try_for_each(|entry| self.check_size(entry))?;
        Ok(entries)
    }

    pub(super) fn check_size(&self, entry: &[Scalar]) -> Result<(), String> {
        match entry.iter().map(Scalar::bytes).sum::<usize>() {
            0..=ENTRY_BYTES => Ok(()),
            bytes => Err(format!(
                "the values for `{}` have {bytes} bytes, and the limit is {ENTRY_BYTES}",
                self.name
            )),
        }
    }

    /// Reads values for the first fields.
    pub(super) fn read(&self, values: &[Box<RawValue>]) -> Result<Values, String> {
        if values.len() > self.fields.len() {
            return Err(format!("`{}` has only {} fields", self.name, self.fields.len()));
        }
        self.fields
            .iter()
            .zip(values)
            .map(|(field, json)| field.read(json))
            .collect()
    }
}

impl Field {
    fn new(name: &'static str, schema: &Value) -> Option<Self> {
        let (schema, is_list) = match alternatives(schema)[..] {
            [list] if own_types(list) == ["array"] => (&list["items"], true),
            _ => (schema, false),
        };
        let mut kinds = alternatives(schema).into_iter().map(kind_of);
        let kind = kinds.next()??;
        kinds
            .all(|other| other == Some(kind))
            .then_some(Self { name, kind, is_list })
    }

    /// Reads a value of the field, or an element if it is a list.
    pub(super) fn read(&self, json: &RawValue) -> Result<Scalar, String> {
        let why = || format!("`{}` must be {}, and {json} is not", self.name, self.kind.name());
        self.kind.read(json.get()).ok_or_else(why)
    }

    fn values(&self, row: &Row) -> Result<Vec<Scalar>, String> {
        let json = row.get(self.name).ok_or_else(|| format!("it has no `{}`", self.name))?;
        if !self.is_list || json.get() == "null" {
            return Ok(vec![self.read(json)?]);
        }
        let list: Vec<&RawValue> =
            serde_json::from_str(json.get()).map_err(|_| format!("`{}` must be a list", self.name))?;
        if list.len() > LIST_ELEMENTS {
            let (name, count) = (self.name, list.len());
            return Err(format!(
                "`{name}` has {count} elements, and the limit is {LIST_ELEMENTS}"
            ));
        }
        list.into_iter().map(|element| self.read(element)).collect()
    }
}

/// The branches of a union other than `null`, or the schema itself.
fn alternatives(schema: &Value) -> Vec<&Value> {
    match schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
        Some(branches) if schema.get("properties").is_none() => branches.iter().flat_map(alternatives).collect(),
        _ if schema["type"] == "null" || schema.get("const") == Some(&Value::Null) => Vec::new(),
        _ => vec![schema],
    }
}

/// The schema's types other than `null`.
fn own_types(schema: &Value) -> Vec<&str> {
    let types = schema["type"]
        .as_array()
        .map_or(std::slice::from_ref(&schema["type"]), Vec::as_slice);
    types
        .iter()
        .filter_map(Value::as_str)
        .filter(|name| *name != "null")
        .collect()
}

fn kind_of(schema: &Value) -> Option<ValueKind> {
    let is_decimal = schema["format"] == "decimal" || DECIMAL_PATTERNS.iter().any(|it| schema["pattern"] == *it);
    match own_types(schema)[..] {
        _ if is_decimal => Some(ValueKind::Number),
        ["boolean"] => Some(ValueKind::Boolean),
        ["integer" | "number"] => Some(ValueKind::Number),
        ["string"] if schema["format"] == "date-time" => Some(ValueKind::Instant),
        ["string"] => Some(ValueKind::Text),
        _ => None,
    }
}
