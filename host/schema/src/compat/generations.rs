//! Which properties of a row a deploy turns into new ones.
//!
//! **Not here:** what that means for stored rows ([`granary_core::rows::generations`]).

use std::collections::BTreeSet;

use granary_core::rows::generations::{Generations, stored_name};
use granary_core::rows::layout::Members;
use serde_json::Value;

use super::schema::{self, Side};
use crate::description::{Contract, RowContract};

/// The generations of a revision that follows `old`. A property gets the generation `fresh` if the row has another version,
/// if its old values may not fit its type, or if it is among the `changed`.
///
/// That includes a property which `old` lacks: idle grains keep it from a revision that was replaced or rolled back.
pub fn next(old: &Contract, new: &Contract, changed: &BTreeSet<String>, fresh: u32) -> Generations {
    let Some(after) = &new.row else {
        return Generations::new();
    };
    let version = |contract: &Contract| contract.description.row.as_ref().map_or(1, |row| row.version);
    let generation = |name: &String| {
        let was = old.row.as_ref().and_then(|before| property(old, before, name));
        let schemas = was.zip(property(new, after, name));
        let is_new = version(old) != version(new)
            || changed.contains(name)
            || schemas.is_some_and(|(was, is)| !schema::compare(&was, &is, Side::Stored).is_empty());
        let generation = if is_new {
            Some(&fresh)
        } else {
            old.row.as_ref()?.generations.get(name)
        };
        Some((name.clone(), *generation?))
    };
    after.properties.keys().filter_map(generation).collect()
}

/// The properties that both revisions have, in different generations.
pub fn renewed(old: &Contract, new: &Contract) -> Vec<String> {
    let Some((before, after)) = old.row.as_ref().zip(new.row.as_ref()) else {
        return Vec::new();
    };
    let shared = after
        .properties
        .keys()
        .filter(|name| before.properties.contains_key(*name));
    let renewed = shared.filter(|name| before.generations.get(*name) != after.generations.get(*name));
    renewed.cloned().collect()
}

/// The properties that differ between a grain's stored row and the one that `contract` computes from the same state,
/// although they are of one generation. `None` is the row `null`. A module with earlier rules has complete lookups
/// during every deploy, so there only unique properties count.
pub fn changed(contract: &Contract, old: Option<&str>, new: Option<&str>) -> Vec<String> {
    let Some(row) = contract.row.as_ref().filter(|_| old != new) else {
        return Vec::new();
    };
    let (old, new) = (old.and_then(Members::of), new.and_then(Members::of));
    let is_unique = |name: &String| {
        contract
            .indexes()
            .any(|(spec, _)| spec.unique && spec.fields.contains(name))
    };
    let differs = |name: &String| {
        let name = stored_name(&row.generations, name);
        let value = |members: &Members<'_>| Some(canonical(&serde_json::from_str(members.get(&name)?.get()).ok()?));
        match (&old, &new) {
            (Some(old), new) => value(old).is_some_and(|was| Some(was) != new.as_ref().and_then(value)),
            (None, _) => true,
        }
    };
    let watched = row
        .properties
        .keys()
        .filter(|name| !contract.rules().is_earlier() || is_unique(name));
    watched.filter(|name| differs(name)).cloned().collect()
}

/// A property's schema as a document of its own.
fn property(contract: &Contract, row: &RowContract, name: &str) -> Option<Value> {
    let (mut schema, (_, method)) = (row.properties.get(name)?.clone(), contract.method(&row.method)?);
    for keyword in ["$defs", "definitions"] {
        if let Some((schema, definitions)) = schema.as_object_mut().zip(method.result.get(keyword)) {
            schema.insert(keyword.to_owned(), definitions.clone());
        }
    }
    Some(schema)
}

