//! The way of a context to the engine's generated functions.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use granary_core::guest::Function;
use granary_core::guest::wit::{self, Functions};
use granary_grain::rows::bodies::{Count, Lookup, Page};

use crate::RawCall;
use crate::call::Failure;

use super::client::LOOKUP;
use super::errors::{failure, failure_of};
use super::imports::unwinding;
use super::{Link, fiber};

impl Link {
    pub(crate) fn function<P: 'static, R: Send + 'static>(
        &self,
        function: Function<dyn Functions, P, R>,
        params: P,
    ) -> Result<R, Failure> {
        let host = Arc::clone(&self.imports().map_err(Failure::from_refusal)?.host);
        let mut answer = Box::pin(async move { host.call(function, params).await });
        // The others also work in a destructor that a panic runs, where the guest cannot be suspended.
        let answer = if function.name.waits {
            fiber::wait(answer).ok_or_else(|| failure(unwinding()))?
        } else if let Poll::Ready(answer) = answer.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            answer
        } else {
            unreachable!("`{}` does not wait", function.name)
        };
        answer.map_err(|it| failure_of(&it.code, it.message, it.error))
    }

    pub(crate) fn find(&self, grain_type: &str, lookup: wit::rows::Lookup) -> Result<wit::rows::Page, Failure> {
        if self.imports().is_ok() {
            return self.function(wit::rows::FIND, (grain_type.to_owned(), lookup));
        }
        let page = self.look_up_as_client(grain_type, &Lookup::try_from(lookup).map_err(failure)?)?;
        read_page(&page).map_err(|why| failure_of("bad_reply", why, None))
    }

    pub(crate) fn count(&self, grain_type: &str, lookup: wit::rows::Lookup) -> Result<wit::rows::Tally, Failure> {
        if self.imports().is_ok() {
            return self.function(wit::rows::COUNT, (grain_type.to_owned(), lookup));
        }
        let count = self.look_up_as_client(grain_type, &Lookup::try_from(lookup).map_err(failure)?.for_count())?;
        read_count(&count).map_err(|why| failure_of("bad_reply", why, None))
    }

    fn look_up_as_client(&self, grain_type: &str, lookup: &Lookup) -> Result<Vec<u8>, Failure> {
        let call = RawCall {
            grain_type: LOOKUP.0.to_owned(),
            key: grain_type.to_owned(),
            method: LOOKUP.1.to_owned(),
            args: serde_json::to_vec(lookup).expect("a lookup is JSON"),
        };
        self.invoke("", call)
    }

    #[cfg(feature = "http")]
    pub(crate) fn create_url(&self) -> Result<String, Failure> {
        let path = self.function(wit::urls::CREATE, ())?;
        let imports = self.imports().map_err(Failure::from_refusal)?;
        imports.notebook.lock().tasks.note_url(path.clone());
        Ok(path)
    }

    #[cfg(feature = "http")]
    pub(crate) fn perform(&self, request: &wit::crypto::Request) -> Result<wit::crypto::Output, Failure> {
        let secret = |name: &str| {
            let key = self.imports()?.host.secret_key(name);
            key.map_err(|why| crate::effects::EffectError::new("OperationError", why))
        };
        super::handlers::perform(request, secret).map_err(Failure::from_refusal)
    }
}

/// Reads a page in the JSON of the HTTP API.
pub(crate) fn read_page(json: &[u8]) -> Result<wit::rows::Page, String> {
    let page = serde_json::from_slice::<Page>(json).map(Into::into);
    page.map_err(|error| format!("the host's result of `find` is invalid: {error}"))
}

/// Likewise for a count.
pub(crate) fn read_count(json: &[u8]) -> Result<wit::rows::Tally, String> {
    let count = serde_json::from_slice::<Count>(json).map(Into::into);
    count.map_err(|error| format!("the host's result of `count` is invalid: {error}"))
}
