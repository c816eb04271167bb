//! The OpenAPI 3.1 document of grains, made from the schemas that their types describe themselves by.
//!
//! Each type has its own paths, `/v1/grains/counter/{key}/add`, so that generated clients are typed. Paths for operators
//! are only in `docs/reference`.

mod components;
mod query;
mod rows;
mod schema;
mod streams;

use granary_schema::description::{Method, MethodKind};
use granary_services::deploy::Deployed;
use serde_json::{Map, Value, json};

use self::schema::Schemas;

/// Makes the document of these types. `with_tokens`: callers need a token.
pub(super) fn document(types: &[Deployed], with_tokens: bool) -> Value {
    let mut schemas = Schemas::default();
    let mut paths = Map::new();
    for deployed in types {
        let (kind, description) = (deployed.kind.as_str(), &deployed.contract.description);
        if !description.stateless {
            paths.insert(format!("/v1/grains/{kind}"), components::keys(kind));
            paths.insert(format!("/v1/grains/{kind}/{{key}}"), components::grain(kind));
        }
        for method in description
            .methods
            .iter()
            .filter(|method| method.visibility.is_public() && !method.http)
        {
            let operations = Services::new(kind, method, &mut schemas);
            paths.insert(
                format!("/v1/grains/{kind}/{{key}}/{}", method.name),
                operations.of_path(),
            );
            if method.kind == MethodKind::Write && !description.stateless {
                paths.insert(
                    format!("/v1/send/{kind}/{{key}}/{}", method.name),
                    operations.as_message(),
                );
            }
            if method.task {
                paths.insert(format!("/v1/tasks/{kind}/{{key}}/{{task}}/result"), task_result(kind));
            }
            if method.kind == MethodKind::Read && !description.stateless {
                paths.insert(
                    format!("/v1/watch/{kind}/{{key}}/{}", method.name),
                    streams::watch(kind, method, operations.in_query(), &operations.result),
                );
            }
        }
        for topic in &description.topics {
            let event = schemas.place(&format!("event.{kind}.{}", topic.name), &topic.event);
            paths.insert(
                format!("/v1/events/{kind}/{{key}}/{}", topic.name),
                streams::events(kind, topic, &event),
            );
        }
        paths.extend(rows::paths(kind, &deployed.contract, &mut schemas));
    }
    let tags = types.iter().map(|deployed| {
        let description = &deployed.contract.description;
        json!({ "name": deployed.kind.as_str(), "description": description.doc })
    });
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Granary",
            "description": "The grains of this host or its cluster. A grain is created by its first call.",
            "version": env!("CARGO_PKG_VERSION"),
        },
        "tags": tags.collect::<Vec<Value>>(),
        "paths": paths,
        "components": components::all(schemas),
    });
    if with_tokens {
        document["security"] = json!([{ "token": [] }]);
    }
    document
}

fn pending() -> Value {
    let schema = json!({ "type": "object", "properties": { "task": { "type": "string" } }, "required": ["task"] });
    json!({
        "description": "The task has not ended yet: wait for its result with this ID",
        "content": { "application/json": { "schema": schema } },
    })
}

/// Waiting for any task of a type.
fn task_result(kind: &str) -> Value {
    let task = json!({ "name": "task", "in": "path", "required": true, "schema": { "type": "string" } });
    json!({
        "parameters": [components::parameter("key"), task],
        "get": {
            "operationId": format!("wait_{kind}"),
            "tags": [kind],
            "summary": "Waits for a task's result",
            "parameters": [components::parameter("granary-timeout")],
            "responses": { "200": components::value(&json!({})), "202": pending(), "default": components::problem(None) },
        },
    })
}

/// The operations on a method's path.
struct Services<'a> {
    kind: &'a str,
    method: &'a Method,
    /// The schemas of the parameters as they stand in the document.
    params: Vec<Value>,
    result: Value,
    responses: Value,
}

