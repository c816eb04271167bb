//! The latency of an unrelated grain's calls, messages, schedules and HTTP requests beside each kind of bad neighbour.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{Effort, Found};
use crate::Outcome;
use crate::credentials::{Credentials, SERVICE_TOKEN, user_token};
use crate::host::{Server, module};
use crate::load::quantile_ms;
use crate::table::Row;

const BAR_RATIO: f64 = 3.0;
const BAR_MS: f64 = 50.0;
const SAMPLES: usize = 200;
/// A sample that takes longer counts as this long.
const SAMPLE_MOST: Duration = Duration::from_secs(10);
/// How often a neighbour is renewed, and a stream gets an event.
const PERIOD: Duration = Duration::from_millis(500);
const KINDS: [&str; 4] = ["calls", "messages", "schedules", "requests"];

/// A neighbour's name, and the function that keeps it going for one more period. That gets the number of the period.
type Neighbour = (&'static str, fn(&Scene, usize) -> Outcome<()>);

const NEIGHBOURS: [Neighbour; 5] = [
    ("a poisoned receiver", poison),
    ("a slow receiver", slow_receiver),
    ("two dead origins", dead_origins),
    ("1,000 streamed responses", streams),
    ("a flooding user", flood),
];

/// A host, and the servers that its grains may reach.
struct Scene {
    server: Server,
    _credentials: Credentials,
    /// The token of the end user who floods.
    user: String,
    healthy: SocketAddr,
    streaming: SocketAddr,
    /// They never accept a connection, so their requests time out.
    dead: [TcpListener; 2],
}

pub(super) fn measure(effort: Effort) -> Outcome<Found> {
    let alone = beside(effort, |_, _| Ok(()))?;
    let mut rows = Vec::new();
    for (name, renew) in NEIGHBOURS {
        for ((kind, alone), ours) in KINDS.into_iter().zip(alone).zip(beside(effort, renew)?) {
            let bar = (alone * BAR_RATIO).max(BAR_MS);
            rows.push(Row {
                case: format!("p99 of {kind} beside {name}"),
                ours: format!("{ours:.1} ms"),
                against: format!("{alone:.1} ms"),
                ratio: format!("{:.1}x", ours / alone),
                bar: format!("<= {bar:.0} ms"),
                holds: Some(ours <= bar),
            });
        }
    }
    Ok(Found {
        rows,
        notes: Vec::new(),
    })
}

/// The p99 of each kind of work on a new host, while a neighbour runs.
fn beside(effort: Effort, renew: fn(&Scene, usize) -> Outcome<()>) -> Outcome<[f64; 4]> {
    let (scene, is_over) = (Scene::start()?, AtomicBool::new(false));
    renew(&scene, 0)?;
    thread::scope(|scope| {
        let neighbour = scope.spawn(|| {
            for period in (1..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                let next = Instant::now() + PERIOD;
                renew(&scene, period).map_err(|error| error.to_string())?;
                sleep(next.saturating_duration_since(Instant::now()));
            }
            Ok::<(), String>(())
        });
        sleep(2 * PERIOD);
        let samples = (0..effort.of(SAMPLES)).map(|number| scene.sample(number));
        let samples: Outcome<Vec<[u32; 4]>> = samples.collect();
        is_over.store(true, Ordering::Relaxed);
        neighbour.join().map_err(|_| "the neighbour has panicked")??;
        let samples = samples?;
        Ok([0, 1, 2, 3].map(|kind| {
            let mut sorted_us: Vec<u32> = samples.iter().map(|sample| sample[kind]).collect();
            sorted_us.sort_unstable();
            quantile_ms(&sorted_us, 0.99)
        }))
    })
}

impl Scene {
    fn start() -> Outcome<Scene> {
        let listen = || TcpListener::bind("127.0.0.1:0");
        let (healthy, streaming, dead) = (listen()?, listen()?, [listen()?, listen()?]);
        let credentials = Credentials::write()?;
        let server = Server::bare(&credentials.flags().each_ref().map(String::as_str))?;
        for guest in ["courier", "fetcher", "probe"] {
            server.send_as_owner("PUT", &format!("/v1/modules/{guest}"), &module(guest)?)?;
        }
        let scene = Scene {
            server,
            _credentials: credentials,
            user: user_token("flooder")?,
            healthy: healthy.local_addr()?,
            streaming: streaming.local_addr()?,
            dead,
        };
        for listener in [&healthy, &streaming].into_iter().chain(&scene.dead) {
            let port = listener.local_addr()?.port();
            let path = format!("/v1/config/fetcher/origins/http%3A%2F%2F127.0.0.1%3A{port}");
            scene.server.send_as_owner("PUT", &path, br#"{"private": true}"#)?;
        }
        thread::spawn(move || serve(&healthy, "content-length: 0\r\nconnection: close", None));
        let event = Some("data: a token\n\n");
        thread::spawn(move || serve(&streaming, "content-type: text/event-stream", event));
        Ok(scene)
    }

    fn call(&self, path: &str, args: &Value) -> Outcome<Value> {
        let (path, args) = (format!("/v1/grains/{path}"), args.to_string());
        match self.server.post_with_token(SERVICE_TOKEN, &path, args.as_bytes())? {
            (200, reply) => Ok(serde_json::from_str(&reply)?),
            (status, reply) => Err(format!("{path}: {status} {reply}").into()),
        }
    }

    /// Microseconds until each kind of work has had its effect. The grains are of the neighbours' own types.
    fn sample(&self, number: usize) -> Outcome<[u32; 4]> {
        let timed = |method: &str, args: Value, read: &str| -> Outcome<u32> {
            let began = Instant::now();
            self.call(method, &args)?;
            while self.call(read, &json!([]))? == json!([]) && began.elapsed() < SAMPLE_MOST {
                sleep(Duration::from_millis(1));
            }
            Ok(u32::try_from(began.elapsed().as_micros())?)
        };
        let [a, b, c] = ["a", "b", "c"].map(|name| format!("courier/{name}{number}"));
        let (fetcher, url) = (format!("fetcher/a{number}"), format!("http://{}/", self.healthy));
        let (message, schedule) = (json!([format!("b{number}"), 1]), json!(["now", {"after": 0}, 1]));
        Ok([
            timed(&format!("{a}/record"), json!([1]), &format!("{a}/received"))?,
            timed(&format!("{a}/forward"), message, &format!("{b}/received"))?,
            timed(&format!("{c}/schedule"), schedule, &format!("{c}/received"))?,
            timed(
                &format!("{fetcher}/fetch_many"),
                json!([{"url": url}, 1]),
                &format!("{fetcher}/results"),
            )?,
        ])
    }
}

/// Answers each request with this header. With an `event`, the response is a stream of them that never ends.
fn serve(listener: &TcpListener, header: &'static str, event: Option<&'static str>) {
    for mut stream in listener.incoming().flatten() {
        // An error means that the host has gone.
        thread::spawn(move || -> std::io::Result<()> {
            let _request = stream.read(&mut [0; 4096])?;
            stream.write_all(format!("HTTP/1.1 200 OK\r\n{header}\r\n\r\n").as_bytes())?;
            let Some(event) = event else { return Ok(()) };
            loop {
                stream.write_all(event.as_bytes())?;
                sleep(PERIOD);
            }
        });
    }
}

/// 40 more senders each period, whose message traps five times.
fn poison(scene: &Scene, period: usize) -> Outcome<()> {
    scene.call("courier/poisoned/set_broken", &json!([true]))?;
    let send = |sender| scene.call(&format!("courier/{period}-{sender}/forward"), &json!(["poisoned", 1]));
    (0..40).try_for_each(|sender| send(sender).map(drop))
}

/// 600 senders to a grain that needs 40 ms for each message, and then as many as it can take.
fn slow_receiver(scene: &Scene, period: usize) -> Outcome<()> {
    let message = json!(["probe", "slow", "sleep_ms", [40]]);
    let send = |sender| scene.call(&format!("courier/{period}-{sender}/send"), &message);
    (0..if period == 0 { 600 } else { 12 }).try_for_each(|sender| send(sender).map(drop))
}

/// 600 requests to each.
fn dead_origins(scene: &Scene, period: usize) -> Outcome<()> {
    for origin in scene.dead.iter().filter(|_| period == 0) {
        let args = json!([{"url": format!("http://{}/", origin.local_addr()?)}, 10]);
        (0..60).try_for_each(|key| scene.call(&format!("fetcher/{key}/fetch_many"), &args).map(drop))?;
    }
    Ok(())
}

fn streams(scene: &Scene, period: usize) -> Outcome<()> {
    let url = format!("http://{}/", scene.streaming);
    let args = json!([{"url": url, "stream": true, "timeout_ms": 300_000}, 1]);
    let start = |key| scene.call(&format!("fetcher/{key}/fetch_many"), &args).map(drop);
    (0..if period == 0 { 1000 } else { 0 }).try_for_each(start)?;
    match scene.server.metric("granary_outgoing_active")? {
        active if period > 4 && active < 1000.0 => Err(format!("only {active} responses are streaming").into()),
        _ => Ok(()),
    }
}

/// An end user writes to one grain on 16 connections as fast as possible. Most calls exceed the user's rate limit.
fn flood(scene: &Scene, _: usize) -> Outcome<()> {
    let (ends, path) = (Instant::now() + PERIOD, "/v1/grains/courier/flooder/record_caller");
    let write = || {
        while Instant::now() < ends {
            match scene.server.post_with_token(&scene.user, path, b"[]") {
                Ok((200 | 429, _)) => {}
                Ok((status, reply)) => return Err(format!("a call of the flood got {status} {reply}")),
                Err(error) => return Err(format!("a call of the flood has failed: {error}")),
            }
        }
        Ok(())
    };
    for result in thread::scope(|scope| [(); 16].map(|()| scope.spawn(write)).map(|it| it.join())) {
        result.map_err(|_| "the flood has panicked")??;
    }
    Ok(())
}
