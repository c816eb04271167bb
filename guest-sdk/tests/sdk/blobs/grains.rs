//! The grain that the tests of logs share, and an operator's view of its segments.

use std::collections::BTreeMap;
use std::time::Duration;

use granary_core::id::{GrainKey, GrainName, GrainType};
use granary_core::system::{BlobPage, BlobRequest, Encoding, SystemWork};
use granary_sdk::blobs::Log;
use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;
use granary_sdk::serde_json;
use granary_sdk::tasks::{Task, WaitError};
use granary_sdk::testing::Host;

#[derive(Default, Serialize, Deserialize)]
pub struct Journal {
    pub log: Log<String>,
    pub others: BTreeMap<String, Log<String>>,
}

#[grain]
impl Journal {
    pub fn push(&mut self, ctx: &Context, entries: Vec<String>) -> Result<(), EffectError> {
        entries.into_iter().try_for_each(|it| self.log.push(ctx, it).map(drop))
    }

    /// Returns the error's code, and commits all the same.
    pub fn try_push(&mut self, ctx: &Context, bytes: usize) -> Option<String> {
        self.log.push(ctx, "x".repeat(bytes)).err().map(|error| error.code)
    }

    pub fn set(&mut self, ctx: &Context, index: u64, entry: String) -> Result<(), EffectError> {
        self.log.set(ctx, index, entry)
    }

    pub fn drop_before(&mut self, ctx: &Context, index: u64) -> Result<(), EffectError> {
        self.log.drop_before(ctx, index)
    }

    pub fn clear(&mut self, ctx: &Context) -> Result<(), EffectError> {
        self.log.clear(ctx)
    }

    #[read]
    pub fn slice(&self, ctx: &Context, from: u64, to: u64) -> Result<Vec<String>, EffectError> {
        self.log.slice(ctx, from..to)
    }

    #[read]
    pub fn bounds(&self) -> (u64, u64) {
        (self.log.start(), self.log.len())
    }

    pub fn delete_files(&mut self, ctx: &Context) -> Result<u32, EffectError> {
        Ok(ctx.blobs().delete_all("")? + ctx.blobs().delete_all(".log")?)
    }

    /// Waits for another grain after it has dropped the log.
    pub fn replace(&mut self, ctx: &Context, fails: bool) -> Result<(), String> {
        self.log = Log::new();
        ctx.grain::<Self>("other").bounds().unwrap();
        if fails { Err("failed".into()) } else { Ok(()) }
    }

    pub fn shelve(&mut self, name: String) {
        self.others.insert(name, std::mem::take(&mut self.log));
    }

    pub fn unshelve(&mut self, name: String) {
        self.log = self.others.remove(&name).unwrap();
    }

    pub fn copy_and_drop_the_copy(&mut self) {
        let json = serde_json::to_string(&self.log).unwrap();
        drop(serde_json::from_str::<Log<String>>(&json).unwrap());
    }

    pub fn move_through_a_blob(&mut self, ctx: &Context) -> Result<(), EffectError> {
        let json = serde_json::to_vec(&std::mem::take(&mut self.log)).unwrap();
        ctx.blobs().put("log", json).map(drop)
    }

    pub fn read_from_the_blob(&mut self, ctx: &Context) -> Result<Vec<String>, EffectError> {
        let log: Log<String> = serde_json::from_slice(&ctx.blobs().get("log")?.unwrap()).unwrap();
        log.slice(ctx, ..)
    }

    /// Takes the log, and returns its entries a second later.
    #[task]
    pub async fn consume(task: Task<Self>) -> Result<Vec<String>, WaitError> {
        let log = task.with(|journal| std::mem::take(&mut journal.log));
        task.sleep(Duration::from_secs(1)).await?;
        Ok(log.slice(task.context(), ..).unwrap())
    }
}

/// Entries of a KiB each.
pub fn entries(numbers: std::ops::Range<u64>) -> Vec<String> {
    numbers.map(|number| format!("{number:.<1021}")).collect()
}

/// The name and size of each segment of `journal/a`.
pub fn segments(host: &Host) -> Vec<(String, u64)> {
    let page: BlobPage = operate(host, BlobRequest::List(".log/".into(), "".into()));
    page.blobs
        .iter()
        .map(|it| (it.name.to_string(), it.blob.size))
        .collect()
}

pub fn operate<T: Encoding + 'static>(host: &Host, request: BlobRequest) -> T {
    let grain = GrainName::new(GrainType::new("journal").unwrap(), GrainKey::new("a").unwrap());
    host.local().system(&grain, SystemWork::Blobs(request)).unwrap()
}
