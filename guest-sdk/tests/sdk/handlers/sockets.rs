//! Handles in a grain's state, sockets in tasks and across upgrades, and what the host refuses.

use std::collections::BTreeMap;
use std::time::Duration;

use granary_sdk::access::User;
use granary_sdk::effects::EffectError;
use granary_sdk::handlers::{Request, Response, forward};
use granary_sdk::prelude::*;
use granary_sdk::serde_json::{self, Value};
use granary_sdk::sockets::{self, Close, Message, Socket};
use granary_sdk::tasks::{Task, WaitError};
use granary_sdk::testing::{ConnectError, Fail, Host, SocketClient, seeds};

/// Has no message hook.
#[derive(Default, Serialize, Deserialize)]
pub struct Ticker {
    topics: BTreeMap<Socket, String>,
    /// What the close hook has seen of its sockets.
    closed: Vec<(bool, Option<String>, u8)>,
}

#[grain(socket_state = u8)]
impl Ticker {
    #[http]
    pub fn follow(&mut self, ctx: &Context, request: Request) -> Result<Response, EffectError> {
        let (socket, response) = sockets::accept_with_protocol(ctx, &request, "ticks", &7)?;
        self.topics.insert(socket, request.uri().path().to_owned());
        Ok(response)
    }

    #[http]
    #[task]
    pub async fn later(task: Task<Self>, request: Request) -> Result<Response, WaitError> {
        task.sleep(Duration::from_secs(1)).await?;
        let (socket, response) = sockets::accept(&task, &request, &7)?;
        socket.send(&task, "at last")?;
        Ok(response)
    }

    pub fn tick(&mut self, ctx: &Context, topic: String) -> Result<(), EffectError> {
        let following = self.topics.iter().filter(|(_, own)| **own == topic);
        sockets::send_to(ctx, following.map(|(socket, _)| socket), &topic)
    }

    #[read]
    pub fn tick_in_a_read(&self, ctx: &Context) -> (usize, Option<EffectError>) {
        (sockets::all(ctx).len(), sockets::broadcast(ctx, "x").err())
    }

    pub fn misuse(&mut self, ctx: &Context) -> Vec<String> {
        let socket = self.topics.keys().next().unwrap();
        let results = [
            socket.close(ctx, 1006, ""),
            socket.close(ctx, 1000, &"x".repeat(124)),
            socket.set_state(ctx, &f64::NAN),
            socket.set_state(ctx, &"x".repeat(16 << 10)),
            socket.state::<String>(ctx).map(drop),
        ];
        results
            .map(|result| result.map_or_else(|error| error.code, |()| "ok".into()))
            .into()
    }

