//! Uploads, and the blob store of the test host.

use serde_json::Value;

use crate::{AnyError, CallError, Grain};

use super::Host;
use super::client::name_of;
use super::errors::failure;

impl Host {
    /// Sends a file to an [upload URL](crate::blobs::Blobs::upload_url), and returns the result of the URL's method. The
    /// module [`blobs`](crate::blobs) has an example.
    ///
    /// # Errors
    /// That method's. `not_found` if the URL has expired or been used, and `too_large` beyond its size.
    pub fn upload(&self, url: &str, content_type: &str, body: impl Into<Vec<u8>>) -> Result<Value, CallError> {
        let reply = self.local().upload(url, content_type, body.into());
        let json = reply.map_err(|refusal| failure(refusal).read::<AnyError>())?;
        Ok(serde_json::from_slice(&json).expect("a method's result is JSON"))
    }

    /// Returns the contents of a grain's blob.
    ///
    /// # Panics
    /// If they are in the store, and that is [down](Self::set_blob_store_down).
    pub fn blob<G: Grain>(&self, key: &str, name: &str) -> Option<Vec<u8>> {
        let found = self.local().blob(&name_of::<G>(key)?, name);
        let found = found.unwrap_or_else(|failure| panic!("cannot read the blob `{name}`: {}", failure.detail))?;
        Some(found.contents.map(|it| it.to_vec()).unwrap_or_default())
    }

    /// Begins or ends an outage of the blob store. Meanwhile uploads fail, and so do reads of what has been stored.
    /// Puts and pushes go on.
    pub fn set_blob_store_down(&self, is_down: bool) {
        self.local().set_blob_store_down(is_down);
    }
}
