//! A stateless axum server that keeps its counters in Redis, with one `INCRBY` per request.
//!
//! All requests are pipelined on one connection, as by a multiplexing client library, so that they share Redis's
//! syncs. `WAIT` blocks that connection, so one per request would cost a round trip to the replicas each. A batch
//! shares one instead, and the next batch collects meanwhile. Every reply is an integer, which needs no library.
//!
//! `WAITAOF` would also promise the replicas' syncs, but they report those only once a second.

use std::io::{self, Write};
use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use axum::serve::ListenerExt;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::Outcome;

/// More than any workload has in flight.
const QUEUE: usize = 1024;
const WAIT_TIMEOUT_MS: &str = "30000";

struct Add {
    key: String,
    n: i64,
    reply: oneshot::Sender<i64>,
}

/// Serves until it is killed or Redis fails. Each reply waits for `replicas` replicas.
pub(crate) fn serve(redis: &str, replicas: &str) -> Outcome<()> {
    let replicas = replicas.parse()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let redis = TcpStream::connect(redis).await?;
        redis.set_nodelay(true)?;
        let (adds, queue) = mpsc::channel(QUEUE);
        let (reader, writer) = redis.into_split();
        let pipeline = tokio::spawn(pipeline(reader, writer, queue, replicas));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        writeln!(io::stdout(), "granary ready http://{}", listener.local_addr()?)?;
        let listener = listener.tap_io(|stream| {
            if let Err(error) = stream.set_nodelay(true) {
                eprintln!("cannot set TCP_NODELAY: {error}");
            }
        });
        let routes = Router::new().route("/v1/grains/counter/{key}/add", post(add));
        tokio::select! {
            served = axum::serve(listener, routes.with_state(adds)) => Ok(served?),
            ended = pipeline => Ok(ended?.map_err(|error| format!("Redis: {error}"))?),
        }
    })
}

async fn add(
    State(adds): State<mpsc::Sender<Add>>,
    Path(key): Path<String>,
    body: String,
) -> Result<String, StatusCode> {
    let [n]: [i64; 1] = serde_json::from_str(&body).map_err(|_| StatusCode::BAD_REQUEST)?;
    let (reply, value) = oneshot::channel();
    // Both fail only once the pipeline has ended, whose error `serve` reports.
    let queued = adds.send(Add { key, n, reply }).await;
    queued.map_err(|_| StatusCode::BAD_GATEWAY)?;
    Ok(value.await.map_err(|_| StatusCode::BAD_GATEWAY)?.to_string())
}

async fn pipeline(
    reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<Add>,
    replicas: i64,
) -> io::Result<()> {
    let batches_in_flight = Arc::new(Semaphore::new(if replicas == 0 { QUEUE } else { 1 }));
    let (sent, mut unanswered) = mpsc::channel(QUEUE);
    let write = async move {
        let mut bytes = Vec::new();
        loop {
            let permit = batches_in_flight.clone().acquire_owned().await;
            let (permit, mut batch) = (permit.map_err(io::Error::other)?, Vec::new());
            if queue.recv_many(&mut batch, QUEUE).await == 0 {
                return Ok(());
            }
            bytes.clear();
            for Add { key, n, .. } in &batch {
                encode(&mut bytes, ["INCRBY", key, &n.to_string()])?;
            }
            if replicas > 0 {
                encode(&mut bytes, ["WAIT", &replicas.to_string(), WAIT_TIMEOUT_MS])?;
            }
            writer.write_all(&bytes).await?;
            sent.send((batch, permit)).await.map_err(io::Error::other)?;
        }
    };
    let read = async {
        let (mut reader, mut line, mut values) = (BufReader::new(reader), String::new(), Vec::new());
        while let Some((batch, _permit)) = unanswered.recv().await {
            for _ in 0..Vec::len(&batch) {
                values.push(integer(&mut reader, &mut line).await?);
            }
            // After its timeout, `WAIT` succeeds with the number of replicas that it has reached.
            if replicas > 0 && integer(&mut reader, &mut line).await? < replicas {
                return Err(io::Error::other(format!("a write did not reach {replicas} replicas")));
            }
            for (Add { reply, .. }, value) in batch.into_iter().zip(values.drain(..)) {
                // A client that has disconnected needs no reply.
                let _ = reply.send(value);
            }
        }
        Ok(())
    };
    tokio::try_join!(write, read).map(drop)
}

fn encode(bytes: &mut Vec<u8>, words: [&str; 3]) -> io::Result<()> {
    bytes.extend_from_slice(b"*3\r\n");
    let mut words = words.iter();
    words.try_for_each(|word| write!(bytes, "${}\r\n{word}\r\n", word.len()))
}

async fn integer(reader: &mut (impl AsyncBufRead + Unpin), line: &mut String) -> io::Result<i64> {
    line.clear();
    if reader.read_line(line).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let value = line.strip_prefix(':').and_then(|digits| digits.trim_end().parse().ok());
    value.ok_or_else(|| io::Error::other(format!("expected an integer, got `{}`", line.trim_end())))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Queues two adds for a Redis that gives `replies`. Returns the commands, the values and how the pipeline ended.
    async fn two_adds(replicas: i64, replies: &str) -> (String, Vec<Option<i64>>, io::Result<()>) {
        let (adds, queue) = mpsc::channel(2);
        let mut receivers = Vec::new();
        for key in ["a", "bc"] {
            let ((reply, value), key) = (oneshot::channel(), key.to_owned());
            adds.try_send(Add { key, n: 1, reply }).unwrap();
            receivers.push(value);
        }
        drop(adds);
        let mut commands = Vec::new();
        let ended = pipeline(replies.as_bytes(), &mut commands, queue, replicas).await;
        let values = receivers.iter_mut().map(|value| value.try_recv().ok()).collect();
        (String::from_utf8(commands).unwrap().replace("\r\n", " "), values, ended)
    }

    #[tokio::test]
    async fn a_batch_shares_one_wait() {
        let (commands, values, ended) = two_adds(2, ":7\r\n:9\r\n:2\r\n").await;
        ended.unwrap();
        assert_eq!(values, [Some(7), Some(9)]);
        assert_eq!(
            commands,
            "*3 $6 INCRBY $1 a $1 1 *3 $6 INCRBY $2 bc $1 1 *3 $4 WAIT $1 2 $5 30000 "
        );
    }

    #[tokio::test]
    async fn a_write_that_misses_a_replica_is_not_acknowledged() {
        let (_, values, ended) = two_adds(2, ":7\r\n:9\r\n:1\r\n").await;
        assert_eq!(values, [None, None]);
        assert_eq!(ended.unwrap_err().to_string(), "a write did not reach 2 replicas");
    }

    #[tokio::test]
    async fn an_error_of_redis_is_reported() {
        let (_, values, ended) = two_adds(0, "-MISCONF disk full\r\n").await;
        assert_eq!(values, [None, None]);
        assert!(ended.unwrap_err().to_string().contains("MISCONF disk full"));
    }
}
