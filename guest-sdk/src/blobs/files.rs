//! Puts, reads, lists and deletes a grain's blobs.

use std::ops::{Bound, Range, RangeBounds};

use crate::Context;
use crate::call::Failure;
use crate::effects::EffectError;
use crate::host_functions::{self, refusal};

use super::info::{BlobInfo, check_name};

/// The most blobs that the host lists at a time.
pub(super) const PAGE: u32 = 1000;

/// A grain's blobs. See [`Context::blobs`].
///
/// A name has 1 to 256 bytes and no control characters. Every method fails with `bad_arguments` for a name or prefix
/// that begins with `.log/`, and with `effect_not_allowed` in a turn that [cannot use blobs](super).
#[derive(Debug, Clone, Copy)]
pub struct Blobs<'c> {
    pub(super) ctx: &'c Context,
}

impl Context {
    /// Returns this grain's [blobs](crate::blobs).
    ///
    /// ```
    /// # use granary_sdk::prelude::*;
    /// use granary_sdk::effects::EffectError;
    ///
    /// fn keep_report(ctx: &Context, csv: &str) -> Result<Option<Vec<u8>>, EffectError> {
    ///     ctx.blobs().put_as("reports/latest", csv, "text/csv")?;
    ///     ctx.blobs().get_range("reports/latest", ..100)
    /// }
    /// ```
    pub const fn blobs(&self) -> Blobs<'_> {
        Blobs { ctx: self }
    }
}

impl Blobs<'_> {
    /// Creates or replaces a blob of the type `application/octet-stream`. The turn does not wait for the store.
    ///
    /// # Errors
    /// `too_large` beyond 4 MiB per turn, `blob_quota`, or `overloaded` while too many puts wait for the store.
    pub fn put(self, name: &str, contents: impl AsRef<[u8]>) -> Result<BlobInfo, EffectError> {
        self.put_as(name, contents, "")
    }

    /// Like [`put`](Self::put), with a media type.
    ///
    /// # Errors
    /// Likewise.
    pub fn put_as(self, name: &str, contents: impl AsRef<[u8]>, content_type: &str) -> Result<BlobInfo, EffectError> {
        let put = || host_functions::put_blob(self.ctx, name, contents.as_ref(), content_type);
        self.change(name, put).map(BlobInfo::new)
    }

    /// Returns a blob's contents, or `None` if there is no such blob. The grain handles no other call meanwhile.
    ///
    /// # Errors
    /// `too_large` if it has more than 4 MiB, or a transient failure if the store is unavailable.
    pub fn get(self, name: &str) -> Result<Option<Vec<u8>>, EffectError> {
        self.read(name, || host_functions::get_blob(self.ctx, name, 0, None))
    }

    /// Like [`get`](Self::get), but returns only those of the blob's bytes that lie in the range.
    ///
    /// # Errors
    /// Likewise, if those are more than 4 MiB.
    pub fn get_range(self, name: &str, range: impl RangeBounds<u64>) -> Result<Option<Vec<u8>>, EffectError> {
        let Range { start, end } = half_open(&range);
        let length = Some(end.saturating_sub(start));
        self.read(name, || host_functions::get_blob(self.ctx, name, start, length))
    }

    /// Describes a blob, without asking the store.
    ///
    /// # Errors
    /// Only [those of all methods](Self).
    pub fn stat(self, name: &str) -> Result<Option<BlobInfo>, EffectError> {
        let found = self.read(name, || host_functions::stat_blob(self.ctx, name))?;
        Ok(found.map(BlobInfo::new))
    }

    /// Describes all blobs whose names have this prefix, in the order of their names. If there may be many thousands,
    /// use [`list_page`](Self::list_page).
    ///
    /// # Errors
    /// Only [those of all methods](Self).
    pub fn list(self, prefix: &str) -> Result<Vec<BlobInfo>, EffectError> {
        let mut all = Vec::<BlobInfo>::new();
        loop {
            let page = self.list_page(prefix, all.last().map_or("", |last| &last.name), PAGE)?;
            let is_last = page.len() < PAGE as usize;
            all.extend(page);
            if is_last {
                return Ok(all);
            }
        }
    }

    /// Like [`list`](Self::list), for the first `limit` blobs whose names sort above `after`. That is empty for the first
    /// page, and then the last name of the previous one.
    ///
    /// # Errors
    /// `bad_arguments` if `limit` is above 1,000.
    pub fn list_page(self, prefix: &str, after: &str, limit: u32) -> Result<Vec<BlobInfo>, EffectError> {
        let page = self.read(prefix, || host_functions::list_blobs(self.ctx, prefix, after, limit))?;
        Ok(page.into_iter().map(BlobInfo::new).collect())
    }

    /// Deletes a blob, and returns whether it existed.
    ///
    /// # Errors
    /// Only [those of all methods](Self).
    pub fn delete(self, name: &str) -> Result<bool, EffectError> {
        self.change(name, || host_functions::delete_blob(self.ctx, name))
    }

    /// Deletes the blobs whose names have this prefix, and returns their number. Logs are not affected.
    ///
    /// # Errors
    /// Only [those of all methods](Self).
    pub fn delete_all(self, prefix: &str) -> Result<u32, EffectError> {
        self.change(prefix, || host_functions::delete_blobs(self.ctx, prefix))
    }

    pub(super) fn change<T>(self, name: &str, run: impl FnOnce() -> Result<T, Failure>) -> Result<T, EffectError> {
        let result = check_name(name).and_then(|()| run().map_err(refusal));
        self.ctx.note_effect(result)
    }

    fn read<T>(self, name: &str, run: impl FnOnce() -> Result<T, Failure>) -> Result<T, EffectError> {
        let result = check_name(name).and_then(|()| run().map_err(refusal));
        self.ctx.note_effect(result)
    }
}

pub(super) fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}
