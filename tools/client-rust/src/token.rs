//! The token that authenticates requests, and its renewal.

use std::fmt;

use futures_util::future::BoxFuture;
use hyper::header::HeaderValue;
use tokio::sync::Mutex;

use crate::error::Problem;

type Source = Box<dyn Fn() -> BoxFuture<'static, Result<String, String>> + Send + Sync>;

#[derive(Default)]
pub(crate) struct Token {
    source: Option<Source>,
    /// Locked while the source runs, so that concurrent requests share one renewal.
    current: Mutex<Option<HeaderValue>>,
}

impl Token {
    pub(crate) fn fixed(token: &str) -> Result<Self, Problem> {
        Ok(Self {
            source: None,
            current: Mutex::new(Some(header(token)?)),
        })
    }

    pub(crate) fn renewed_by(source: Source) -> Self {
        Self {
            source: Some(source),
            current: Mutex::default(),
        }
    }

    pub(crate) fn is_renewable(&self) -> bool {
        self.source.is_some()
    }

    /// The value of the header `authorization`.
    pub(crate) async fn header(&self) -> Result<Option<HeaderValue>, Problem> {
        let mut current = self.current.lock().await;
        if let (None, Some(source)) = (&*current, &self.source) {
            let failed = |error| Problem::transient("unauthenticated", format!("the token source failed: {error}"));
            *current = Some(header(&source().await.map_err(failed)?)?);
        }
        Ok(current.clone())
    }

    /// Makes the next request get a new token, unless another request has done so since this one was refused.
    pub(crate) async fn discard(&self, refused: &HeaderValue) {
        if self.is_renewable() {
            self.current.lock().await.take_if(|current| current == refused);
        }
    }
}

fn header(token: &str) -> Result<HeaderValue, Problem> {
    // A token that was read from a file ends with a newline.
    let mut header = HeaderValue::try_from(format!("Bearer {}", token.trim()))
        .map_err(|_| Problem::bad_arguments("the token contains a control character"))?;
    header.set_sensitive(true);
    Ok(header)
}

impl fmt::Debug for Token {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Token").finish_non_exhaustive()
    }
}
