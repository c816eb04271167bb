//! The schemas that may apply to one value, with references, `allOf`, `anyOf` and `oneOf` resolved.
//!
//! This is not validation: an alternative is ruled out only by its type, its required members or its tag.

use serde_json::Value;
use serde_json::value::RawValue;

/// Stops a cycle of references. A deploy allows no longer chain.
const CHAIN_LIMIT: usize = 64;

/// Bounds the work for one call, since nested alternatives multiply.
pub(super) struct Budget(usize);

impl Budget {
    pub(super) fn for_bytes(bytes: usize) -> Budget {
        Budget(100_000 + 32 * bytes)
    }

    pub(super) fn spend(&mut self, steps: usize) -> Option<()> {
        self.0 = self.0.checked_sub(steps)?;
        Some(())
    }
}

/// Schemas that all apply. Without any, every value is allowed.
type Conjunction<'a> = Vec<&'a Value>;

/// A value satisfies at least one of the conjunctions. Methods return `None` when the budget is spent.
pub(super) struct Alternatives<'a> {
    root: &'a Value,
    any_of: Vec<Conjunction<'a>>,
}

impl<'a> Alternatives<'a> {
    pub(super) fn of(root: &'a Value, budget: &mut Budget) -> Option<Alternatives<'a>> {
        let any_of = expand(root, root, vec![Vec::new()], budget, 0)?;
        Some(Alternatives { root, any_of })
    }

    pub(super) fn len(&self) -> usize {
        self.any_of.len()
    }

    /// Whether there are alternatives, and each has a property.
    pub(super) fn all_are(&self, has: fn(&Value) -> bool) -> bool {
        all_have(self.any_of.iter(), has)
    }

    /// [`all_are`](Self::all_are) for the alternatives that allow a number.
    pub(super) fn all_numbers_are(&self, has: fn(&Value) -> bool) -> bool {
        let allows_number = |schema: &&Value| allows(schema, "number") || allows(schema, "integer");
        all_have(self.any_of.iter().filter(|all| all.iter().all(allows_number)), has)
    }

    pub(super) fn for_list(&self) -> Alternatives<'a> {
        self.filter(|schema| allows(schema, "array"))
    }

    pub(super) fn for_object(&self, members: &[(String, &RawValue)], budget: &mut Budget) -> Option<Alternatives<'a>> {
        budget.spend(self.len() * members.len())?;
        let has = |wanted: &Value| members.iter().any(|(name, _)| wanted == name);
        Some(self.filter(|schema| {
            let fits_tag = |(name, value): &(String, &RawValue)| match &schema["properties"][name]["const"] {
                Value::String(tag) => serde_json::from_str::<String>(value.get()).is_ok_and(|text| text == *tag),
                _ => true,
            };
            allows(schema, "object") && list(schema, "required").iter().all(has) && members.iter().all(fits_tag)
        }))
    }

    fn filter(&self, may_accept: impl Fn(&Value) -> bool) -> Alternatives<'a> {
        let any_of = self
            .any_of
            .iter()
            .filter(|all| all.iter().all(|schema| may_accept(schema)));
        Alternatives {
            root: self.root,
            any_of: any_of.cloned().collect(),
        }
    }

    /// The position from which all items of a list have the same schema.
    pub(super) fn prefix_len(&self) -> usize {
        let lengths = self
            .any_of
            .iter()
            .flatten()
            .map(|schema| list(schema, "prefixItems").len());
        lengths.max().unwrap_or(0)
    }

    pub(super) fn item(&self, index: usize, budget: &mut Budget) -> Option<Alternatives<'a>> {
        self.descend(budget, |schema| {
            list(schema, "prefixItems").get(index).or(schema.get("items"))
        })
    }

    pub(super) fn member(&self, name: &str, budget: &mut Budget) -> Option<Alternatives<'a>> {
        self.descend(budget, |schema| {
            let other = schema.get("additionalProperties");
            let by_pattern = || match schema["patternProperties"].as_object() {
                None => other,
                // A map with integer keys: every valid name matches the one pattern.
                Some(patterns) if patterns.len() == 1 && other == Some(&Value::Bool(false)) => patterns.values().next(),
                Some(_) => None,
            };
            schema["properties"].get(name).or_else(by_pattern)
        })
    }

    fn descend(&self, budget: &mut Budget, part: impl Fn(&'a Value) -> Option<&'a Value>) -> Option<Alternatives<'a>> {
        let mut any_of: Vec<Conjunction<'a>> = Vec::new();
        for all in &self.any_of {
            let mut found = vec![Vec::new()];
            for schema in all.iter().filter_map(|schema| part(schema)) {
                found = expand(self.root, schema, found, budget, 0)?;
            }
            budget.spend(found.len())?;
            any_of.append(&mut found);
        }
        // Alternatives that refer to the same recursive type would otherwise double with each level.
        let addresses =
            |all: &Conjunction<'a>| all.iter().map(|schema| std::ptr::from_ref(*schema)).collect::<Vec<_>>();
        any_of.sort_by_cached_key(addresses);
        any_of.dedup_by(|one, other| addresses(one) == addresses(other));
        Some(Alternatives {
            root: self.root,
            any_of,
        })
    }
}

/// Adds `schema` to each of the conjunctions.
fn expand<'a>(
    root: &'a Value,
    schema: &'a Value,
    mut any_of: Vec<Conjunction<'a>>,
    budget: &mut Budget,
    chain: usize,
) -> Option<Vec<Conjunction<'a>>> {
    budget.spend(1 + any_of.iter().map(|all| 1 + all.len()).sum::<usize>())?;
    if chain > CHAIN_LIMIT {
        return None;
    }
    let reference = schema["$ref"].as_str();
    let target = reference.and_then(|to| root.pointer(to.strip_prefix('#')?));
    if target.is_none() || schema.as_object().is_some_and(|keywords| keywords.len() > 1) {
        any_of.iter_mut().for_each(|all| all.push(schema));
    }
    for part in target.into_iter().chain(list(schema, "allOf")) {
        any_of = expand(root, part, any_of, budget, chain + 1)?;
    }
    for choices in [list(schema, "anyOf"), list(schema, "oneOf")] {
        if !choices.is_empty() {
            let before = std::mem::take(&mut any_of);
            for choice in choices {
                any_of.append(&mut expand(root, choice, before.clone(), budget, chain + 1)?);
            }
        }
    }
    Some(any_of)
}

fn all_have<'a>(any_of: impl Iterator<Item = &'a Conjunction<'a>>, has: fn(&Value) -> bool) -> bool {
    let mut any_of = any_of.peekable();
    any_of.peek().is_some() && any_of.all(|all| all.iter().any(|schema| has(schema)))
}

fn allows(schema: &Value, kind: &str) -> bool {
    match &schema["type"] {
        Value::String(only) => only == kind,
        Value::Array(kinds) => kinds.iter().any(|one| one == kind),
        _ => *schema != false && !matches!(schema.get("const"), Some(Value::Null | Value::String(_))),
    }
}

fn list<'a>(schema: &'a Value, keyword: &str) -> &'a [Value] {
    schema[keyword].as_array().map_or(&[], Vec::as_slice)
}