    /// A query between a failure and the error that it causes must not make the failure look handled.
    pub fn fail_and_look(&mut self, ctx: &Context) -> Result<(), String> {
        let is_called = ctx.call_raw("ticker", "other", "tick", br#"["x"]"#).is_ok();
        let count = sockets::all(ctx).len();
        is_called.then_some(()).ok_or(format!("{count} sockets miss a tick"))
    }

    #[on_close]
    fn closed(&mut self, ctx: &Context, socket: Socket, _close: Close) {
        let state = socket.state(ctx).unwrap();
        self.closed.push((socket.is_open(ctx), socket.user(ctx), state));
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Ticker2 {
    topics: BTreeMap<Socket, String>,
}

#[grain(name = "ticker")]
impl Ticker2 {
    #[on_message]
    pub fn heard(&mut self, ctx: &Context, socket: Socket, _message: Message) -> Result<(), EffectError> {
        socket.send(ctx, format!("{} {}", self.topics[&socket], socket.state::<u8>(ctx)?))
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Door;

#[grain(stateless)]
impl Door {
    #[http]
    pub fn route(&self, ctx: &Context, request: Request) -> Response {
        let refusal = sockets::accept(ctx, &request, &()).unwrap_err();
        let mut response = forward::<Ticker>("t", "follow");
        response.headers_mut().insert("x-door", refusal.code.parse().unwrap());
        response
    }
}

fn handshake(path: &str) -> Request<&'static str> {
    let request = Request::get(path).header("sec-websocket-protocol", "ticks");
    request.body("").unwrap()
}

fn follow<'h>(host: &'h Host, path: &str) -> SocketClient<'h> {
    host.connect::<Ticker>("t", "follow", handshake(path)).unwrap()
}

#[test]
fn the_description_marks_the_hooks() {
    let hooks = |json: Vec<u8>| {
        let description: Value = serde_json::from_slice(&json).unwrap();
        let methods = description["methods"].as_array().unwrap().iter();
        let hooks = methods.filter(|method| method.get("socket").is_some());
        Vec::from_iter(hooks.map(|it| format!("{} {} {}", it["name"], it["socket"], it["visibility"])))
    };
    assert_eq!(
        hooks(granary_sdk::describe::json::<Ticker>()),
        [r#""closed" "close" "internal""#]
    );
    assert_eq!(
        hooks(granary_sdk::describe::json::<Ticker2>()),
        [r#""heard" "message" "internal""#]
    );
}

#[test]
fn a_message_reaches_the_chosen_sockets_and_only_after_a_commit() {
    seeds(0..4, |host| {
        let host = host.with::<Ticker>();
        let (gold, oil) = (follow(&host, "/gold"), follow(&host, "/oil"));
        let tick = |topic: &str| host.grain::<Ticker>("t").tick(topic.into());
        tick("/gold").unwrap();
        tick("/nobody").unwrap();
        host.fail_next::<Ticker>("t", Fail::Trap);
        tick("/oil").unwrap_err();
        assert_eq!((gold.receive_all(), oil.receive()), (vec!["/gold".into()], None));
    });
}

#[test]
fn a_type_without_a_message_hook_closes_a_socket_that_speaks() {
    let host = Host::new().with::<Ticker>();
    let client = host.connect_as::<Ticker>(User::new("ann"), "t", "follow", handshake("/"));
    let client = client.unwrap();
    client.send("hello");
    assert_eq!(client.close_status().unwrap().code, 1003);
    let closed = host.state("t", |ticker: &Ticker| ticker.closed.clone());
    assert_eq!(closed.unwrap(), [(false, Some("ann".to_owned()), 7)]);
    let results = host.grain::<Ticker>("t").misuse().unwrap();
    assert_eq!(results[..2], ["ok"; 2], "closing a closed socket does nothing");
    assert_eq!(results[3..], ["not_found"; 2]);
}

#[test]
fn a_refused_change_leaves_the_socket_as_it_was() {
    let host = Host::new().with::<Ticker>();
    let unoffered = host.connect::<Ticker>("t", "follow", Request::new(""));
    assert!(matches!(unoffered, Err(ConnectError::Failed(error)) if error.code() == "bad_arguments"));
    let client = follow(&host, "/");
    assert_eq!(
        host.grain::<Ticker>("t").misuse().unwrap(),
        [
            "bad_arguments",
            "bad_arguments",
            "bad_arguments",
            "too_large",
            "bad_reply"
        ]
    );
    let (count, refusal) = host.grain::<Ticker>("t").tick_in_a_read().unwrap();
    assert_eq!((count, refusal.unwrap().code.as_str()), (1, "effect_not_allowed"));
    assert_eq!((client.receive(), client.close_status()), (None, None));
}

#[test]
fn a_socket_and_its_handle_survive_an_upgrade() {
    let host = Host::new().with::<Ticker>();
    let client = follow(&host, "/gold");
    assert!(host.upgrade::<Ticker2>().is_empty());
    client.send("which?");
    assert_eq!(client.receive(), Some("/gold 7".into()));
}

#[test]
fn a_task_or_the_target_of_a_front_door_can_accept() {
    let host = Host::new().with::<Ticker>().with::<Door>();
    let client = host.connect::<Ticker>("t", "later", handshake("/")).unwrap();
    assert_eq!(client.receive(), Some("at last".into()));
    let client = host.connect::<Door>("any", "route", handshake("/")).unwrap();
    assert_eq!(client.headers()["x-door"], "effect_not_allowed");
    assert_eq!(client.protocol(), Some("ticks"));
}

#[test]
fn a_query_does_not_handle_an_earlier_failure() {
    let host = Host::new().with::<Ticker>();
    host.fail_next::<Ticker>("other", "overloaded");
    host.outside().send::<Ticker>("t").fail_and_look().unwrap();
    host.advance(Duration::from_secs(1));
    let codes = Vec::from_iter(host.take_failures().into_iter().map(|failure| failure.code));
    assert_eq!(codes, ["overloaded"]);
}

/// Has not declared the state that it stores.
#[derive(Default, Serialize, Deserialize)]
pub struct Undeclared;

#[grain]
impl Undeclared {
    #[http]
    pub fn join(&mut self, ctx: &Context, request: Request) -> Response<String> {
        Response::new(sockets::accept(ctx, &request, &7).unwrap_err().message)
    }
}

#[test]
fn a_state_needs_a_declared_type() {
    let described = String::from_utf8(granary_sdk::describe::json::<Ticker>()).unwrap();
    assert!(described.contains(r#""socket_state":{"#) && described.contains("uint8"));
    let host = Host::new().with::<Undeclared>();
    let Err(ConnectError::Refused(response)) = host.connect::<Undeclared>("a", "join", handshake("/")) else {
        panic!("expected the handler's own response");
    };
    assert!(String::from_utf8_lossy(response.body()).contains("socket_state = State"));
}
