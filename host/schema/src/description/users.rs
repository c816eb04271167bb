//! What a type lets end users do: its topics, and the rules on its methods and topics.
//!
//! **Not here:** running a rule's hook (`calls::authorize` in `granary_runtime`).

use std::collections::BTreeSet;
use std::fmt;

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_core::identity::User;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{Description, MethodKind};

/// Which users may use a method or topic. They must meet every condition that is set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
// A condition that this release ignored would let too many users in.
#[serde(deny_unknown_fields)]
pub struct UserRule {
    /// The claim that the grain's key must equal, or be in if the claim is an array.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The read method that must return `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hook: Option<String>,
    /// Whether visitors count as users too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub visitors: bool,
}

/// A named stream of a grain's events.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Topic {
    /// The name: the last part of a subscription's path.
    pub name: String,
    /// JSON Schema of an event.
    #[serde(default = "any_value")]
    pub event: Value,
    /// Which users may subscribe; none if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users: Option<UserRule>,
}

fn any_value() -> Value {
    Value::Bool(true)
}

/// What a caller wants of a grain. Its JSON is the argument of a hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Action<'a> {
    /// Call or watch this method.
    Call(&'a str),
    /// Send an HTTP request to this handler, through a mount.
    #[serde(rename = "call")]
    Handle(&'a str),
    /// Subscribe to this topic.
    Subscribe(&'a str),
}

impl Action<'_> {
    /// The refusal of a user. It is the same whatever the reason, so that users cannot tell which names exist.
    pub fn forbidden(self, grain: &GrainName) -> CallFailure {
        let detail = match self {
            Action::Call(method) | Action::Handle(method) => {
                format!("this user may not call `{method:.128}` of `{grain}`")
            }
            Action::Subscribe(topic) => format!("this user may not subscribe to `{topic:.128}` of `{grain}`"),
        };
        CallFailure::before(Code::Forbidden, detail)
    }
}

impl UserRule {
    /// Whether every user who has passed `checked` also passes this rule.
    pub fn follows_from(&self, checked: &UserRule) -> bool {
        (self.key.is_none() || self.key == checked.key)
            && (self.hook.is_none() || self.hook == checked.hook)
            && (self.visitors || !checked.visitors)
    }

    fn admits_key(&self, user: &User, key: &str) -> bool {
        let is_key = |claim: &Value| match claim {
            Value::String(text) => text == key,
            Value::Number(number) => !number.is_f64() && number.to_string() == key,
            _ => false,
        };
        match self.key.as_deref() {
            None => true,
            Some("sub") => &*user.subject == key,
            Some(name) => {
                let claims: Map<String, Value> = serde_json::from_str(&user.claims).unwrap_or_default();
                match claim(&claims, name) {
                    Some(Value::Array(claims)) => claims.iter().any(is_key),
                    claim => claim.is_some_and(is_key),
                }
            }
        }
    }
}

/// A claim by its name, or else by a path with dots. Names may have dots themselves, as URLs do.
pub(super) fn claim<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    let below = |(dot, _)| claim(claims.get(&path[..dot])?.as_object()?, &path[dot + 1..]);
    claims.get(path).or_else(|| path.match_indices('.').find_map(below))
}

/// The users that the rule admits.
impl fmt::Display for UserRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self
            .key
            .iter()
            .map(|claim| format!("whose claim `{}` matches the key", claim.escape_debug()));
        let hook = self.hook.iter().map(|hook| format!("whom `{hook}` admits"));
        match Vec::from_iter(key.chain(hook)) {
            conditions if conditions.is_empty() && self.visitors => f.write_str("all signed-in users and visitors"),
            conditions if conditions.is_empty() => f.write_str("all signed-in users"),
            conditions if self.visitors => write!(f, "users and visitors {}", conditions.join(" and ")),
            conditions => write!(f, "users {}", conditions.join(" and ")),
        }
    }
}

impl super::Contract {
    /// Finds a topic by name.
    pub fn topic(&self, name: &str) -> Option<&Topic> {
        self.description.topics.iter().find(|topic| topic.name == name)
    }

    /// Checks all of the action's rule but its hook, which it returns.
    pub fn admit(&self, user: &User, grain: &GrainName, action: Action<'_>) -> Result<Option<&str>, CallFailure> {
        let rule = match action {
            Action::Call(method) => {
                // By calling a handler directly, a user could make up its URL and the client's address.
                let method = self.method(method).filter(|(_, method)| !method.http);
                method.and_then(|(_, method)| method.users.as_ref())
            }
            Action::Handle(name) => match self.handler(name).map(|handler| handler.users.as_ref()) {
                Some(None) => return Ok(None),
                Some(Some(_)) if user.is_anonymous() => {
                    let detail = "this path requires a user's token: send `authorization: Bearer TOKEN`, or a valid \
                                  sign-in cookie from an allowed origin";
                    return Err(CallFailure::before(Code::Unauthenticated, detail));
                }
                rule => rule.flatten(),
            },
            Action::Subscribe(topic) => self.topic(topic).and_then(|topic| topic.users.as_ref()),
        };
        let rule = rule.filter(|rule| !user.is_anonymous() && (rule.visitors || !user.is_visitor()));
        let rule = rule.filter(|rule| rule.admits_key(user, grain.key.as_str()));
        Ok(rule.ok_or_else(|| action.forbidden(grain))?.hook.as_deref())
    }
}

