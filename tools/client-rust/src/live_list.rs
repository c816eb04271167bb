//! A watched lookup whose limit can be raised.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::StreamExt;
use serde::de::DeserializeOwned;

use crate::lookup::MAX_PAGE_ROWS;
use crate::{Error, Lookup, Page, Stream};

/// The [`Stream`] of a lookup's first page, with "load more". It is always one page, so it has no gaps or repeats.
///
/// ```no_run
/// # async fn example(client: granary_client::Client) -> Result<(), granary_client::Error> {
/// let tickets = client.find_in::<granary_sdk::serde_json::Value>("ticket", "by_owner").equals("ann");
/// let mut list = tickets.limit(20).watch_list().await?;
/// while let Some(page) = list.next().await {
///     if page?.cursor.is_some() {
///         list.load_more(20);
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "a stream does nothing until it is polled"]
pub struct LiveList<R> {
    lookup: Lookup<R>,
    pages: Stream<Page<R>>,
}

impl<R: DeserializeOwned + Send + 'static> Lookup<R> {
    /// Like [`watch`](Self::watch), but the list can [load more](LiveList::load_more) rows.
    ///
    /// # Errors
    /// As [`page`](Self::page).
    pub async fn watch_list(&self) -> Result<LiveList<R>, Error> {
        let (lookup, pages) = (self.clone(), self.watch().await?);
        Ok(LiveList { lookup, pages })
    }
}

impl<R: DeserializeOwned + Send + 'static> LiveList<R> {
    /// Waits for the next page. Dropping the future loses none.
    pub async fn next(&mut self) -> Option<Result<Page<R>, Error>> {
        self.pages.next().await
    }

    /// Raises the limit by `rows`, up to 1,000. The next page has that limit. Returns `false` if it stays the same.
    pub fn load_more(&mut self, rows: usize) -> bool {
        let limit = self.lookup.page_rows().saturating_add(rows).min(MAX_PAGE_ROWS);
        if limit == self.lookup.page_rows() {
            return false;
        }
        self.lookup = self.lookup.clone().limit(limit);
        self.pages = self.lookup.watch_again();
        true
    }
}

impl<R> futures_util::Stream for LiveList<R> {
    type Item = Result<Page<R>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.pages.poll_next_unpin(context)
    }
}
