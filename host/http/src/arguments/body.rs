//! Reading request bodies within their limits: size, time, and the memory of all bodies together.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::HeaderMap;
use granary_base::timeout;
use granary_core::api::Code;
use hyper::body::Body;
use tokio::time::Instant;

use crate::error::HttpError;
use crate::headers::expects_continue;
use crate::memory::{Memory, SMALL, Share};
use crate::wakeups;

/// Slower clients than this, in bytes a second, run out of time, sending or reading.
pub(crate) const SLOWEST: usize = 32 << 10;
/// How much of a body that is refused is still read, so that the client gets to see the refusal.
const DISCARD_LIMIT: usize = 32 << 20;

/// A body's bytes, with its share of the memory.
#[derive(Debug, Default)]
pub(crate) struct Read {
    pub(crate) bytes: Bytes,
    pub(crate) share: Option<Share>,
}

/// The limits of a request body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) bytes: usize,
    pub(crate) time: Duration,
    /// The name of the body in an error's text.
    pub(crate) what: &'static str,
    /// The end of the error's text for a body that is too large: what can be done about it.
    pub(crate) remedy: &'static str,
}

impl Limits {
    fn too_large(&self) -> HttpError {
        let Limits {
            bytes, what, remedy, ..
        } = self;
        HttpError::new(
            Code::TooLarge,
            format!("{what} is larger than the limit of {bytes} bytes{remedy}"),
        )
    }
}

/// Reads a whole body. A body in one piece, as small ones are, is not copied.
pub(crate) async fn read<B>(body: &mut B, limits: Limits, memory: &Memory) -> Result<Read, HttpError>
where
    B: Body<Data = Bytes> + Unpin,
{
    if body.is_end_stream() {
        return Ok(Read::default());
    }
    // Small bodies have mostly arrived with their headers, and need no clock.
    let mut started = None;
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if announced > limits.bytes {
        return Err(limits.too_large());
    }
    let mut share = None;
    let mut first = Bytes::new();
    let mut whole = Vec::new();
    let mut length = 0;
    loop {
        let allowed = limits.time + Duration::from_millis((length * 1000 / SLOWEST) as u64);
        let deadline = || *started.get_or_insert_with(Instant::now) + allowed;
        let Some(piece) = piece(body, deadline).await? else {
            break;
        };
        length += piece.len();
        if length > limits.bytes {
            return Err(limits.too_large());
        }
        let counted = share.as_ref().map_or(SMALL, Share::bytes);
        if length > counted {
            // The share grows in steps that double, however much was announced: a client that sends nothing takes no
            // room from others.
            let share = share.get_or_insert_with(|| memory.share());
            let ahead = if announced > length { announced } else { limits.bytes };
            share.grow(length.max((2 * counted).min(ahead))).await?;
        }
        if first.is_empty() && whole.is_empty() {
            first = piece;
        } else {
            if whole.is_empty() {
                whole.reserve(announced.max(length));
                whole.extend_from_slice(&first);
                first = Bytes::new();
            }
            whole.extend_from_slice(&piece);
        }
        if body.is_end_stream() {
            break;
        }
    }
    let bytes = if whole.is_empty() { first } else { whole.into() };
    Ok(Read { bytes, share })
}

/// The next piece of content; trailers are passed over.
pub(crate) async fn piece<B: Body<Data = Bytes> + Unpin>(
    body: &mut B,
    mut deadline: impl FnMut() -> Instant,
) -> Result<Option<Bytes>, HttpError> {
    loop {
        match timeout::lazy(|| deadline() - Instant::now(), wakeups::next_frame(body)).await {
            Err(_) => {
                return Err(HttpError::new(
                    Code::SlowClient,
                    "the body arrived too slowly; send at least 32 KiB per second",
                ));
            }
            Ok(None) => return Ok(None),
            Ok(Some(Err(_))) => {
                return Err(HttpError::new(
                    Code::BadArguments,
                    "the body is truncated or its chunked encoding is invalid",
                ));
            }
            Ok(Some(Ok(frame))) => {
                if let Ok(bytes) = frame.into_data() {
                    return Ok(Some(bytes));
                }
            }
        }
    }
}

