//! Blobs, uploads, downloads and a log.

#![allow(clippy::len_without_is_empty, reason = "no test needs that")]

use granary_sdk::blobs::{BlobInfo, Log, Upload};
use granary_sdk::effects::EffectError;
use granary_sdk::handlers::{self, Request, Response};
use granary_sdk::prelude::*;

/// Has files, a log, and memory that can grow.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Files {
    uploads: Vec<String>,
    log: Log<String>,
    ballast: Vec<u8>,
    touches: u64,
}

#[grain]
impl Files {
    pub fn put(&mut self, ctx: &Context, name: String, text: String) -> Result<BlobInfo, EffectError> {
        ctx.blobs().put_as(&name, text, "text/plain")
    }

    /// Byte i is `(i * 31 + seed) % 251`.
    pub fn put_pattern(&mut self, ctx: &Context, name: String, size: u64, seed: u64) -> Result<BlobInfo, EffectError> {
        let bytes = (0..size).map(|index| ((index * 31 + seed % 251) % 251) as u8);
        ctx.blobs().put(&name, Vec::from_iter(bytes))
    }

    #[read]
    pub fn text(&self, ctx: &Context, name: String) -> Result<Option<String>, EffectError> {
        let contents = ctx.blobs().get(&name)?;
        Ok(contents.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    #[read]
    pub fn range(&self, ctx: &Context, name: String, offset: u64, length: u64) -> Result<Option<Vec<u8>>, EffectError> {
        ctx.blobs().get_range(&name, offset..offset.saturating_add(length))
    }

    #[read]
    pub fn stat(&self, ctx: &Context, name: String) -> Result<Option<BlobInfo>, EffectError> {
        ctx.blobs().stat(&name)
    }

    #[read]
    pub fn list(&self, ctx: &Context, prefix: String) -> Result<Vec<BlobInfo>, EffectError> {
        ctx.blobs().list(&prefix)
    }

    pub fn remove(&mut self, ctx: &Context, name: String) -> Result<bool, EffectError> {
        ctx.blobs().delete(&name)
    }

    pub fn put_then_fail(&mut self, ctx: &Context, name: String, text: String) -> Result<(), String> {
        self.put(ctx, name, text)?;
        Err("failed after the put".into())
    }

    /// Puts a blob here and in another grain.
    pub fn put_in_both(
        &mut self,
        ctx: &Context,
        other_key: String,
        name: String,
        text: String,
        fails: bool,
    ) -> Result<(), String> {
        self.put(ctx, name.clone(), text.clone())?;
        let other = ctx.grain::<Self>(other_key).put(name, text);
        other.map_err(|error| error.to_string())?;
        if fails {
            return Err("failed after both puts".into());
        }
        Ok(())
    }

    #[users]
    pub fn upload_url(&mut self, ctx: &Context, name: String, max_bytes: u64) -> Result<String, EffectError> {
        ctx.blobs().upload_url::<Self>(Upload::new(name, max_bytes)).uploaded()
    }

    /// Fails if the name begins with `refuse`.
    #[internal]
    pub fn uploaded(&mut self, info: BlobInfo) -> Result<BlobInfo, String> {
        self.uploads.push(info.name.clone());
        if info.name.starts_with("refuse") {
            return Err("the upload is refused".into());
        }
        Ok(info)
    }

    /// The names of the completed uploads.
    #[read]
    pub fn uploads(&self) -> Vec<String> {
        self.uploads.clone()
    }

    /// Serves the blob that the query parameter `name` names.
    #[http]
    #[read]
    pub fn download(&self, ctx: &Context, request: Request) -> Result<Response, EffectError> {
        // A query is encoded like a form.
        let form = Request::builder().header("content-type", "application/x-www-form-urlencoded");
        let form = form.body(request.uri().query().unwrap_or_default().into());
        let mut query = handlers::form(&form.expect("the header is valid")).expect("it is a form");
        let found = ctx.blobs().response(&query.remove("name").unwrap_or_default())?;
        Ok(found.unwrap_or_else(|| {
            Response::builder()
                .status(404)
                .body(Vec::new())
                .expect("404 is a status")
        }))
    }

    /// Returns the log's new length.
    pub fn push(&mut self, ctx: &Context, text: String) -> Result<u64, EffectError> {
        self.log.push(ctx, text)?;
        Ok(self.log.len())
    }

    /// Entry n is n's digits, followed by dots. Returns the log's new length.
    pub fn push_many(&mut self, ctx: &Context, count: u64, bytes_each: usize) -> Result<u64, EffectError> {
        for _ in 0..count {
            let digits = self.log.len().to_string();
            let dots = ".".repeat(bytes_each.saturating_sub(digits.len()));
            self.log.push(ctx, digits + &dots)?;
        }
        Ok(self.log.len())
    }

    #[read]
    pub fn entries(&self, ctx: &Context, from: u64, to: u64) -> Result<Vec<String>, EffectError> {
        self.log.slice(ctx, from..to)
    }

    #[read]
    pub fn len(&self) -> u64 {
        self.log.len()
    }

    pub fn drop_before(&mut self, ctx: &Context, n: u64) -> Result<(), EffectError> {
        self.log.drop_before(ctx, n)
    }

    pub fn clear(&mut self, ctx: &Context) -> Result<(), EffectError> {
        self.log.clear(ctx)
    }

    /// Drops the log without clearing it.
    pub fn replace_log(&mut self) {
        self.log = Log::new();
    }

    /// Appends incompressible bytes to the memory, and returns their total.
    pub fn grow(&mut self, bytes: usize) -> usize {
        let total = self.ballast.len() + bytes;
        // Doubling would leave no room for a grain that fills most of its memory.
        self.ballast.reserve_exact(bytes);
        while self.ballast.len() < total {
            // SplitMix64
            let mut word = (self.ballast.len() as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            word = (word ^ word >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            word = (word ^ word >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
            let count = (total - self.ballast.len()).min(8);
            self.ballast.extend(&(word ^ word >> 31).to_le_bytes()[..count]);
        }
        total
    }

    /// Makes a small change, and returns their number.
    pub fn touch(&mut self) -> u64 {
        self.touches += 1;
        self.touches
    }
}

granary_sdk::export!(Files);