/// A value without the order of its elements, which for a hash set or a hash map changes with every upgrade.
fn canonical(value: &Value) -> String {
    let mut parts: Vec<String> = match value {
        Value::Array(elements) => elements.iter().map(canonical).collect(),
        Value::Object(members) => members
            .iter()
            .map(|(name, it)| format!("{name:?}:{}", canonical(it)))
            .collect(),
        scalar => return scalar.to_string(),
    };
    parts.sort_unstable();
    format!("[{}]", parts.join(","))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn contract(rules: u32, version: u32, plans: &[&str]) -> Contract {
        let properties = json!({
            "email": {"type": "string"},
            "plan": {"$ref": "#/$defs/Plan"},
            "tags": {"type": "array", "items": {"type": "string"}},
        });
        let result =
            json!({"type": "object", "properties": properties, "$defs": {"Plan": {"type": "string", "enum": plans}}});
        let indexes = json!([{"name": "by_email", "fields": ["email"], "unique": true}]);
        let description = json!({
            "name": "customer", "durability": "committed", "edition": rules,
            "methods": [{"name": "row", "kind": "read", "params": [], "result": result}],
            "row": {"method": "row", "indexes": indexes, "version": version},
        });
        Contract::read(description.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn a_property_is_new_if_it_is_declared_narrowed_or_seen_to_differ() {
        let old = contract(3, 1, &["free", "paid"]).with_generations([("tags".to_owned(), 1)].into());
        let renews = |new: Contract, changed: &[&str]| {
            let generations = next(&old, &new, &changed.iter().map(|it| (*it).to_owned()).collect(), 2);
            renewed(&old, &new.with_generations(generations))
        };
        assert_eq!(renews(contract(3, 1, &["free", "paid", "trial"]), &[]), [""; 0]);
        assert_eq!(renews(contract(3, 1, &["free"]), &[]), ["plan"]);
        assert_eq!(renews(contract(3, 1, &["free", "paid"]), &["email"]), ["email"]);
        assert_eq!(
            renews(contract(3, 2, &["free", "paid"]), &[]),
            ["email", "plan", "tags"]
        );
    }

    #[test]
    fn a_property_that_returns_is_new_if_it_is_declared_or_seen_to_differ() {
        let (mut without_plan, mut without_row) = (contract(3, 1, &["free"]), contract(3, 1, &["free"]));
        without_plan.row.as_mut().unwrap().properties.remove("plan");
        (without_row.row, without_row.description.row) = (None, None);
        for old in [without_plan, without_row] {
            let plan = |version, changed: &[&str]| {
                let changed = changed.iter().map(|it| (*it).to_owned()).collect();
                next(&old, &contract(3, version, &["free"]), &changed, 7).remove("plan")
            };
            assert_eq!(
                [plan(1, &[]), plan(1, &["plan"]), plan(2, &[])],
                [None, Some(7), Some(7)]
            );
        }
    }

    #[test]
    fn only_the_indexes_of_a_new_property_are_new() {
        let id = |property: &str| {
            let contract = contract(3, 1, &["free"]).with_generations([(property.to_owned(), 7)].into());
            contract.index("by_email").unwrap().1.id
        };
        assert_eq!(id("plan"), contract(3, 1, &["free"]).index("by_email").unwrap().1.id);
        assert_ne!(id("plan"), id("email"));
    }

    #[test]
    fn earlier_rules_compare_only_unique_properties_and_none_compare_order() {
        let old = Some(r#"{"email":"A","plan":"free","tags":["x","y"]}"#);
        let new = Some(r#"{"email":"a","plan":"paid","tags":["y","x"]}"#);
        let (second, third) = (contract(2, 1, &["free"]), contract(3, 1, &["free"]));
        assert_eq!(changed(&second, old, new), ["email"]);
        assert_eq!(changed(&third, old, new), ["email", "plan"]);
        assert_eq!(changed(&second, old, None), ["email"]);
        assert_eq!(changed(&second, None, new), ["email"]);
        assert_eq!(changed(&third, Some("{}"), new), [""; 0]);
    }
}