/// Reads the rest of a refused request's body and forgets it. A client that is still sending wouldn't see the reply
/// when the connection closed under it. A client that waits to be asked for its body (`expect: 100-continue`) isn't
/// asked.
pub(crate) async fn discard<B: Body<Data = Bytes> + Unpin>(body: &mut B, headers: &HeaderMap, time: Duration) {
    if expects_continue(headers) {
        return;
    }
    let deadline = Instant::now() + time;
    let mut length = 0;
    while length < DISCARD_LIMIT && !body.is_end_stream() {
        match piece(body, || deadline).await {
            Ok(Some(bytes)) => length += bytes.len(),
            _ => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use http_body_util::{Empty, Full};
    use hyper::body::Frame;

    use super::*;
    use crate::memory;

    const LIMITS: Limits = Limits {
        bytes: 100_000,
        time: Duration::from_millis(50),
        what: "the body",
        remedy: "",
    };

    /// Pieces without an announced length; then the end, or silence.
    struct Pieces {
        left: Vec<Bytes>,
        silent: bool,
    }

    impl Body for Pieces {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            match self.left.pop() {
                Some(piece) => Poll::Ready(Some(Ok(Frame::data(piece)))),
                None if self.silent => Poll::Pending,
                None => Poll::Ready(None),
            }
        }
    }

    fn pieces(sizes: &[usize], silent: bool) -> Pieces {
        let left = sizes.iter().map(|size| vec![b'x'; *size].into()).collect();
        Pieces { left, silent }
    }

    async fn code<B: Body<Data = Bytes> + Unpin>(body: B, memory: &Memory) -> Result<usize, Code> {
        let mut body = body;
        read(&mut body, LIMITS, memory)
            .await
            .map(|read| read.bytes.len())
            .map_err(|refusal| refusal.code())
    }

    #[tokio::test]
    async fn bodies_are_read_up_to_the_limit() {
        let memory = memory::of(1 << 20);
        assert_eq!(code(Empty::new(), &memory).await, Ok(0));
        assert_eq!(code(Full::from(vec![b'x'; 100_000]), &memory).await, Ok(100_000));
        assert_eq!(
            code(Full::from(vec![b'x'; 100_001]), &memory).await,
            Err(Code::TooLarge)
        );
        assert_eq!(code(pieces(&[1, 0, 2], false), &memory).await, Ok(3));
        assert_eq!(code(pieces(&[50_000, 50_000], false), &memory).await, Ok(100_000));
        assert_eq!(
            code(pieces(&[1, 50_000, 50_000], false), &memory).await,
            Err(Code::TooLarge)
        );
    }

    #[tokio::test]
    async fn a_body_that_stops_coming_is_a_slow_client() {
        let memory = memory::of(1 << 20);
        assert_eq!(code(pieces(&[10], true), &memory).await, Err(Code::SlowClient));
        assert_eq!(memory.used_bytes(), 0);
    }

    #[tokio::test]
    async fn all_bodies_share_one_memory() {
        let memory = memory::of(150_000);
        let held = read(&mut Full::from(vec![b'x'; 100_000]), LIMITS, &memory)
            .await
            .ok()
            .unwrap();
        assert_eq!(
            code(Full::from(vec![b'x'; 60_000]), &memory).await,
            Err(Code::Overloaded)
        );
        assert_eq!(code(pieces(&[60_000], false), &memory).await, Err(Code::Overloaded));
        assert_eq!(code(Full::from(vec![b'x'; 10_000]), &memory).await, Ok(10_000));
        drop(held);
        assert_eq!(code(Full::from(vec![b'x'; 60_000]), &memory).await, Ok(60_000));
        assert_eq!(memory.used_bytes(), 0);
    }
}
