//! The host functions that the guests use, in the form that released modules do.

use std::sync::Arc;

use granary_core::guest::{GuestCall, GuestEffect, TurnHost};
use granary_core::id::{GrainName, GrainType};
use serde_json::{Value, json};

use super::Stop;

pub(super) struct Imports(pub(super) Arc<dyn TurnHost>);

impl Imports {
    pub(super) async fn effect(&self, effect: GuestEffect) -> Result<Value, Stop> {
        let outcome = self.0.effect(effect).await;
        outcome
            .map(Value::from)
            .map_err(|it| Stop::failed(it.code.as_str(), it.detail))
    }

    pub(super) async fn send(&self, to: &GrainName, method: &str, args: &Value, delay_ms: u64) -> Result<Value, Stop> {
        self.effect(GuestEffect::Send(
            call(to.kind.as_str(), to.key.as_str(), method, args),
            delay_ms,
        ))
        .await
    }

    pub(super) async fn call(&self, to: &GrainName, method: &str, args: &Value) -> Result<(), Stop> {
        self.invoke(call(to.kind.as_str(), to.key.as_str(), method, args)).await
    }

    pub(super) async fn claim(&self, kind: &GrainType, index: &str, value: &Value) -> Result<(), Stop> {
        self.invoke(call(
            "#rows",
            kind.as_str(),
            "claim",
            &json!({ "index": index, "values": [value] }),
        ))
        .await
    }

    /// Returns the socket's ID.
    pub(super) fn accept_socket(&self, offer: &str) -> Result<String, Stop> {
        let id = self.function("socket.accept", &json!({ "offer": offer }))?;
        Ok(serde_json::from_slice(&id).expect("an ID is a string"))
    }

    pub(super) fn send_to_socket(&self, id: &str, text: &str) -> Result<(), Stop> {
        self.function("socket.send", &json!({ "to": [id], "text": text }))
            .map(drop)
    }

    async fn invoke(&self, call: GuestCall) -> Result<(), Stop> {
        let reply = self.0.clone().invoke(vec![call]).await.remove(0);
        reply.map(drop).map_err(|it| Stop::failed(&it.code, it.message))
    }

    fn function(&self, name: &str, args: &Value) -> Result<Vec<u8>, Stop> {
        let result = self.0.function(name, args.to_string().as_bytes());
        result.map_err(|it| Stop::failed(it.code.as_str(), it.detail))
    }
}

fn call(kind: &str, key: &str, method: &str, args: &Value) -> GuestCall {
    GuestCall {
        kind: kind.to_owned(),
        key: key.to_owned(),
        method: method.to_owned(),
        args: args.to_string().into_bytes(),
    }
}
