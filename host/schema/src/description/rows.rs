//! A type's row and indexes, and which of them end users may read.
//!
//! **Not here:** the entries of an index (`granary_protocol::rows`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use granary_core::identity::User;
use granary_core::rows::generations::{Generations, stored_name};
use granary_core::rows::key::Kind;
use granary_core::rows::layout::{Field, Index, IndexId, Members};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::meaning::is_decimal;
use super::{Contract, Description, MethodKind, bounds, users};

/// Indexes per type. Each change of a row rewrites its entries in all of them.
const INDEXES: usize = 16;
/// Fields per index.
const FIELDS: usize = 8;
/// Subschemas that are followed for one value. Ends cycles of `$ref`.
const ALTERNATIVES: usize = 1000;

/// The field `row` of a description.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RowSpec {
    /// The read method that returns the row.
    pub method: String,
    /// The indexes in the guest's order.
    #[serde(default)]
    pub indexes: Vec<IndexSpec>,
    /// The author changes it to declare that all properties are computed differently.
    #[serde(default = "super::first_version", skip_serializing_if = "super::is_first")]
    pub version: u32,
    /// Set by the host that deploys the module.
    #[serde(default, skip_serializing_if = "Generations::is_empty")]
    pub generations: Generations,
}

/// One index.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct IndexSpec {
    /// The name: the last part of a lookup's path.
    pub name: String,
    /// Properties of the row.
    pub fields: Vec<String>,
    /// Whether no two grains may have the same values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unique: bool,
    /// Which end users may look rows up; none if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users: Option<IndexRule>,
}

/// What end users may see of an index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
// A condition that this release ignored would let too many users in.
#[serde(deny_unknown_fields)]
pub struct IndexRule {
    /// For each of the index's first fields, the claim that it must equal.
    #[serde(default, rename = "match", skip_serializing_if = "BTreeMap::is_empty")]
    pub matches: BTreeMap<String, String>,
    /// The properties that users see.
    pub fields: Vec<String>,
    /// Whether visitors count as users too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub visitors: bool,
}

/// A [`RowSpec`] that has been checked against its method's schema.
#[derive(Clone, Debug)]
pub struct RowContract {
    /// The row method.
    pub method: String,
    /// A hash of the row's schema and generations, and never 0.
    pub shape: u32,
    /// The [writer](granary_core::system::Row::writer) of this revision's own rows. Unless it is 0, a deploy that keeps it
    /// upgrades no idle grain.
    pub writer: u64,
    /// Those of the properties that have one.
    pub generations: Generations,
    /// The schemas of the row's properties.
    pub properties: Map<String, Value>,
    /// In the order of [`RowSpec::indexes`].
    pub indexes: Vec<Index>,
}

impl Contract {
    /// The schemas of the row's properties, if the type has a row.
    pub fn row_properties(&self) -> Option<&Map<String, Value>> {
        self.row.as_ref().map(|row| &row.properties)
    }

    /// All indexes, each as it is declared and as it is stored.
    pub fn indexes(&self) -> impl Iterator<Item = (&IndexSpec, &Index)> {
        let specs = self.description.row.iter().flat_map(|row| &row.indexes);
        specs.zip(self.row.iter().flat_map(|row| &row.indexes))
    }

    /// The generations of the row's properties.
    pub fn generations(&self) -> Generations {
        self.row.as_ref().map(|row| row.generations.clone()).unwrap_or_default()
    }

    /// The same contract with other generations.
    pub fn with_generations(mut self, generations: Generations) -> Contract {
        if let Some(row) = self
            .description
            .row
            .as_mut()
            .filter(|row| row.generations != generations)
        {
            row.generations = generations;
            self.row = contract(&self.description).expect("generations change only the stored names");
        }
        self
    }

    /// Finds an index by name.
    pub fn index(&self, name: &str) -> Option<(&IndexSpec, &Index)> {
        self.indexes().find(|(spec, _)| spec.name == name)
    }

    /// Finds an index by its ID, which several names may share.
    pub fn index_by_id(&self, id: IndexId) -> Option<(&IndexSpec, &Index)> {
        self.indexes().find(|(_, index)| index.id == id)
    }
}

impl RowContract {
    /// Whether a stored row lacks one of the properties, or has it in another generation.
    pub fn lacks(&self, json: &str) -> bool {
        let (members, mut properties) = (Members::of(json).unwrap_or_default(), self.properties.keys());
        properties.any(|property| members.get(&stored_name(&self.generations, property)).is_none())
    }
}

