//! The adapter for stored modules of editions 1 and 2, which releases up to 0.5.0 have built.
//!
//! No SDK builds them any more, but data directories and backups hold them, with memories that only they can read and
//! tasks that wait in them. So they run as they did. This file is the only reader of a description's edition. The rest
//! of the host sees two flags and a third [`Atomicity`].

use serde::{Deserialize, Serialize};

use super::{Atomicity, Description, Method, MethodKind, Presence};

/// The name under which a deploy allows [`rules_change`].
pub const RULES_CHANGE: &str = "edition";
/// The most methods that [`rules_change`] names, since a person reads the list.
const LISTED_METHODS: usize = 100;

/// The rules that a module was built for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Rules(u32);

impl Rules {
    /// Whether the module is older than transactions. Its tasks, rows and connections then keep their earlier rules too.
    pub fn is_earlier(self) -> bool {
        self.0 < 3
    }

    /// Whether a delivery commits even if it ends with a failed call or effect, and so keeps no record of its calls.
    pub fn commits_failed_deliveries(self) -> bool {
        self.0 < 2
    }
}

/// A description without the field is of edition 1.
impl Default for Rules {
    fn default() -> Rules {
        Rules(1)
    }
}

/// Refuses an unknown edition, and features that no module of the given one can have.
pub(super) fn check(description: &Description) -> Result<(), String> {
    let any = |has: fn(&Method) -> bool| description.methods.iter().any(has);
    let needs_2 = description.retry_for.is_some()
        || description.row.is_some()
        || any(|it| it.task || it.http || it.socket.is_some());
    let needs_3 = description.delete_after.is_some()
        || any(|it| it.non_atomic || it.serializable || it.presence == Some(Presence::Disconnect));
    match description.rules.0 {
        1 if !needs_2 && !needs_3 => Ok(()),
        2 if !needs_3 => Ok(()),
        3 => Ok(()),
        _ => Err("`describe` must have the field `\"edition\": 3`".to_owned()),
    }
}

/// What a switch from or to a module with earlier rules means for its type. `None` if both have the current ones, or if a
/// rollback keeps the rules.
pub fn rules_change(from: Option<&Description>, to: &Description, is_rollback: bool) -> Option<String> {
    if is_rollback && from.is_some_and(|from| from.rules == to.rules) {
        return None;
    } else if is_rollback && to.rules.is_earlier() {
        return Some(format!(
            "the type goes back to edition {}, where a method that fails keeps its changes and its calls, unless an \
             atomic method has called it and fails too",
            to.rules.0
        ));
    } else if to.rules.is_earlier() {
        return Some(format!(
            "the module is of edition {}, where a method that fails keeps its changes and its calls: rebuild it with the \
             current SDK, or write `\"edition\": 3` in its description (see 0.6.0 in Granary's CHANGELOG.md)",
            to.rules.0
        ));
    }
    let from = from.filter(|from| from.rules.is_earlier())?;
    let is_known = |name: &String| from.methods.iter().any(|old| old.names().any(|it| it == name));
    let writes = |it: &&Method| it.kind == MethodKind::Write && !it.signal && it.names().any(is_known);
    let atomic = (to.methods.iter().filter(writes)).filter(|it| to.atomicity(it) == Atomicity::Atomic);
    let mut names = Vec::from_iter(atomic.map(|method| format!("`{}`", method.name)));
    if names.len() > LISTED_METHODS {
        let more = names.drain(LISTED_METHODS..).len();
        names.push(format!("and {more} more"));
    }
    let undone = match names.is_empty() {
        true => String::new(),
        false => format!(
            ", and these methods will undo their changes and calls when they fail: {}",
            names.join(", ")
        ),
    };
    Some(format!(
        "the type leaves edition {} for the current rules (see 0.6.0 in Granary's CHANGELOG.md){undone}",
        from.rules.0
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::description::Contract;

    fn read(edition: Option<u32>, methods: Value) -> Result<Description, String> {
        let mut document = json!({ "name": "login", "durability": "committed", "methods": methods });
        edition.inspect(|edition| document["edition"] = json!(edition));
        Contract::read_new(document.to_string().as_bytes()).map(|contract| contract.description)
    }

    fn write(name: &str, mark: &str) -> Value {
        let mut method = json!({ "name": name, "kind": "write" });
        (mark.split_whitespace()).for_each(|mark| method[mark] = json!(true));
        method
    }

    #[test]
    fn each_edition_has_its_flags_and_its_kind_of_method() {
        for (edition, expected) in [
            (None, (true, true, Atomicity::Earlier)),
            (Some(2), (true, false, Atomicity::Earlier)),
            (Some(3), (false, false, Atomicity::Atomic)),
        ] {
            let it = read(edition, json!([write("check", "")])).unwrap();
            let flags = (it.rules.is_earlier(), it.rules.commits_failed_deliveries());
            assert_eq!((flags.0, flags.1, it.atomicity(&it.methods[0])), expected);
        }
    }

    #[test]
    fn a_feature_of_a_later_edition_is_refused_with_the_field_to_write() {
        for (edition, mark) in [(None, "task"), (Some(2), "non_atomic"), (Some(0), ""), (Some(4), "")] {
            let error = read(edition, json!([write("check", mark)])).unwrap_err();
            assert!(error.contains(r#""edition": 3"#), "{error}");
        }
    }

    #[test]
    fn leaving_earlier_rules_names_the_methods_that_become_atomic() {
        let get = json!({ "name": "get", "kind": "read" });
        let old = json!([write("check", ""), write("count", ""), write("run", "task"), get]);
        let old = read(Some(2), old).unwrap();
        let verify = json!({ "name": "verify", "kind": "write", "formerly": ["check"] });
        let new = json!([
            verify,
            write("count", "non_atomic"),
            write("run", "task"),
            write("new", ""),
            get
        ]);
        let new = read(Some(3), new).unwrap();
        let change = rules_change(Some(&old), &new, false).unwrap();
        assert!(change.ends_with("when they fail: `verify`"), "{change}");
        assert_eq!(
            (rules_change(Some(&new), &new, false), rules_change(None, &new, false)),
            (None, None)
        );
        for from in [None, Some(&old), Some(&new)] {
            assert!(rules_change(from, &old, false).unwrap().contains("is of edition 2"));
        }
        assert!(rules_change(Some(&new), &old, true).unwrap().contains("goes back"));
        assert_eq!(rules_change(Some(&old), &old, true), None);
    }
}
