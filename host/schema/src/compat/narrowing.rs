//! Which pending messages, schedules and callbacks another revision would refuse.
//!
//! Such work stores its arguments by name, and nobody receives its result. So it survives some changes that break
//! callers, such as reordered parameters.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::schema::{self, Side};
use crate::description::{Contract, Method, MethodKind};

/// What a method accepts less than before. Hosts send this to each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Narrowing {
    /// It accepts no delivery at all.
    is_gone: bool,
    /// Parameters that must now be given.
    required: Vec<String>,
    /// Parameters that were removed or whose type accepts less. The host validates no values, so any but null counts.
    changed: Vec<String>,
}

/// The narrowed methods of `old`, under each name that pending work may use.
pub fn narrowings(old: &Contract, new: &Contract) -> BTreeMap<String, Narrowing> {
    let writes = old.description.methods.iter().filter(|it| it.kind == MethodKind::Write);
    let named = writes.flat_map(|method| method.names().map(move |name| (name, method)));
    let narrowed = named.map(|(name, method)| {
        // Work under a former name may be older than the description that links the names.
        let now = match *name == method.name {
            true => new.counterpart(name, method),
            false => new.method(name),
        };
        // The pending work of a type that was stateless already is the calls of tasks, which it still takes.
        let takes_work = old.description.stateless || !new.description.stateless;
        let now = now.filter(|(_, now)| now.kind == MethodKind::Write && takes_work);
        (name.clone(), Narrowing::between(method, now.map(|(_, now)| now)))
    });
    narrowed.filter(|(_, it)| *it != Narrowing::default()).collect()
}

impl Narrowing {
    fn between(old: &Method, new: Option<&Method>) -> Narrowing {
        let mut narrowing = Narrowing {
            is_gone: new.is_none(),
            ..Narrowing::default()
        };
        let Some(new) = new else { return narrowing };
        for now in new.params.iter().filter(|now| now.required) {
            if !old
                .params
                .iter()
                .any(|before| before.name == now.name && before.required)
            {
                narrowing.required.push(now.name.clone());
            }
        }
        for before in &old.params {
            let now = new.params.iter().find(|now| now.name == before.name);
            if now.is_none_or(|now| !schema::compare(&before.schema, &now.schema, Side::Argument).is_empty()) {
                narrowing.changed.push(before.name.clone());
            }
        }
        narrowing
    }

    /// Whether work with these arguments, a JSON object, is sure to fit still.
    pub fn admits(&self, args: &[u8]) -> bool {
        if self.is_gone || *self == Narrowing::default() {
            return !self.is_gone;
        }
        let Ok(mut given) = serde_json::from_slice::<BTreeMap<String, &RawValue>>(args) else {
            return false;
        };
        given.retain(|_, value| value.get() != "null");
        self.required.iter().all(|name| given.contains_key(name))
            && !self.changed.iter().any(|name| given.contains_key(name))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::compat::differences;

    fn contract(methods: Value) -> Result<Contract, String> {
        let document = json!({ "name": "trip", "durability": "committed", "edition": 3, "methods": methods });
        Contract::read_new(document.to_string().as_bytes())
    }

    fn pay(name: &str, formerly: &[&str], params: Value) -> Contract {
        contract(json!([{ "name": name, "kind": "write", "formerly": formerly, "params": params }])).unwrap()
    }

    #[test]
    fn a_former_name_keeps_callers_and_pending_work() {
        let (first, renamed) = (pay("pay", &[], json!([])), pay("settle", &["pay"], json!([])));
        assert_eq!(differences(&first, &renamed), [""; 0]);
        assert!(narrowings(&first, &renamed).is_empty());
        assert!(
            narrowings(&renamed, &first).is_empty(),
            "a rollback maps the new name back"
        );
        assert_eq!(renamed.current_name("pay"), "settle");

        let cleaned = pay("settle", &[], json!([]));
        assert_eq!(
            differences(&renamed, &cleaned),
            ["`pay`, a former name of `settle`, was removed"]
        );
        assert!(!narrowings(&renamed, &cleaned)["pay"].admits(b"{}"));
        assert!(!narrowings(&first, &cleaned)["pay"].admits(b"{}"));
    }

    #[test]
    fn a_former_name_must_be_unambiguous_and_valid() {
        let refusal = |formerly: &str| {
            let methods =
                json!([{ "name": "a", "kind": "write", "formerly": [formerly] }, { "name": "b", "kind": "read" }]);
            contract(methods).unwrap_err()
        };
        assert_eq!(refusal("b"), "`a` has the former name `b`, which already names `b`");
        assert!(refusal("x/y").contains("is invalid"));
    }

    #[test]
    fn only_work_whose_arguments_are_affected_is_refused() {
        let param = |name: &str, kind: &str, required: bool| json!({ "name": name, "schema": { "type": kind }, "required": required });
        let old = json!([
            param("a", "integer", true),
            param("b", "string", false),
            param("c", "string", false)
        ]);
        let old = pay("pay", &[], old);
        let reordered = json!([
            param("c", "string", false),
            param("b", "string", false),
            param("a", "number", true)
        ]);
        assert!(narrowings(&old, &pay("pay", &[], reordered)).is_empty());

        let new = pay(
            "pay",
            &[],
            json!([param("a", "integer", true), param("b", "string", true)]),
        );
        let narrowing = &narrowings(&old, &new)["pay"];
        assert!(narrowing.admits(br#"{"a":1,"b":"x","c":null}"#));
        assert!(!narrowing.admits(br#"{"a":1,"b":null}"#), "`b` is required now");
        assert!(!narrowing.admits(br#"{"a":1,"b":"x","c":"y"}"#), "`c` is gone");

        let retyped = json!([
            param("a", "string", true),
            param("b", "string", false),
            param("c", "string", false)
        ]);
        assert!(!narrowings(&old, &pay("pay", &[], retyped))["pay"].admits(br#"{"a":1}"#));
    }
}
