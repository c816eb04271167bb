//! How an argument is written where everything is text: in a query string, or on the command line.

use serde_json::Value;

/// How deep references between schemas are followed: a schema may refer to itself.
const REFERENCE_LIMIT: usize = 8;
/// How many schemas are looked at: alternatives of alternatives multiply.
const STEP_LIMIT: usize = 1_000;

/// How one value is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// The text itself is the string.
    Text,
    /// The text is JSON.
    Json,
}

/// How a parameter is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// As one value.
    One(Form),
    /// As one value per item.
    List(Form),
}

/// How a parameter with this schema is written.
pub fn reading(schema: &Value) -> Reading {
    let mut kinds = Kinds::default();
    kinds.collect(schema, schema, 0);
    match kinds {
        Kinds { other: true, .. } => Reading::One(Form::Json),
        Kinds {
            text: true, list: None, ..
        } => Reading::One(Form::Text),
        Kinds {
            text: false,
            list: Some(items),
            ..
        } => Reading::List(items),
        _ => Reading::One(Form::Json),
    }
}

/// The kinds of values that a schema's alternatives allow, null aside.
#[derive(Debug, Default)]
struct Kinds {
    text: bool,
    list: Option<Form>,
    other: bool,
    steps: usize,
}

impl Kinds {
    fn collect(&mut self, root: &Value, schema: &Value, depth: usize) {
        self.steps += 1;
        if depth > REFERENCE_LIMIT || self.steps > STEP_LIMIT {
            self.other = true;
            return;
        }
        if let Some(to) = schema.get("$ref").and_then(Value::as_str) {
            let target = to.strip_prefix('#').and_then(|pointer| root.pointer(pointer));
            return self.collect(root, target.unwrap_or(&Value::Null), depth + 1);
        }
        for word in ["anyOf", "oneOf"] {
            if let Some(alternatives) = schema.get(word).and_then(Value::as_array) {
                return alternatives.iter().for_each(|one| self.collect(root, one, depth + 1));
            }
        }
        match (schema.get("type"), schema.get("const")) {
            (Some(Value::Array(kinds)), _) => kinds.iter().for_each(|kind| self.kind(root, schema, kind, depth)),
            (Some(kind), _) => self.kind(root, schema, kind, depth),
            (None, Some(Value::String(_))) => self.text = true,
            (None, Some(Value::Null)) => {}
            _ => self.other = true,
        }
    }

    fn kind(&mut self, root: &Value, schema: &Value, kind: &Value, depth: usize) {
        match kind.as_str() {
            Some("null") => {}
            Some("string") => self.text = true,
            Some("array") => {
                let mut items = Kinds {
                    steps: self.steps,
                    ..Kinds::default()
                };
                match schema.get("items") {
                    Some(schema) => items.collect(root, schema, depth + 1),
                    None => items.other = true,
                }
                self.steps = items.steps;
                let text = items.text && !items.other && items.list.is_none();
                self.list = Some(if text { Form::Text } else { Form::Json });
            }
            _ => self.other = true,
        }
    }
}
