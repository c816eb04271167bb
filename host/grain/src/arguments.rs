//! Converts a call's arguments between revisions.
//!
//! Arguments come by position, and the contract that they were made for gives them names. By these names they are stored in
//! messages, and brought into the order of the contract that runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::api::Code;
use granary_core::id::Revision;
use granary_schema::description::{Contract, Method, MethodKind};
use serde_json::value::RawValue;

use crate::deployed::Deployed;

/// Whether a user who may call `method` by the rule of `meant` may also call it in `running`. Code that was not written
/// for this user must not run for them.
pub fn is_still_authorized(meant: &Contract, running: &Contract, method: &str) -> bool {
    let asked = meant.method(method);
    let found = asked.and_then(|(_, asked)| running.counterpart(method, asked));
    let rules = [asked, found].map(|method| method.and_then(|(_, method)| method.users.as_ref()));
    let [is_handler, is_found_handler] = [asked, found].map(|method| method.is_some_and(|(_, method)| method.http));
    match rules {
        _ if is_handler != is_found_handler => false,
        // A handler without a rule admits everybody.
        [_, None] if is_handler => true,
        [None, Some(_)] if is_handler => false,
        [Some(checked), rule] => rule.is_some_and(|rule| rule.follows_from(checked)),
        // A hook, which the host calls for the user.
        [None, _] => true,
    }
}

/// The name and the arguments of a method, made for `meant`, in the form of `running`, or why `running` can't take them. `read`: the
/// caller means a read.
pub fn between(
    meant: &Deployed,
    running: &Deployed,
    (method, read, args): (&str, bool, &[u8]),
) -> Result<(Arc<str>, Vec<u8>), (Code, String)> {
    if meant.module == running.module {
        return Ok((method.into(), args.to_vec()));
    }
    convert((meant.revision, &meant.contract), running, (method, read, args))
}

/// Like [`between`], for a revision of which only the contract is known.
pub fn convert(
    (revision, meant): (Revision, &Contract),
    running: &Deployed,
    (method, read, args): (&str, bool, &[u8]),
) -> Result<(Arc<str>, Vec<u8>), (Code, String)> {
    let unknown = |what: String| (Code::UnknownMethod, what);
    let (_, asked) = meant
        .method(method)
        .ok_or_else(|| unknown(format!("there is no method `{method}`")))?;
    let (name, found) = running
        .contract
        .counterpart(method, asked)
        .ok_or_else(|| unknown(format!("it has no method `{method}`")))?;
    if read && found.kind == MethodKind::Write {
        // The turn would change the state without a commit.
        let what = format!(
            "`{method}` is a read method in revision {} but a write method in revision {}",
            revision.0, running.revision.0
        );
        return Err((Code::UpgradeFailed, what));
    }
    if asked.task != found.task {
        // The caller would take a task's ID for a result, or the reverse.
        let (asked, found) = (revision.0, running.revision.0);
        return Err(unknown(format!(
            "`{method}` is a task in only one of the revisions {asked} and {found}"
        )));
    }
    let args = reorder(args, asked, found).map_err(|what| (Code::BadArguments, what))?;
    Ok((name.clone(), args))
}

/// Arguments made for `meant`, in the order of `found`. An argument that only one of the two has may only be null.
fn reorder(args: &[u8], meant: &Method, found: &Method) -> Result<Vec<u8>, String> {
    let given: Vec<&RawValue> = serde_json::from_slice(args).map_err(|error| error.to_string())?;
    let mut named: Vec<(&str, &str)> = Vec::with_capacity(given.len());
    for (param, value) in meant.params.iter().zip(&given) {
        named.push((&param.name, value.get()));
    }
    order(named, found)
}

/// A message's arguments, given as a JSON array or object, as the object that is stored.
pub fn by_name(args: &[u8], method: &Method) -> Result<Vec<u8>, String> {
    let invalid = |error| {
        format!(
            "the arguments of `{}` must be a JSON array or object: {error}",
            method.name
        )
    };
    let mut named = args.to_vec();
    if !args.trim_ascii_start().starts_with(b"{") {
        let given: Vec<&RawValue> = serde_json::from_slice(args).map_err(invalid)?;
        if given.len() > method.params.len() {
            let (name, most) = (&method.name, method.params.len());
            return Err(format!(
                "`{name}` takes {most} arguments, but {} were given",
                given.len()
            ));
        }
        let names = method.params.iter().map(|param| &param.name);
        named = serde_json::to_vec(&names.zip(given).collect::<BTreeMap<_, _>>()).map_err(invalid)?;
    }
    // The sender can still handle a missing or unknown argument. At the receiver it would be a dead letter.
    by_position(&named, method).map(|_| named)
}

/// The arguments of a stored message as the array that `found` takes.
pub fn by_position(args: &[u8], found: &Method) -> Result<Vec<u8>, String> {
    let given: BTreeMap<String, &RawValue> = serde_json::from_slice(args).map_err(|error| error.to_string())?;
    order(
        given.iter().map(|(name, value)| (&**name, value.get())).collect(),
        found,
    )
}

/// Named arguments as the array that `found` takes.
fn order(mut named: Vec<(&str, &str)>, found: &Method) -> Result<Vec<u8>, String> {
    let mut ordered = Vec::with_capacity(found.params.len());
    for param in &found.params {
        let value = match named.iter().position(|(name, _)| *name == param.name) {
            Some(at) => named.swap_remove(at).1,
            None if !param.required => "null",
            None => return Err(format!("`{}` requires the argument `{}`", found.name, param.name)),
        };
        ordered.push(value);
    }
    if let Some((name, _)) = named.iter().find(|(_, value)| *value != "null") {
        return Err(format!("`{}` takes no argument `{name}`", found.name));
    }
    Ok(format!("[{}]", ordered.join(",")).into_bytes())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn method(params: &[(&str, bool)]) -> Method {
        let params: Vec<_> = params
            .iter()
            .map(|(name, required)| json!({ "name": name, "required": required }))
            .collect();
        serde_json::from_value(json!({ "name": "m", "kind": "write", "params": params })).unwrap()
    }

    fn reordered(args: &str, meant: &[(&str, bool)], found: &[(&str, bool)]) -> Result<String, String> {
        reorder(args.as_bytes(), &method(meant), &method(found)).map(|args| String::from_utf8(args).unwrap())
    }

    #[test]
    fn arguments_find_their_places_by_name() {
        let (ab, ba) = ([("a", true), ("b", true)], [("b", true), ("a", true)]);
        // Numbers keep their digits.
        let swapped = reordered("[1, 12345678901234567890123]", &ab, &ba);
        assert_eq!(swapped, Ok("[12345678901234567890123,1]".to_owned()));
    }

    #[test]
    fn what_only_one_side_knows_may_be_absent_but_not_lost() {
        let (a, ab) = ([("a", true)], [("a", true), ("b", false)]);
        assert_eq!(reordered("[1]", &a, &ab), Ok("[1,null]".to_owned()));
        assert_eq!(reordered("[1,null]", &ab, &a), Ok("[1]".to_owned()));
        assert!(reordered("[1,2]", &ab, &a).unwrap_err().contains("`b`"));
        assert!(reordered("[1]", &a, &[("c", true)]).unwrap_err().contains("`c`"));
    }
}
