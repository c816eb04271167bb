//! What a method's result schema says about a part of its value: whether a string is a decimal or a timestamp, and
//! whether a list is a set.
//!
//! **Not here:** validation. A value that does not fit its schema is taken as plain JSON.

use granary_schema::description::is_decimal;
use serde_json::Value;

/// Subschemas that are followed for one part. Ends cycles of `$ref`.
const MAX_NODES: usize = 1_000;

/// The subschemas that may describe one part of a value: several if there are alternatives, none if nothing is known.
#[derive(Clone, Debug)]
pub(super) struct Shape<'a> {
    root: &'a Value,
    nodes: Vec<&'a Value>,
}

impl<'a> Shape<'a> {
    /// The shape of a whole value.
    pub(super) fn new(schema: &'a Value) -> Shape<'a> {
        Shape::expand(schema, vec![schema])
    }

    fn expand(root: &'a Value, mut nodes: Vec<&'a Value>) -> Shape<'a> {
        let mut at = 0;
        while at < nodes.len() && nodes.len() < MAX_NODES {
            let node = nodes[at];
            let pointer = node["$ref"].as_str().and_then(|target| target.strip_prefix('#'));
            nodes.extend(pointer.and_then(|pointer| root.pointer(pointer)));
            for keyword in ["anyOf", "oneOf", "allOf"] {
                nodes.extend(node[keyword].as_array().into_iter().flatten());
            }
            at += 1;
        }
        Shape { root, nodes }
    }

    /// The shape of an object's member or a list's item.
    pub(super) fn child(&self, step: &str) -> Shape<'a> {
        let index = step.parse::<usize>().ok();
        let mut children = Vec::new();
        for node in &self.nodes {
            match node["properties"].get(step) {
                Some(member) => children.push(member),
                None => {
                    children.extend(node.get("additionalProperties"));
                    children.extend(
                        node["patternProperties"]
                            .as_object()
                            .into_iter()
                            .flat_map(|all| all.values()),
                    );
                }
            }
            children.extend(index.and_then(|index| node["prefixItems"].get(index).or(node.get("items"))));
        }
        Shape::expand(self.root, children)
    }

    pub(super) fn is_decimal(&self) -> bool {
        self.is_always("string", is_decimal)
    }

    pub(super) fn is_timestamp(&self) -> bool {
        self.is_always("string", |node| node["format"] == "date-time")
    }

    pub(super) fn is_set(&self) -> bool {
        self.is_always("array", |node| node["uniqueItems"] == true)
    }

    /// Whether a value has the schema's types and required members on the way along `steps`, and everywhere below.
    pub(super) fn fits(&self, value: &Value, steps: &[String]) -> bool {
        let below = |step: &str, part| self.child(step).fits(part, steps.get(1..).unwrap_or_default());
        let is_used = |step: &str| steps.first().is_none_or(|first| first == step);
        self.admits(value)
            && match value {
                Value::Array(items) => {
                    let items = items.iter().enumerate().map(|(at, item)| (at.to_string(), item));
                    items
                        .filter(|(step, _)| is_used(step))
                        .all(|(step, item)| below(&step, item))
                }
                Value::Object(members) => {
                    let mut used = members.iter().filter(|(name, _)| is_used(name));
                    self.required().all(|name| !is_used(name) || members.contains_key(name))
                        && used.all(|(name, member)| below(name, member))
                }
                _ => true,
            }
    }

    /// The members that every alternative of an object has.
    fn required(&self) -> impl Iterator<Item = &'a str> {
        let names = |node: &'a Value| {
            node["required"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_str)
        };
        let objects = Vec::from_iter(
            self.nodes
                .iter()
                .copied()
                .filter(|node| node.get("properties").is_some()),
        );
        let of_first = objects.first().copied().into_iter().flat_map(names);
        of_first.filter(move |name| objects.iter().all(|node| names(node).any(|other| other == *name)))
    }

    /// Whether the part may have a value of this JSON type. `null` and a schema that names no type always pass.
    fn admits(&self, value: &Value) -> bool {
        let mut types = self.nodes.iter().flat_map(|node| {
            let declared = node["type"]
                .as_array()
                .map_or(std::slice::from_ref(&node["type"]), Vec::as_slice);
            let declared = declared.iter().filter_map(Value::as_str);
            let constants = node["enum"].as_array().into_iter().flatten().chain(node.get("const"));
            let constants = constants.filter(|_| node.get("type").is_none());
            (declared.map(|name| if name == "integer" { "number" } else { name })).chain(constants.map(json_type))
        });
        let found = json_type(value);
        found == "null" || types.clone().next().is_none() || types.any(|name| name == found)
    }

    /// Whether some alternative has the property, and no other alternative of the same JSON type lacks it. Fixed
    /// words, such as an enum's unit variants, are no such alternative.
    fn is_always(&self, kind: &str, has: impl Fn(&Value) -> bool) -> bool {
        let is_rival = |node: &Value| {
            let kinds = node["type"]
                .as_array()
                .map_or(std::slice::from_ref(&node["type"]), Vec::as_slice);
            kinds.iter().any(|other| other == kind) && node.get("enum").or(node.get("const")).is_none()
        };
        self.nodes.iter().any(|node| has(node)) && self.nodes.iter().all(|node| has(node) || !is_rival(node))
    }
}

