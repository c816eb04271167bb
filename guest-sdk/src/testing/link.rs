//! A context's way to a host: the test's own, or one elsewhere.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::time::SystemTime;

use crate::call::Failure;
use crate::{AnyError, CallError, CalleeError, Context, RawCall};

use super::caller::Caller;

/// Takes calls to a host that isn't part of the test. The crate `granary-testkit` has one that speaks HTTP.
pub trait Transport: fmt::Debug {
    /// Makes a call and waits for its reply, a JSON value.
    ///
    /// # Errors
    /// As the typed client's methods; the callee's own error is untyped.
    fn call(&self, call: &RawCall) -> Result<Vec<u8>, CallError>;

    /// Makes many calls at the same time, as far as it can, and gives their replies in the order of the calls.
    fn call_all(&self, calls: &[RawCall]) -> Vec<Result<Vec<u8>, CallError>> {
        calls.iter().map(|call| self.call(call)).collect()
    }
}

/// A context whose calls go there, so that typed clients do.
pub fn connect(transport: impl Transport + 'static) -> Context {
    let link = Link(Way::Elsewhere(Rc::new(transport)));
    Context::new("outside".to_owned(), "test".to_owned(), link)
}

#[derive(Debug, Clone)]
pub(crate) struct Link(Way);

#[derive(Debug, Clone)]
enum Way {
    Here(Rc<Caller>),
    Elsewhere(Rc<dyn Transport>),
}

impl Link {
    pub(super) fn to(caller: &Rc<Caller>) -> Self {
        Self(Way::Here(Rc::clone(caller)))
    }

    /// `None` if the host is elsewhere.
    pub(super) fn caller(&self) -> Option<&Caller> {
        match &self.0 {
            Way::Here(caller) => Some(caller),
            Way::Elsewhere(_) => None,
        }
    }

    pub(crate) fn invoke(&self, request_id: &str, call: RawCall) -> Result<Vec<u8>, Failure> {
        match &self.0 {
            Way::Here(caller) => caller.call(request_id, call),
            Way::Elsewhere(transport) => transport.call(&call).map_err(written),
        }
    }

    pub(crate) fn invoke_all(&self, request_id: &str, calls: Vec<RawCall>) -> Vec<Result<Vec<u8>, Failure>> {
        match &self.0 {
            Way::Here(caller) => caller.call_all(request_id, calls),
            Way::Elsewhere(transport) => {
                let replies = transport.call_all(&calls).into_iter();
                replies.map(|reply| reply.map_err(written)).collect()
            }
        }
    }

    pub(crate) fn id(&self, number: u32) -> u128 {
        match &self.0 {
            Way::Here(caller) => caller.id(number),
            Way::Elsewhere(_) => super::ids::derive(RandomState::new().hash_one(number)),
        }
    }

    pub(crate) fn now(&self) -> SystemTime {
        match &self.0 {
            Way::Here(caller) => caller.now(),
            Way::Elsewhere(_) => SystemTime::now(),
        }
    }
}

/// A failure as it came, for a client that reads it as its own type.
fn written(error: CallError) -> Failure {
    let code = error.code().to_owned();
    match error {
        CallError::Failed { message, .. } => Failure {
            code,
            message,
            error: None,
        },
        CallError::Guest(error) => Failure {
            code,
            message: error.message.clone(),
            error: AnyError::write(&error).ok(),
        },
    }
}
