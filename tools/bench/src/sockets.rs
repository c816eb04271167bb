//! The load generator for WebSockets: a room's subscribers, and pipelined calls. It has one thread, like `load`.
//!
//! `bench room URL SUBSCRIBERS SECONDS [SUBSCRIBE PUBLISH]` points it at any server. Each subscriber sends the text
//! SUBSCRIBE and waits for one message. A further connection keeps sending PUBLISH, with `{id}` replaced by a number. The
//! server must send every subscriber one message per PUBLISH, and may send the publisher anything.

use std::cell::Cell;
use std::collections::HashMap;
use std::error::Error;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_util::{FutureExt, SinkExt, StreamExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::{JoinSet, LocalSet};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};

use crate::Outcome;
use crate::load::{Chance, Load, Measured, Until};
use crate::table::thousands;

pub(crate) const SUBSCRIBE: &str = r#"{"op":"subscribe","id":1,"type":"courier","key":"room","topic":"news"}"#;
pub(crate) const PUBLISH: &str = r#"{"op":"call","id":{id},"type":"courier","key":"room","method":"publish","args":["A chat message of an ordinary length, which is about sixty bytes."]}"#;
/// Events that may be on their way to the average subscriber. The loop is closed, so no server builds a backlog.
const WINDOW: u64 = 64;

pub(crate) type Socket = WebSocketStream<TcpStream>;

/// A room on any server.
#[derive(Debug)]
pub(crate) struct Room<'a> {
    pub(crate) url: &'a str,
    pub(crate) subscribers: usize,
    pub(crate) seconds: f64,
    /// The texts that subscribe and publish, unless the server is Granary with the `courier` guest.
    pub(crate) texts: Option<(&'a str, &'a str)>,
}

/// `bench room`.
pub(crate) fn room_command(url: &str, subscribers: &str, seconds: &str, texts: Option<(&str, &str)>) -> Outcome<()> {
    let (subscribers, seconds) = (subscribers.parse()?, seconds.parse()?);
    let room = Room {
        url,
        subscribers,
        seconds,
        texts,
    };
    println!("{} deliveries/s", thousands(run(room.deliveries_per_second())?));
    Ok(())
}

pub(crate) fn run<T>(load: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, load)
}

pub(crate) async fn connect(url: &str) -> Outcome<Socket> {
    let request = url.into_client_request()?;
    let address = request.uri().authority().ok_or("the URL must be ws://HOST:PORT/PATH")?;
    let stream = TcpStream::connect(address.as_str()).await?;
    stream.set_nodelay(true)?;
    // The library clears this much memory for every read.
    let config = WebSocketConfig::default().read_buffer_size(16 << 10);
    Ok(client_async_with_config(request, stream, Some(config)).await?.0)
}

/// The next text that is not a heartbeat. A refusal ends the measurement.
pub(crate) async fn receive(socket: &mut Socket) -> Outcome<Utf8Bytes> {
    loop {
        match socket.next().await.ok_or("the server closed the connection")?? {
            Message::Text(text) if text.contains(r#""error":"#) => return Err(text.as_str().into()),
            Message::Text(text) if text != r#"{"op":"heartbeat"}"# => return Ok(text),
            _ => {}
        }
    }
}

impl Room<'_> {
    pub(crate) async fn deliveries_per_second(&self) -> Outcome<f64> {
        let (subscribe, publish) = self.texts.unwrap_or((SUBSCRIBE, PUBLISH));
        let (count, mut subscribers) = (self.subscribers.max(1) as u64, JoinSet::<Outcome<()>>::new());
        let progress = Rc::new((Cell::new(0_u64), Notify::new()));
        for _ in 0..count {
            let (mut socket, progress) = (connect(self.url).await?, progress.clone());
            socket.send(Message::text(subscribe)).await?;
            receive(&mut socket).await?;
            subscribers.spawn_local(async move {
                loop {
                    receive(&mut socket).await?;
                    progress.0.update(|delivered| delivered + 1);
                    if progress.0.get().is_multiple_of(count) {
                        progress.1.notify_one();
                    }
                }
            });
        }
        let (mut publisher, mut published) = (connect(self.url).await?, 0);
        let mut publish_for = async |seconds: f64| -> Outcome<f64> {
            let (began, before) = (Instant::now(), progress.0.get());
            let mut end = std::pin::pin!(tokio::time::sleep(Duration::from_secs_f64(seconds)));
            while !end.is_elapsed() {
                while published < progress.0.get() / count + WINDOW {
                    published += 1;
                    let text = publish.replace("{id}", &published.to_string());
                    publisher.feed(Message::text(text)).await?;
                }
                publisher.flush().await?;
                tokio::select! {
                    () = progress.1.notified() => {}
                    () = &mut end => {}
                    reply = receive(&mut publisher) => drop(reply?),
                    Some(failed) = subscribers.join_next() => failed??,
                }
            }
            Ok((progress.0.get() - before) as f64 / began.elapsed().as_secs_f64())
        };
        publish_for(self.seconds / 5.0).await?;
        let rate = publish_for(self.seconds).await?;
        match progress.0.get() {
            delivered if delivered > published * count => {
                Err(format!("{delivered} deliveries of {published} events to {count} subscribers").into())
            }
            _ => Ok(rate),
        }
    }
}

/// Makes the calls of `load` on `sockets` connections, with as many in flight as `load` has connections.
pub(crate) fn pipelined(load: &Load, sockets: usize) -> Outcome<Measured> {
    let Until::Passed { warm_up, time } = load.until else {
        return Err("pipelined calls run for a time".into());
    };
    let begin = Instant::now() + warm_up;
    let clients = (0..sockets).map(|seed| calls(load, load.connections / sockets, begin..begin + time, seed as u64));
    let mut latencies_us = run(futures_util::future::try_join_all(clients))?.concat();
    latencies_us.sort_unstable();
    Ok(Measured {
        latencies_us,
        seconds: time.as_secs_f64(),
        ..Measured::default()
    })
}

/// Returns the latencies of the replies that came within `time`.
async fn calls(load: &Load, depth: usize, time: std::ops::Range<Instant>, seed: u64) -> Outcome<Vec<u32>> {
    let mut socket = connect(&format!("ws://{}/v1/socket", load.to)).await?;
    let (mut chance, mut sent, mut latencies_us) = (Chance(seed), HashMap::new(), Vec::with_capacity(1 << 20));
    let (call, mut ids) = (&load.call, 0_usize..);
    while Instant::now() < time.end {
        for id in ids.by_ref().take(depth - sent.len()) {
            let (kind, prefix, method, key) = (call.grain_type, &call.prefix, call.method, chance.below(load.keys));
            let args = (call.body)(key, id);
            let text = format!(
                r#"{{"op":"call","id":{id},"type":"{kind}","key":"{prefix}{key}","method":"{method}","args":{args}}}"#
            );
            sent.insert(id, Instant::now());
            socket.feed(Message::text(text)).await?;
        }
        socket.flush().await?;
        let mut next = Some(receive(&mut socket).await?);
        while let Some(reply) = next {
            let id = reply.split([':', ',']).nth(1).and_then(|id| id.parse().ok());
            let began = id.and_then(|id| sent.remove(&id));
            let (began, now) = (
                began.ok_or_else(|| Box::<dyn Error>::from(reply.as_str()))?,
                Instant::now(),
            );
            if time.contains(&now) {
                latencies_us.push(u32::try_from((now - began).as_micros()).unwrap_or(u32::MAX));
            }
            next = receive(&mut socket).now_or_never().transpose()?;
        }
    }
    Ok(latencies_us)
}