impl IndexRule {
    /// Whether a user may look up the rows whose first fields have these JSON values.
    pub fn admits(&self, user: &User, index: &Index, equals: &[&str]) -> bool {
        if user.is_anonymous() || (user.is_visitor() && !self.visitors) || equals.len() < self.matches.len() {
            return false;
        }
        let claims: Map<String, Value> = serde_json::from_str(&user.claims).unwrap_or_default();
        let subject = Value::from(&*user.subject);
        let mut matched = index.fields.iter().zip(equals).take(self.matches.len());
        matched.all(|(field, asked)| {
            let claim = self.matches.get(field.property()).and_then(|name| match name.as_str() {
                "sub" => Some(&subject),
                name => users::claim(&claims, name),
            });
            let encoded = |json: &str| {
                let mut bytes = Vec::new();
                field.kind.encode(json, &mut bytes).map(|()| bytes)
            };
            let is_asked = |claim: &Value| {
                let json = match claim {
                    // Otherwise a claim without a value would open all rows that have none.
                    Value::Null | Value::Array(_) | Value::Object(_) => return false,
                    Value::Number(number) if number.is_f64() => return false,
                    Value::Number(number) if field.kind == Kind::Text => format!("\"{number}\""),
                    // The subjects `7` and `007` are two users, and only one of them owns the number 7.
                    Value::String(text) if field.kind == Kind::Number && !is_integer(text) => return false,
                    claim => claim.to_string(),
                };
                encoded(&json).is_some_and(|claim| Some(claim) == encoded(asked))
            };
            match claim {
                Some(Value::Array(claims)) => claims.iter().any(is_asked),
                claim => claim.is_some_and(is_asked),
            }
        })
    }
}

fn is_integer(text: &str) -> bool {
    text.parse::<i128>().is_ok_and(|number| number.to_string() == text)
}

/// The users that the rule admits, and what they see.
impl fmt::Display for IndexRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.visitors {
            "users and visitors"
        } else {
            "signed-in users"
        })?;
        for (at, (field, claim)) in self.matches.iter().enumerate() {
            let word = if at == 0 { "whose" } else { "and whose" };
            write!(
                f,
                " {word} claim `{}` matches `{}`",
                claim.escape_debug(),
                field.escape_debug()
            )?;
        }
        let fields = Vec::from_iter(self.fields.iter().map(|it| format!("`{}`", it.escape_debug())));
        write!(
            f,
            ", who see {}",
            if fields.is_empty() {
                "only keys".to_owned()
            } else {
                fields.join(", ")
            }
        )
    }
}

/// Checks the description's row, if it has one.
pub(super) fn contract(description: &Description) -> Result<Option<RowContract>, String> {
    let Some(spec) = &description.row else { return Ok(None) };
    let method = description.methods.iter().find(|method| method.name == spec.method);
    let method = method.filter(|it| it.kind == MethodKind::Read && it.params.is_empty() && !it.http);
    let name = format!("the row method `{:.128}`", spec.method);
    let schema = match method {
        _ if description.stateless || description.durability == "volatile" => {
            return Err("a stateless or volatile type cannot have a row".to_owned());
        }
        _ if spec.indexes.len() > INDEXES => {
            return Err(format!(
                "the type has {} indexes: the limit is {INDEXES}",
                spec.indexes.len()
            ));
        }
        None => return Err(format!("{name} must be a read method of this type without parameters")),
        Some(method) => &method.result,
    };
    let properties = match alternatives(schema, schema)[..] {
        [only] => only["properties"].as_object(),
        _ => None,
    };
    let properties = properties.ok_or(format!(
        "{name} must return an object with named properties, or that or null"
    ))?;
    let (mut names, mut indexes) = (BTreeSet::new(), Vec::new());
    for index in &spec.indexes {
        bounds::check_name("index", &index.name)?;
        let place = format!("index `{}`", index.name);
        if !names.insert(&index.name) {
            return Err(format!("{place} is defined twice: names must be unique"));
        }
        indexes.push(
            check_index(index, (schema, properties), &spec.generations).map_err(|why| format!("{place}: {why}"))?,
        );
    }
    let mut hasher = blake3::Hasher::new();
    hasher.update(schema.to_string().as_bytes());
    for property in spec.generations.keys() {
        hasher.update(stored_name(&spec.generations, property).as_bytes());
    }
    let hash = hasher.finalize();
    // An undeclared change that a deploy's sample misses must be found soon if it could concern a unique value.
    let is_lazy = !description.rules.is_earlier() && indexes.iter().all(|index| !index.is_unique);
    let writer = hasher.update(&description.version.to_le_bytes()).finalize();
    let writer = u64::from_le_bytes(std::array::from_fn(|at| writer.as_bytes()[at])).max(1);
    Ok(Some(RowContract {
        method: spec.method.clone(),
        shape: u32::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at])).max(1),
        writer: if is_lazy { writer } else { 0 },
        generations: spec.generations.clone(),
        properties: properties.clone(),
        indexes,
    }))
}

