//! Checks a turn's HTTP requests against the callback and the type's configuration.
//!
//! **Not here:** sending them (`granary_services::fetch`).

use std::sync::Arc;

use bytes::Bytes;
use granary_core::api::{CallFailure, Code};
use granary_core::guest::{GuestFetch, Refusal};
use granary_core::message::Principal;
use granary_core::system::Fetch;
use granary_outgoing::{Failure, FailureCode, Request};
use granary_protocol::format_level::FormatLevel;
use serde_json::value::RawValue;

use super::{Recorder, message_to};
use crate::activation::grain::Grain;
use crate::type_config::TypeConfig;

impl Recorder {
    pub(in crate::activation::jobs) fn fetch(
        &self,
        grain: &Grain,
        config: &TypeConfig,
        fetch: GuestFetch<'_>,
    ) -> Result<u64, Refusal> {
        let origin = self.check_request(grain, config, (fetch.head, fetch.body), false)?;
        let (_, method) = self.running.method_for(Principal::Grain, fetch.callback)?;
        let bad_arguments = |why| CallFailure::before(Code::BadArguments, format!("`{}`: {why}", fetch.callback));
        let mut args: Vec<&RawValue> = serde_json::from_slice(fetch.args)
            .map_err(|error| bad_arguments(format!("a callback's arguments must be a JSON array: {error}")))?;
        let result_param = method.params.get(args.len());
        let result_param = result_param.ok_or_else(|| bad_arguments("no parameter is left for the result".into()))?;
        args.push(RawValue::NULL);
        let args = serde_json::to_vec(&args).expect("raw JSON can be written");
        let (this, call) = (grain.name.clone(), (fetch.callback, &args[..]));
        Ok(self.lock().fetch(Fetch {
            origin,
            head: fetch.head.into(),
            body: fetch.body.into(),
            callback: message_to(&self.running, this, Principal::Grain, call, self.trace)?,
            result_param: result_param.name.as_str().into(),
        })?)
    }

    /// Returns the origin of a request that the turn may make.
    pub(in crate::activation::jobs) fn check_request(
        &self,
        grain: &Grain,
        config: &TypeConfig,
        (head, body): (&[u8], &[u8]),
        is_awaited: bool,
    ) -> Result<Arc<str>, Refusal> {
        self.check_commits()?;
        let request = Request::parse(head, Bytes::copy_from_slice(body)).map_err(refusal)?;
        if request.is_in_parts() && !is_awaited {
            return Err(refusal(
                FailureCode::BadRequest.because("only a task can take a response in parts"),
            ));
        }
        if request.has_placeholders() && !request.is_in_parts() {
            let level = grain.parts.format_level();
            level.require(FormatLevel::SESSIONS, Code::EffectNotAllowed, "a secret in a query")?;
        }
        request.stream_to().map_or(Ok(()), |topic| self.check_topic(topic))?;
        // The sending host checks again, but only here can the guest's caller be told.
        grain
            .parts
            .configs
            .grant(&grain.name.kind, config, &request)
            .map_err(refusal)?;
        Ok(request.origin().as_str().into())
    }

    pub(in crate::activation::jobs) fn cancel_fetch(&self, number: u64) -> Result<bool, Refusal> {
        self.check_commits()?;
        Ok(self.lock().cancel_fetch(number))
    }
}

fn refusal(failure: Failure) -> Refusal {
    Refusal {
        code: failure.code.as_str(),
        message: failure.message,
    }
}