impl Description {
    /// Whether any rule admits visitors.
    pub fn admits_visitors(&self) -> bool {
        let of_methods = self.methods.iter().map(|method| &method.users);
        let rules = of_methods.chain(self.topics.iter().map(|topic| &topic.users));
        let of_indexes = self
            .row
            .iter()
            .flat_map(|row| &row.indexes)
            .flat_map(|index| &index.users);
        rules.flatten().any(|rule| rule.visitors) || of_indexes.into_iter().any(|rule| rule.visitors)
    }
}

/// Refuses rules that could never be met or evaluated.
pub(super) fn check(description: &Description) -> Result<(), String> {
    let mut names = BTreeSet::new();
    for topic in &description.topics {
        let place = format!("topic `{}`", topic.name);
        if !names.insert(&topic.name) {
            return Err(format!("{place} is defined twice: names must be unique"));
        }
        if description.stateless {
            return Err(format!("{place}: a stateless type cannot have topics"));
        }
        check_rule(description, topic.users.as_ref()).map_err(|why| format!("{place}: {why}"))?;
    }
    description.methods.iter().try_for_each(|method| {
        match method.users.is_some() && !method.visibility.is_public() {
            true => Err("an internal method cannot be open to users".to_owned()),
            false => check_rule(description, method.users.as_ref()),
        }
        .map_err(|why| format!("method `{}`: {why}", method.name))
    })
}

fn check_rule(description: &Description, rule: Option<&UserRule>) -> Result<(), String> {
    let Some(UserRule { key, hook, .. }) = rule else {
        return Ok(());
    };
    if key.as_deref() == Some("") {
        return Err("`key` must name a claim, such as \"sub\"".to_owned());
    }
    let Some(hook) = hook else { return Ok(()) };
    match description.methods.iter().find(|method| method.name == *hook) {
        Some(method) if method.kind == MethodKind::Read && method.params.len() <= 1 => Ok(()),
        _ => Err(format!(
            "the hook `{hook:.128}` must be a read method of this type that takes the action or no argument"
        )),
    }
}

#[cfg(test)]
mod tests {
    use granary_core::id::{GrainKey, GrainType};
    use serde_json::json;

    use super::super::Contract;
    use super::*;

    fn contract(method: Value, topics: Value) -> Result<Contract, String> {
        let hook = json!({"name": "may", "kind": "read", "visibility": "internal"});
        let document =
            json!({"name": "t", "durability": "committed", "edition": 3, "methods": [method, hook], "topics": topics});
        Contract::read_new(document.to_string().as_bytes())
    }

    fn ruled(users: Value) -> Value {
        json!({"name": "m", "kind": "write", "users": users})
    }

    #[test]
    fn the_key_must_equal_the_claim_or_be_in_it() {
        let claims = json!({"sub": "ann", "org": "x", "id": 7, "teams": ["a", 8, ["b"]], "no": null, "yes": true,
            "meta": {"org": "x", "teams": ["a"]}, "https://a.example/own": {"id": 7}, "a.b": "b", "a": {"b": "x"}});
        let user = User {
            claims: claims.to_string().into(),
            ..User::anonymous("ann")
        };
        let keys = ["ann", "Ann", "x", "7", "07", "a", "8", "b", "null", "true"];
        for (claim, expected) in [
            ("sub", "ann"),
            ("org", "x"),
            ("id", "7"),
            ("teams", "a 8"),
            ("no", ""),
            ("yes", ""),
            ("absent", ""),
            ("meta.org", "x"),
            ("meta.teams", "a"),
            ("meta", ""),
            ("org.x", ""),
            ("https://a.example/own.id", "7"),
            ("a.b", "b"),
        ] {
            let contract = contract(ruled(json!({"key": claim})), json!([])).unwrap();
            let is_admitted = |key: &&str| {
                let grain = GrainName::new(GrainType::new("t").unwrap(), GrainKey::new(key).unwrap());
                assert!(contract.admit(&user, &grain, Action::Call("may")).is_err());
                assert!(contract.admit(&user, &grain, Action::Subscribe("m")).is_err());
                contract.admit(&user, &grain, Action::Call("m")).is_ok()
            };
            let admitted: Vec<&str> = keys.into_iter().filter(is_admitted).collect();
            assert_eq!(admitted.join(" "), expected, "{claim}");
        }
    }

    #[test]
    fn a_rule_that_cannot_work_is_refused_at_deploy() {
        let internal = json!({"name": "m", "kind": "write", "visibility": "internal", "users": {}});
        let open = || ruled(json!({}));
        for (method, topics, says) in [
            (ruled(json!({"hook": "m"})), json!([]), "must be a read method"),
            (ruled(json!({"key": ""})), json!([]), "must name a claim"),
            (ruled(json!({"role": "x"})), json!([]), "unknown field `role`"),
            (ruled(json!({"key": null})), json!([]), "without `null`"),
            (ruled(json!(true)), json!([]), "methods[0].users: invalid type"),
            (ruled(json!([])), json!([]), "`users` is []: expected an object"),
            (open(), json!([{"name": "a", "users": ["admin"]}]), "expected an object"),
            (internal, json!([]), "cannot be open to users"),
            (open(), json!([{"name": "a/b"}]), "topic name \"a/b\" is invalid"),
            (open(), json!([{"name": "a"}, {"name": "a"}]), "defined twice"),
            (
                open(),
                json!([{"name": "a", "users": {"hook": "x"}}]),
                "topic `a`: the hook",
            ),
        ] {
            let error = contract(method, topics).unwrap_err();
            assert!(error.contains(says), "{error}");
        }
        assert!(contract(open(), json!([{"name": "a", "users": {"hook": "may"}}])).is_ok());
    }
}