fn check_index(
    spec: &IndexSpec,
    (root, properties): (&Value, &Map<String, Value>),
    generations: &Generations,
) -> Result<Index, String> {
    let property = |name: &String| {
        let known = || Vec::from_iter(properties.keys().take(30).map(String::as_str)).join(", ");
        (properties.get(name))
            .ok_or_else(|| format!("the row has no property `{name:.128}`; it has: {:.1000}", known()))
    };
    if !(1..=FIELDS).contains(&spec.fields.len()) || BTreeSet::from_iter(&spec.fields).len() < spec.fields.len() {
        return Err(format!("expected 1 to {FIELDS} different fields"));
    }
    let field = |name: &String| {
        let alternatives = alternatives(root, property(name)?);
        let is_list =
            matches!(alternatives[..], [only] if types(only).eq(["array"]) && only.get("prefixItems").is_none());
        let kind = match is_list {
            true => kind_of(&self::alternatives(root, &alternatives[0]["items"])),
            false => kind_of(&alternatives),
        };
        let kind = kind.ok_or(format!(
            "`{name:.128}` cannot be indexed: expected a boolean, a number, a string or a timestamp, or a list of one of these"
        ))?;
        Ok(Field {
            name: stored_name(generations, name).into_owned(),
            kind,
            is_list,
        })
    };
    let fields = spec.fields.iter().map(field).collect::<Result<Vec<_>, String>>()?;
    if fields.iter().filter(|field| field.is_list).count() > 1 {
        return Err("at most one field may be a list".to_owned());
    }
    if let Some(rule) = &spec.users {
        rule.fields.iter().try_for_each(|name| property(name).map(drop))?;
        let (matched, others) = spec.fields.split_at(rule.matches.len().min(spec.fields.len()));
        if let Some((name, _)) = rule
            .matches
            .iter()
            .find(|(name, claim)| !matched.contains(name) || claim.is_empty())
        {
            return Err(format!(
                "users' `{name:.128}` must be among the index's first fields, and name a claim"
            ));
        }
        if let Some(name) = others.iter().find(|name| !rule.fields.contains(name)) {
            return Err(format!(
                "users can find out `{name:.128}` by ranges, so their `fields` must include it"
            ));
        }
    }
    Ok(Index::new(fields, spec.unique))
}

/// The schemas of what a value can be besides `null`.
fn alternatives<'a>(root: &'a Value, schema: &'a Value) -> Vec<&'a Value> {
    let (mut open, mut found) = (vec![schema], Vec::new());
    for _ in 0..ALTERNATIVES {
        let Some(node) = open.pop() else { return found };
        let pointer = node["$ref"].as_str().and_then(|target| target.strip_prefix('#'));
        let listed = ["anyOf", "oneOf"].into_iter().filter_map(|word| node[word].as_array());
        let below = Vec::from_iter(listed.flatten().chain(pointer.and_then(|it| root.pointer(it))));
        let is_null = node["type"] == "null" || node.get("const") == Some(&Value::Null);
        if (below.is_empty() || node.get("properties").is_some()) && !is_null {
            found.push(node);
        } else {
            open.extend(below);
        }
    }
    Vec::new()
}

/// The JSON types of a schema besides `null`, from its `type` or else its constants.
fn types(schema: &Value) -> impl Iterator<Item = &str> {
    let declared = match &schema["type"] {
        Value::Array(types) => types.as_slice(),
        Value::Null => &[],
        one => std::slice::from_ref(one),
    };
    let constants = schema["enum"]
        .as_array()
        .into_iter()
        .flatten()
        .chain(schema.get("const"));
    let of_constants = constants.filter(|_| declared.is_empty()).map(|value| match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) | Value::Object(_) => "object",
    });
    declared
        .iter()
        .filter_map(Value::as_str)
        .chain(of_constants)
        .filter(|it| *it != "null")
}

/// The kind of a value, if all its alternatives have the same.
fn kind_of(alternatives: &[&Value]) -> Option<Kind> {
    let mut kinds = Vec::new();
    for schema in alternatives {
        types(schema).next()?;
        for name in types(schema) {
            kinds.push(match name {
                "boolean" => Kind::Boolean,
                "integer" | "number" => Kind::Number,
                "string" if is_decimal(schema) => Kind::Number,
                "string" if schema["format"] == "date-time" => Kind::Instant,
                "string" => Kind::Text,
                _ => return None,
            });
        }
    }
    kinds
        .first()
        .copied()
        .filter(|first| kinds.iter().all(|kind| kind == first))
}

#[cfg(test)]
mod tests;
