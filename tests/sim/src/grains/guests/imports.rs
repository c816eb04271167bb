//! The host functions that the guests use.

use std::sync::Arc;

use granary_core::guest::wit::sockets::{Message, Payload};
use granary_core::guest::wit::{rows, sockets};
use granary_core::guest::{GuestCall, GuestCallError, GuestEffect, TurnHost};
use granary_core::id::{GrainName, GrainType};
use serde_json::Value;

use super::Stop;
use crate::grains::plans::{Outcome, Plan};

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
        let calls = vec![call(to.kind.as_str(), to.key.as_str(), method, args)];
        self.0.clone().invoke(calls).await.remove(0).map(drop).map_err(stop)
    }

    /// Makes concurrent calls.
    pub(super) async fn call_all(&self, plans: &[Plan]) -> Vec<Result<Outcome, GuestCallError>> {
        let calls = Vec::from_iter(
            plans
                .iter()
                .map(|it| call(it.place.kind(), &it.place.key(), it.method.name(), &it.args())),
        );
        let results = self.0.clone().invoke(calls).await;
        results.into_iter().map(|result| Ok(Outcome::parse(&result?))).collect()
    }

    pub(super) async fn claim(&self, kind: &GrainType, index: &str, value: &Value) -> Result<(), Stop> {
        let params = (kind.to_string(), index.to_owned(), vec![value.to_string()]);
        self.0.call(rows::CLAIM, params).await.map_err(stop)
    }

    /// Returns the socket's ID.
    pub(super) async fn accept_socket(&self, offer: &str) -> Result<String, Stop> {
        let params = (offer.to_owned(), "null".to_owned());
        self.0.call(sockets::ACCEPT, params).await.map_err(stop)
    }

    pub(super) async fn send_to_socket(&self, id: &str, text: &str) -> Result<(), Stop> {
        let message = Message {
            payload: Payload::Text(text.to_owned()),
            to: Some(vec![id.to_owned()]),
            except: Vec::new(),
        };
        self.0.call(sockets::SEND, (message,)).await.map_err(stop)
    }
}

pub(super) fn stop(error: GuestCallError) -> Stop {
    Stop::failed(&error.code, error.message)
}

fn call(kind: &str, key: &str, method: &str, args: &Value) -> GuestCall {
    GuestCall {
        kind: kind.to_owned(),
        key: key.to_owned(),
        method: method.to_owned(),
        args: args.to_string().into_bytes(),
    }
}