impl<'a> Services<'a> {
    fn new(kind: &'a str, method: &'a Method, schemas: &mut Schemas) -> Services<'a> {
        // Neither a part nor a type has a dot, so no two names are the same.
        let mut place = |part: &str, schema| schemas.place(&format!("{part}.{kind}.{}", method.name), schema);
        let params = method.params.iter().enumerate();
        let result = place("result", &method.result);
        let error = method.error.as_ref().map(|error| place("error", error));
        let mut responses = json!({ "200": components::value(&result), "default": components::problem(error) });
        if method.task {
            responses["202"] = pending();
        }
        Services {
            kind,
            method,
            params: params
                .map(|(index, param)| place(&format!("argument-{index}"), &param.schema))
                .collect(),
            responses,
            result,
        }
    }

    fn of_path(&self) -> Value {
        let mut path = json!({ "parameters": [components::parameter("key")], "post": self.by_body() });
        if self.method.kind == MethodKind::Read {
            path["get"] = self.call("get", self.in_query());
        }
        if let Some(rule) = &self.method.users {
            let calls = path.as_object_mut().into_iter().flat_map(Map::values_mut);
            for call in calls.filter(|call| call.is_object()) {
                call["x-granary-users"] = json!(rule);
                call["description"] = format!("{}\n\nOpen to {rule}.", self.method.doc).trim_start().into();
            }
        }
        path
    }

    fn as_message(&self) -> Value {
        let mut send = self.by_body();
        send["operationId"] = format!("send_{}_{}", self.kind, self.method.name).into();
        send["responses"] = json!({
            "202": { "description": "The message is durable and will take effect exactly once" },
            "default": components::problem(None),
        });
        let delay = json!({
            "name": "delay", "in": "query", "example": "5s", "description": "How long to wait before delivery",
            "schema": { "type": "string", "pattern": "^[0-9]{1,6}(ms|s|m|h|d)$" },
        });
        json!({ "parameters": [components::parameter("key"), delay], "post": send })
    }

    fn by_body(&self) -> Value {
        let mut call = self.call("post", Vec::new());
        call["requestBody"] = json!({
            "required": self.method.params.iter().any(|param| param.required),
            "content": { "application/json": { "schema": self.arguments() } },
        });
        call
    }

    fn in_query(&self) -> Vec<Value> {
        let params = self.method.params.iter().zip(&self.params);
        params.map(|(param, schema)| query::parameter(param, schema)).collect()
    }

    /// What both verbs have.
    fn call(&self, verb: &str, mut parameters: Vec<Value>) -> Value {
        let Method { name, doc, kind, .. } = self.method;
        let headers: &[&str] = match kind {
            MethodKind::Read => &["granary-timeout", "granary-read"],
            MethodKind::Write => &["granary-timeout", "idempotency-key"],
        };
        parameters.extend(headers.iter().map(|header| components::parameter(header)));
        json!({
            "operationId": format!("{verb}_{}_{name}", self.kind),
            "tags": [self.kind],
            "summary": doc.lines().next().unwrap_or_default(),
            "description": doc,
            "parameters": parameters,
            "responses": self.responses,
        })
    }

    /// All arguments by name. The host also takes an array, but generators would wrap every body in a union.
    fn arguments(&self) -> Value {
        let params = &self.method.params;
        let names = params.iter().map(|param| param.name.clone());
        let by_name: Map<String, Value> = names.zip(self.params.iter().cloned()).collect();
        let required = params.iter().filter(|param| param.required);
        let required: Vec<&str> = required.map(|param| param.name.as_str()).collect();
        json!({ "type": "object", "properties": by_name, "required": required, "additionalProperties": false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parameter_called_result_is_not_the_result() {
        let method: Method = serde_json::from_value(json!({
            "name": "grow",
            "kind": "write",
            "params": [{ "name": "result", "schema": { "type": "array", "items": { "$ref": "#" } } }],
            "result": { "type": "object", "additionalProperties": { "$ref": "#" } },
        }))
        .unwrap();
        let mut schemas = Schemas::default();
        Services::new("tree", &method, &mut schemas);
        assert_eq!(schemas.0["argument-0.tree.grow"]["type"], "array");
        assert_eq!(schemas.0["result.tree.grow"]["type"], "object");
    }
}
