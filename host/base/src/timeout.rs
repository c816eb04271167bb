//! Time limits for work that nearly never waits, such as a look into a table that is up to date.
//!
//! A call passes several of them. Each of tokio's reads a clock and builds a timer, needed or not.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::error::Elapsed;

/// Like [`tokio::time::timeout`], but asks for the `limit` and makes a timer only if `work` isn't done at once.
pub async fn lazy<T>(limit: impl FnOnce() -> Duration, work: impl Future<Output = T>) -> Result<T, Elapsed> {
    let mut work = pin!(work);
    match poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx))).await {
        Poll::Ready(done) => Ok(done),
        Poll::Pending => tokio::time::timeout(limit(), work).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_work_that_waits_has_a_limit() {
        assert_eq!(lazy(|| unreachable!(), async { 7 }).await, Ok(7));
        let second = || Duration::from_secs(1);
        assert!(lazy(second, tokio::time::sleep(second() / 2)).await.is_ok());
        assert!(lazy(second, tokio::time::sleep(second() * 2)).await.is_err());
    }
}