fn json_type<'a>(value: &Value) -> &'a str {
    match value {
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
        Value::Bool(_) => "boolean",
        Value::Null => "null",
        Value::Number(_) => "number",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::query::Path;

    #[test]
    fn a_value_of_an_earlier_type_is_not_admitted() {
        for (schema, admitted) in [
            (json!({"type": "integer"}), vec!["5", "null"]),
            (
                json!({"anyOf": [{"type": "null"}, {"enum": ["a"]}]}),
                vec![r#""5""#, "null"],
            ),
            (json!({"type": ["array", "boolean"]}), vec!["[5]", "true", "null"]),
            (json!(true), vec!["5", r#""5""#, "[5]", "true", "null"]),
        ] {
            let all = ["5", r#""5""#, "[5]", "true", "null"].into_iter();
            assert_eq!(
                Vec::from_iter(all.filter(|json| Shape::new(&schema).admits(&serde_json::from_str(json).unwrap()))),
                admitted,
                "{schema}"
            );
        }
    }

    #[test]
    fn a_nested_value_of_an_earlier_type_fits_only_where_it_is_not_used() {
        let schema = json!({"required": ["zip", "tags"], "properties": {
            "zip": {"type": "integer"}, "city": {"type": "string"}, "tags": {"items": {"type": "integer"}},
            "kind": {"oneOf": [{"properties": {"a": {}}, "required": ["a"]}, {"properties": {"b": {}}, "required": ["b"]}]},
        }});
        let paths = ["", "/zip", "/city", "/tags", "/tags/0", "/kind/a"];
        for (value, unfit) in [
            (json!({"zip": 1, "tags": [1], "kind": {"b": 1}}), vec![]),
            (json!({"zip": "1", "tags": []}), vec!["", "/zip"]),
            (json!({"tags": []}), vec!["", "/zip"]),
            (json!({"zip": 1, "tags": [1, "2"]}), vec!["", "/tags"]),
        ] {
            let is_unfit = |path: &&str| !Shape::new(&schema).fits(&value, path.parse::<Path>().unwrap().steps());
            assert_eq!(Vec::from_iter(paths.into_iter().filter(is_unfit)), unfit, "{value}");
        }
    }

    #[test]
    fn decimals_are_found_wherever_a_schema_puts_them() {
        let decimal = json!({"type": "string", "pattern": r"^-?\d+(\.\d+)?$"});
        let variant = |total: &Value| json!({"type": "object", "properties": {"total": total}});
        let text = json!({"type": "string"});
        let schema = json!({
            "$defs": {"Money": {"type": "string", "format": "decimal"}, "Loop": {"$ref": "#/$defs/Loop"}},
            "properties": {
                "plain": decimal, "text": text, "loop": {"$ref": "#/$defs/Loop"}, "next": {"$ref": "#"},
                "optional": {"anyOf": [{"$ref": "#/$defs/Money"}, {"type": "null"}]},
                "list": {"items": decimal}, "pair": {"prefixItems": [text, decimal]},
                "map": {"additionalProperties": decimal},
                "status": {"oneOf": [{"type": "object"}, variant(&decimal)]},
                "either": {"oneOf": [variant(&text), variant(&decimal)]},
            },
        });
        let is_decimal = |path: &str| path.parse::<Path>().unwrap().shape(&Shape::new(&schema)).is_decimal();
        for path in [
            "/plain",
            "/next/plain",
            "/optional",
            "/list/7",
            "/pair/1",
            "/map/a",
            "/status/total",
        ] {
            assert!(is_decimal(path), "{path}");
        }
        for path in ["", "/text", "/loop", "/pair/0", "/list/a", "/either/total", "/none"] {
            assert!(!is_decimal(path), "{path}");
        }
    }
}
