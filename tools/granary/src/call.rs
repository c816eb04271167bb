//! `granary call`: one call from the command line.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::io::Read;

use clap::Args;
use granary_api::modules::Module;
use granary_api::tasks::Pending;
use granary_host::description::spelling::{Form, Reading, reading};
use serde_json::Value;
use serde_json::value::RawValue;
use ureq::http::{Method, StatusCode};

use crate::address::{Address, segment};
use crate::client::Client;
use crate::history::patiently;
use crate::output::Format;
use crate::task_result::{print_result, wait};
use crate::when::When;
use crate::{Failure, Target};

/// Call a grain method and print the result
#[derive(Args, Debug)]
pub(crate) struct Call {
    /// Grain address, as TYPE/KEY
    grain: Address,
    /// Method to call
    method: String,
    /// `name=value` pairs (text for a string parameter, otherwise JSON), one JSON object or array, or `-` to read JSON from stdin
    arguments: Vec<String>,
    /// Repeating the command with the same key runs the method only once, and prints the same result
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    /// For a task, print its ID instead of waiting for its result
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    when: When,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Call {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let mut client = Client::new(&self.target);
        let method = || described(&client, self.grain.parts().0, &self.method);
        let body = body(&self.arguments, method).map_err(Failure::Usage)?;
        if self.detach && method().get("name").is_some() && method()["task"] != true {
            return Err(Failure::Usage(format!(
                "--detach needs a task, and `{}` is none: use `granary send`",
                self.method
            )));
        }
        // Always, so that the ID is known if the connection breaks during the wait.
        (client.idempotency_key, client.detaches) = (self.idempotency_key, true);
        let answer = if self.when.is_given() {
            let (grain, method, when) = (self.grain.segments(), segment(&self.method), self.when.query());
            patiently(
                &client,
                &Method::POST,
                &format!("/v1/history/{grain}/{method}?{when}"),
                &body,
            )?
        } else {
            client.answer(Method::POST, &self.grain.method_path(&self.method), body)?
        };
        if answer.status != StatusCode::ACCEPTED {
            return print_result(&answer, self.format);
        }
        let Pending { task } = answer.read()?;
        if self.detach {
            self.format.print(&answer.text, || task);
            return Ok(());
        }
        print_result(&wait(&client, &self.grain, &task)?, self.format)
    }
}

/// A method's description; null if it cannot be fetched, in which case the call itself reports why.
pub(crate) fn described(client: &Client, kind: &str, method: &str) -> Value {
    let about = client.get::<Module<Value>>(&format!("/v1/modules/{}", segment(kind)));
    by_name(&about.unwrap_or_default().methods, method)
        .cloned()
        .unwrap_or_default()
}

fn by_name<'a>(list: &'a Value, name: &str) -> Option<&'a Value> {
    list.as_array()?.iter().find(|item| item["name"] == name)
}

/// The request's body. `method` fetches the method's description, and is called only if a value depends on it.
pub(crate) fn body(arguments: &[String], method: impl FnOnce() -> Value) -> Result<Vec<u8>, String> {
    match arguments {
        [] => Ok(Vec::new()),
        [dash] if dash == "-" => {
            let mut text = Vec::new();
            std::io::stdin()
                .read_to_end(&mut text)
                .map_err(|error| format!("cannot read stdin: {error}"))?;
            Ok(text)
        }
        [json] if json.starts_with(['{', '[']) => {
            serde_json::from_str::<&RawValue>(json).map_err(|error| format!("invalid JSON `{json}`: {error}"))?;
            Ok(json.clone().into_bytes())
        }
        pairs => named(pairs, method),
    }
}

fn named(pairs: &[String], method: impl FnOnce() -> Value) -> Result<Vec<u8>, String> {
    let method = LazyCell::new(method);
    let mut object = BTreeMap::new();
    for pair in pairs {
        let (name, value) = pair.split_once('=').ok_or_else(|| {
            format!("invalid argument `{pair}`: expected name=value pairs, or a single JSON object or array")
        })?;
        if object
            .insert(name, json(value, || by_name(&method["params"], name)))
            .is_some()
        {
            return Err(format!("the argument `{name}` is given twice"));
        }
    }
    Ok(serde_json::to_vec(&object).expect("texts by their names have a JSON form"))
}

/// An argument's value. Text that is not JSON is a string, and so is any unquoted text for a string parameter. Other
/// JSON stays as written: a number keeps all its digits, whatever the method takes it for.
fn json<'a>(value: &str, param: impl FnOnce() -> Option<&'a Value>) -> Box<RawValue> {
    let is_text = |param: &Value| {
        let is_none = value == "null" && param["required"] == false;
        !is_none && reading(&param["schema"]) == Reading::One(Form::Text)
    };
    match serde_json::from_str::<Box<RawValue>>(value) {
        Ok(json) if json.get().starts_with('"') || !param().is_some_and(is_text) => json,
        _ => serde_json::value::to_raw_value(value).expect("a text has a JSON form"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(arguments: &[&str]) -> Result<String, String> {
        let arguments: Vec<_> = arguments.iter().map(|&argument| argument.to_owned()).collect();
        let method = || {
            serde_json::json!({ "params": [
                { "name": "sku", "schema": { "type": "string" }, "required": true },
                { "name": "note", "schema": { "type": ["string", "null"] }, "required": false },
                { "name": "n", "schema": { "type": "integer" }, "required": true },
            ] })
        };
        body(&arguments, method).map(|bytes| String::from_utf8(bytes).unwrap())
    }

    #[test]
    fn a_string_parameter_takes_any_text() {
        for (argument, expected) in [
            ("sku=12345", r#"{"sku":"12345"}"#),
            ("sku=1.50", r#"{"sku":"1.50"}"#),
            ("sku=null", r#"{"sku":"null"}"#),
            ("sku=[1]", r#"{"sku":"[1]"}"#),
            ("sku=\"5\"", r#"{"sku":"5"}"#),
            ("note=true", r#"{"note":"true"}"#),
            ("note=null", r#"{"note":null}"#),
        ] {
            assert_eq!(text(&[argument]).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn arguments_by_name_or_as_json() {
        assert_eq!(text(&[]).as_deref(), Ok(""));
        assert_eq!(
            text(&["n=5", "to=bob", "on=true", "s=\"5\""]).as_deref(),
            Ok(r#"{"n":5,"on":true,"s":"5","to":"bob"}"#)
        );
        assert_eq!(text(&["[1e400]"]).as_deref(), Ok("[1e400]"));
        assert_eq!(text(&["[1]"]).as_deref(), Ok("[1]"));
        assert_eq!(text(&[r#"{"n": 1}"#]).as_deref(), Ok(r#"{"n": 1}"#));
        assert_eq!(
            text(&["n=18446744073709551616", "x=0.1000", "s=12px", "o={\"a\": [1e400]}"]).as_deref(),
            Ok(r#"{"n":18446744073709551616,"o":{"a": [1e400]},"s":"12px","x":0.1000}"#)
        );
        assert_eq!(text(&["a=b=c"]).as_deref(), Ok(r#"{"a":"b=c"}"#));
        for bad in [&["5"][..], &["{n}"], &["n=1", "n=2"], &["[1]", "n=2"]] {
            assert!(text(bad).is_err(), "{bad:?}");
        }
    }
}
