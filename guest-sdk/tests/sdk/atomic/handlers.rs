//! What undoes the turn of a handler or a socket's hook.

use granary_sdk::handlers::{Request, Response};
use granary_sdk::prelude::*;
use granary_sdk::sockets::{self, Close, Message, Socket};
use granary_sdk::testing::{DeliveryOutcome, Host};
use granary_sdk::webhooks::Webhook;

#[derive(Default, Serialize, Deserialize)]
pub struct Site {
    hits: u32,
}

#[grain]
impl Site {
    /// Responds with the status in the request's body.
    #[http]
    pub fn hit(&mut self, request: Request) -> Response {
        self.hits += 1;
        Response::builder()
            .status(&request.body()[..])
            .body("counted".into())
            .unwrap()
    }

    #[http]
    #[non_atomic]
    pub fn hit_anyway(&mut self, request: Request) -> Response {
        self.hit(request)
    }

    #[http]
    pub fn hook(&mut self, ctx: &Context, request: Request) -> Response {
        Webhook::github("key").receive(ctx, &request, |_| {
            ctx.grain::<Self>("all").count().unwrap();
            self.hit(request.clone())
        })
    }

    #[http]
    pub fn open(&mut self, ctx: &Context, request: Request) -> Response {
        sockets::accept(ctx, &request, &()).unwrap().1
    }

    #[on_message]
    fn heard(&mut self, ctx: &Context, socket: Socket, message: Message) -> Result<(), &'static str> {
        if message == Message::from("flood") {
            (0..=100_000).for_each(|_| drop(ctx.send::<Self>("all").count()));
        }
        self.count();
        ctx.grain::<Self>("all").count().map_err(|_| "not counted")?;
        socket.send(ctx, message).unwrap();
        if self.hits > 1 { Err("enough") } else { Ok(()) }
    }

    #[on_close]
    fn closed(&mut self, _socket: Socket, _close: Close) -> Result<(), &'static str> {
        self.count();
        Err("cannot clean up")
    }

    pub fn count(&mut self) {
        self.hits += 1;
    }
}

fn hits(host: &Host, key: &str) -> u32 {
    host.state(key, |site: &Site| site.hits).unwrap_or(0)
}

#[test]
fn a_server_error_is_sent_and_undone() {
    let host = Host::new().with::<Site>();
    for (handler, status, expect) in [
        ("hit", "503", 0),
        ("hit", "499", 1),
        ("hit", "500", 1),
        ("hit_anyway", "500", 2),
    ] {
        let response = host.request::<Site>("s", handler, Request::new(status)).unwrap();
        assert_eq!(
            (response.status().as_str(), &response.body()[..]),
            (status, &b"counted"[..])
        );
        assert_eq!(hits(&host, "s"), expect, "{handler} {status}");
    }
}

#[test]
fn a_webhook_counts_only_in_the_attempt_that_records_it() {
    let host = Host::new().with::<Site>();
    host.set_secret::<Site>("key", "secret");
    for (status, expect) in [("409", 0), ("500", 0), ("200", 1), ("200", 1)] {
        let response = host.request::<Site>("s", "hook", host.github_webhook("secret", "1", status));
        assert_eq!(response.unwrap().status().as_str(), status);
        assert_eq!([hits(&host, "s"), hits(&host, "all")], [expect; 2], "{status}");
    }
}

#[test]
fn the_error_of_a_socket_hook_undoes_its_calls_and_messages() {
    let host = Host::new().with::<Site>();
    let socket = host.connect::<Site>("s", "open", Request::new("")).unwrap();
    socket.send("first");
    socket.send("second");
    assert_eq!(socket.receive_all(), [Message::from("first")]);
    assert_eq!(socket.close_status().unwrap().reason, "enough");
    assert_eq!([hits(&host, "s"), hits(&host, "all")], [1, 1]);
    let outcomes = Vec::from_iter(host.take_failures().iter().map(|failure| failure.outcome));
    assert_eq!(outcomes, [DeliveryOutcome::CloseHookFailed]);
}

#[test]
fn a_hook_that_always_meets_a_limit_closes_only_its_own_socket() {
    let host = Host::new().with::<Site>();
    let [first, second] = [(); 2].map(|()| host.connect::<Site>("s", "open", Request::new("")).unwrap());
    first.send("flood");
    second.send("hello");
    assert_eq!(first.close_status().unwrap().code, 1011);
    assert_eq!(second.receive_all(), [Message::from("hello")]);
    host.take_failures();
}
