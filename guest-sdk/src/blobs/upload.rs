//! Upload URLs, through which a client sends a file straight to the blob store.

use std::time::Duration;

use crate::Grain;
use crate::effects::{EffectError, millis};
use crate::host_functions::{self, wit};

use super::files::Blobs;

/// What an upload URL accepts. See [`Blobs::upload_url`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Upload {
    name: String,
    max_bytes: u64,
    content_type: Option<String>,
    expires_in: Option<Duration>,
}

impl Upload {
    /// Accepts a file of up to `max_bytes`, which becomes the blob `name`. Until the upload has ended or expired,
    /// `max_bytes` count for the grain's quota.
    pub fn new(name: impl Into<String>, max_bytes: u64) -> Self {
        Self {
            name: name.into(),
            max_bytes,
            content_type: None,
            expires_in: None,
        }
    }

    /// Sets the blob's media type. By default it is the uploader's `content-type`.
    pub fn content_type(mut self, content_type: impl Into<String>) -> Self {
        self.content_type = Some(content_type.into());
        self
    }

    /// Sets how long the URL waits for its upload to begin: 15 minutes by default, and at most a day.
    pub const fn expires_in(mut self, duration: Duration) -> Self {
        self.expires_in = Some(duration);
        self
    }
}

/// The builder state of an upload URL that still needs its method. See [`Blobs::upload_url`].
#[derive(Debug, Clone)]
pub struct NewUpload<'c> {
    blobs: Blobs<'c>,
    grain_type: &'static str,
    upload: Upload,
}

impl NewUpload<'_> {
    /// What the methods that `#[grain]` generates do.
    #[doc(hidden)]
    pub fn create(&self, method: &str) -> Result<String, EffectError> {
        let (ctx, upload) = (self.blobs.ctx, self.upload.clone());
        // The host gets only the method's name, so it would not notice that the method belongs to another type.
        if let Some(own) = ctx.grain_type.get().filter(|own| **own != self.grain_type) {
            let why = format!(
                "`{method}` is a method of `{}`, but an upload goes to this `{own}` grain: write `::<Self>`",
                self.grain_type
            );
            return ctx.note_effect(Err(EffectError::new("unknown_method", why)));
        }
        let upload = wit::blobs::Upload {
            name: upload.name,
            max_bytes: upload.max_bytes,
            method: method.to_owned(),
            content_type: upload.content_type,
            expires_in_ms: upload.expires_in.map(millis),
        };
        (self.blobs).change(&upload.name, || host_functions::create_upload_url(ctx, &upload))
    }
}

impl<'c> Blobs<'c> {
    /// Creates a path that takes one `PUT` with a file as its body, and needs no token. The [module](super) has an
    /// example.
    ///
    /// On the returned value, call the method that is to run when the file has arrived. It must be an atomic writing
    /// method whose only parameter is a [`BlobInfo`](super::BlobInfo), and should be
    /// [`#[internal]`](macro@crate::internal). It runs as the caller of this turn, and the uploader gets its result. The
    /// blob exists only if it succeeds.
    ///
    /// # Errors
    /// The generated method returns the path, or an [`EffectError`]: `blob_quota`, `too_large` beyond 5 GiB, or
    /// `bad_arguments` for an invalid name, expiry or method.
    pub fn upload_url<G: Grain>(self, upload: Upload) -> G::UploadMethods<NewUpload<'c>> {
        From::from(NewUpload {
            blobs: self,
            grain_type: G::NAME,
            upload,
        })
    }
}
