//! A guest's imports, which its turn answers. An answer is the import's result, or an object with a `code` and a `message`.

use std::sync::Arc;

use granary_core::for_each_function;
use granary_core::guest::wit::{Functions, blobs};
use granary_core::guest::{Function, GuestCall, GuestCallError, GuestEffect, GuestEvent, Refusal, TurnHost};
use granary_core::system::{Repeat, Timing};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::values::{Binary, base64, error_json, text};

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Import {
    /// A generated function, such as `sockets.send`, with the array of its parameters, or null if it has none.
    Function(String, Value),
    Invoke(Call),
    InvokeAll(Vec<Call>),
    Id(u32),
    Caller,
    Config(String),
    Cursor(String),
    Schedules,
    Send(Call, u64),
    Schedule {
        name: String,
        timing: When,
        method: String,
        args: String,
    },
    Cancel(String),
    DeleteSelf,
    CancelFetch(u64),
    Publish {
        topic: String,
        json: String,
        is_ephemeral: bool,
    },
}

#[derive(Deserialize)]
pub(crate) struct Call {
    r#type: String,
    key: String,
    method: String,
    args: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum When {
    After(u64),
    At(u64),
    Every(u64),
    Cron(Arc<str>, Arc<str>),
}

impl Import {
    pub(crate) async fn answer(self, host: &Arc<dyn TurnHost>) -> Value {
        let effect = async |effect| outcome(host.effect(effect).await);
        match self {
            Import::Function(name, params) => call_named(&**host, &name, params).await,
            Import::Invoke(call) => invoke(host, vec![call]).await.remove(0),
            Import::InvokeAll(calls) if calls.is_empty() => json!([]),
            Import::InvokeAll(calls) => invoke(host, calls).await.into(),
            Import::Id(number) => json!(host.call_id().map(|call| base64(&call.unique_id(number)))),
            Import::Caller => host.caller().to_json().into(),
            Import::Config(name) => host.config(&name).into(),
            Import::Cursor(topic) => host.cursor(&topic).to_string().into(),
            Import::Schedules => text(&host.schedules()).into(),
            Import::Send(call, delay_ms) => effect(GuestEffect::Send(call.into(), delay_ms)).await,
            Import::Schedule {
                name,
                timing,
                method,
                args,
            } => {
                let (timing, args) = (timing.into(), args.into_bytes());
                effect(GuestEffect::Schedule {
                    name,
                    timing,
                    method,
                    args,
                })
                .await
            }
            Import::Cancel(name) => effect(GuestEffect::Cancel(name)).await,
            Import::DeleteSelf => effect(GuestEffect::DeleteSelf).await,
            Import::CancelFetch(id) => outcome(host.cancel_fetch(id)),
            Import::Publish {
                topic,
                json,
                is_ephemeral,
            } => {
                let (topic, json) = (&topic, json.as_bytes());
                outcome(
                    host.publish(GuestEvent {
                        topic,
                        json,
                        is_ephemeral,
                    })
                    .map(|()| true),
                )
            }
        }
    }
}

async fn call_named(host: &(dyn TurnHost + 'static), name: &str, params: Value) -> Value {
    // Only the generated records have their bytes as Base64. These two functions have theirs outside of one.
    if name == "blobs.put" {
        let (name, Binary(contents), content_type) = lifted(params);
        return result_json(host.call(blobs::PUT, (name, contents, content_type)).await);
    }
    if name == "blobs.get" {
        let found = host.call(blobs::GET, lifted(params)).await;
        return result_json(found.map(|contents| contents.as_deref().map(base64)));
    }
    for_each_function!(|function| if function.name.to_string() == name {
        return call(host, function, params).await;
    });
    panic!("the SDK has called `{name}`, which this engine lacks");
}

async fn call<P: DeserializeOwned, R: Serialize + Send + 'static>(
    host: &(dyn TurnHost + 'static),
    function: Function<dyn Functions, P, R>,
    params: Value,
) -> Value {
    let params = lifted(params);
    result_json(host.call(function, params).await)
}

fn lifted<P: DeserializeOwned>(params: Value) -> P {
    serde_json::from_value(params).expect("the SDK has lifted the parameters by the same types")
}

fn result_json(result: Result<impl Serialize, GuestCallError>) -> Value {
    match result {
        Ok(value) => json!({ "kind": "ok", "value": value }),
        Err(GuestCallError { code, message, error }) => {
            let error = error.as_deref().map(base64);
            json!({ "kind": "err", "value": { "code": code, "message": message, "error": error } })
        }
    }
}

async fn invoke(host: &Arc<dyn TurnHost>, calls: Vec<Call>) -> Vec<Value> {
    let replies = host.clone().invoke(calls.into_iter().map(Call::into).collect()).await;
    let replies = replies.into_iter().map(|reply| match reply {
        Ok(json) => text(&json).into(),
        Err(it) => error_json(&it.code, &it.message, it.error.as_deref(), None),
    });
    replies.collect()
}

fn outcome(result: Result<impl Into<Value>, impl Into<Refusal>>) -> Value {
    match result.map_err(Into::into) {
        Ok(value) => value.into(),
        Err(Refusal { code, message }) => error_json(code, &message, None, None),
    }
}

impl From<Call> for GuestCall {
    fn from(call: Call) -> GuestCall {
        GuestCall {
            kind: call.r#type,
            key: call.key,
            method: call.method,
            args: call.args.into_bytes(),
        }
    }
}

impl From<When> for Timing {
    fn from(when: When) -> Timing {
        match when {
            When::After(ms) => Timing::After(ms),
            When::At(ms) => Timing::At(ms),
            When::Every(ms) => Timing::Repeat(Repeat::Every(ms)),
            When::Cron(expression, zone) => Timing::Repeat(Repeat::Cron { expression, zone }),
        }
    }
}
