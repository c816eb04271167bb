//! The test's own calls, messages and lookups, which reach the engine as a client's do.

use std::fmt;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType, RequestId};
use granary_core::identity::Identity;
use granary_local::{Call, Local};
use granary_schema::description::{Method, MethodKind};

use crate::call::Failure;
use crate::effects::EffectError;
use crate::{Grain, RawCall};

use super::errors::{failure, refusal};
use super::notebook::Notebook;

/// The type and method of the call that stands for a lookup outside a turn, also on a [`Transport`](super::Transport).
pub(super) const LOOKUP: (&str, &str) = ("#rows", "find");
/// The ID of all requests of a test, which grains see as `test`.
const REQUEST_ID: RequestId = RequestId(*b"granary-sdk test");

/// One caller of a test's host.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) local: Local,
    pub(super) notebook: Arc<Notebook>,
    pub(super) identity: Identity,
    /// The idempotency key of its calls.
    pub(super) key: Option<String>,
}

impl Client {
    pub(super) fn invoke(&self, call: RawCall) -> Result<Vec<u8>, Failure> {
        match (&*call.grain_type, &*call.method) {
            LOOKUP => self.find(&call).map_err(failure),
            _ => self.invoke_all(vec![call]).remove(0),
        }
    }

    pub(super) fn invoke_all(&self, calls: Vec<RawCall>) -> Vec<Result<Vec<u8>, Failure>> {
        let mut admitted = Vec::new();
        let admit = |call: RawCall| {
            let call = self.address(call, Code::BadArguments)?;
            let described = self.describe(&call, |method| (method.task, method.kind == MethodKind::Write));
            let (is_task, is_write) = described.unwrap_or((false, true));
            if is_task {
                let why = format!(
                    "`{}` of {} is a task, which a call cannot wait for: send it as a message, await it in a task, or \
                     use `host.start` in a test",
                    call.method, call.grain
                );
                return Err(CallFailure::before(Code::EffectNotAllowed, why));
            }
            admitted.push(call);
            Ok(is_write)
        };
        let calls = Vec::from_iter(calls.into_iter().map(admit));
        let mut replies = self.local.call_all(admitted).into_iter();
        let mut reply = |is_write| {
            let reply = replies.next().expect("each call has a reply");
            reply.map_err(|failure| failure.for_guest(is_write))
        };
        Vec::from_iter(calls.into_iter().map(|call| call.and_then(&mut reply).map_err(failure)))
    }

    pub(super) fn send(&self, call: RawCall, delay_ms: u64) -> Result<(), EffectError> {
        let call = self.address(call, Code::BadKey).map_err(refusal)?;
        self.local.post(call, delay_ms).map_err(refusal)
    }

    /// The call as this client makes it. `bad_key` is the code for an invalid key.
    pub(super) fn address(&self, call: RawCall, bad_key: Code) -> Result<Call, CallFailure> {
        let key = GrainKey::new(&call.key);
        let key = key.map_err(|_| CallFailure::before(bad_key, "a key must be 1 to 1,024 bytes long"))?;
        let mut call = Call {
            id: REQUEST_ID,
            grain: GrainName::new(read_type(&call.grain_type)?, key),
            method: call.method,
            args: call.args,
            identity: self.identity.clone(),
            key: self.key.clone(),
            is_mounted: false,
        };
        call.is_mounted = self.describe(&call, |method| method.http) == Some(true);
        Ok(call)
    }

    /// Shows `look` the call's method, if its type's current revision has it.
    pub(super) fn describe<T>(&self, call: &Call, look: impl FnOnce(&Method) -> T) -> Option<T> {
        let current = self.local.current(&call.grain.kind).ok()?;
        current.contract.method(&call.method).map(|(_, method)| look(method))
    }

    fn find(&self, call: &RawCall) -> Result<Vec<u8>, CallFailure> {
        let user = self.identity.user().map(|user| &**user);
        self.local.find(&read_type(&call.key)?, &call.args, user)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Client({:?})", self.identity)
    }
}

/// A request's ID as a grain sees it.
pub(super) fn shown_id(id: &str) -> String {
    if id.parse() == Ok(REQUEST_ID) { "test" } else { id }.to_owned()
}

pub(super) fn type_of<G: Grain>() -> GrainType {
    GrainType::new(G::NAME).expect("`#[grain]` has checked the name")
}

/// `None` if no grain can have this key.
pub(super) fn name_of<G: Grain>(key: &str) -> Option<GrainName> {
    Some(GrainName::new(type_of::<G>(), GrainKey::new(key).ok()?))
}

fn read_type(name: &str) -> Result<GrainType, CallFailure> {
    GrainType::new(name).map_err(|error| CallFailure::before(Code::UnknownType, error.to_string()))
}
