//! The HTTP requests that a running turn makes and cancels.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::system::{FETCH_LIMIT, Fetch, OUTBOX_BYTE_LIMIT};

use crate::staged::TurnEffects;

impl TurnEffects {
    /// Adds a request and returns its number.
    pub fn fetch(&mut self, fetch: Fetch) -> Result<u64, CallFailure> {
        let base = self.base.as_ref();
        let (committed, last_number) = base.map_or((0, 0), |base| (base.fetches.len(), base.counters.last_number));
        let is_awaited = fetch.callback.reply_to.is_some();
        if !is_awaited && committed + self.fetches.added.len() - self.fetches.removed.len() >= FETCH_LIMIT {
            let detail = format!(
                "the grain already has {FETCH_LIMIT} pending HTTP requests: retry later, or cancel the bodies that are unread"
            );
            return Err(CallFailure::before(Code::OutboxFull, detail));
        }
        self.check_size(&fetch.callback, 0)?;
        if self.bytes + fetch.cost() > OUTBOX_BYTE_LIMIT {
            let detail = format!("the request does not fit into the grain's outbox ({OUTBOX_BYTE_LIMIT} bytes)");
            return Err(CallFailure::before(Code::OutboxFull, detail));
        }
        self.bytes += fetch.cost();
        self.fetches.numbers += 1;
        let number = last_number + self.fetches.numbers;
        self.fetches.added.insert(number, Arc::new(fetch));
        Ok(number)
    }

    /// Removes a request and returns whether it was pending.
    pub fn cancel_fetch(&mut self, number: u64) -> bool {
        let committed = self.base.as_ref().and_then(|base| base.fetches.get(&number));
        let fetch = match committed {
            Some(_) if self.fetches.removed.contains(&number) => None,
            Some(fetch) => {
                self.fetches.removed.push(number);
                Some(fetch.clone())
            }
            None => self.fetches.added.remove(&number),
        };
        fetch.inspect(|fetch| self.bytes -= fetch.cost()).is_some()
    }
}
