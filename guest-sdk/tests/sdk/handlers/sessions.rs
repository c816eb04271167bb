//! What ends with a session: renewed tokens, and open sockets.

use std::time::{Duration, SystemTime};

use granary_sdk::access::{Revocation, Token};
use granary_sdk::effects::EffectError;
use granary_sdk::handlers::{Request, Response};
use granary_sdk::prelude::*;
use granary_sdk::sockets::{self, Close, Message, Socket};
use granary_sdk::testing::{Host, SocketClient};

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Default, Serialize, Deserialize)]
pub struct Club {
    /// The times of the close hook.
    left: Vec<SystemTime>,
}

#[grain]
impl Club {
    #[read]
    pub fn issue(&self, ctx: &Context, subject: String, session: Option<String>) -> Result<String, EffectError> {
        let token = Token::for_user(subject).lifetime(HOUR);
        session.into_iter().fold(token, |it, id| it.claim("sid", id)).issue(ctx)
    }

    /// Tells the others in the same turn.
    pub fn expel(&mut self, ctx: &Context, subject: String) -> Result<(), EffectError> {
        Revocation::of_user(&subject).apply(ctx)?;
        sockets::broadcast(ctx, subject)
    }

    #[http]
    pub fn enter(&mut self, ctx: &Context, request: Request) -> Result<Response, EffectError> {
        Ok(sockets::accept(ctx, &request, &())?.1)
    }

    #[on_close]
    fn leave(&mut self, ctx: &Context, _socket: Socket, _close: Close) {
        self.left.push(ctx.now());
    }
}

fn club() -> Host {
    let host = Host::new().with::<Club>();
    host.set_config::<Club>("issues-user-tokens", "true");
    host
}

fn issue(host: &Host, subject: &str, session: Option<&str>) -> String {
    let club = host.grain::<Club>("a");
    club.issue(subject.into(), session.map(str::to_owned)).unwrap()
}

fn enter<'h>(host: &'h Host, subject: &str) -> SocketClient<'h> {
    let bearer = format!("Bearer {}", issue(host, subject, None));
    let request = Request::get("/").header("authorization", bearer);
    host.connect::<Club>("a", "enter", request.body("").unwrap()).unwrap()
}

fn close_code(client: &SocketClient<'_>) -> Option<u16> {
    client.close_status().map(|close| close.code)
}

#[test]
fn a_renewal_does_not_bring_a_session_back() {
    let host = club();
    let user = host.user_of(&issue(&host, "ann", None)).unwrap();
    assert!(host.user_of(&issue(&host, "ann", user.claim("sid"))).is_some());
    host.grain::<Club>("a").expel("ann".into()).unwrap();
    assert_eq!(host.user_of(&issue(&host, "ann", user.claim("sid"))), None);
    assert!(host.user_of(&issue(&host, "ann", None)).is_some());
}

#[test]
fn a_revocation_needs_a_subject() {
    let refusal = club().grain::<Club>("a").expel(String::new()).unwrap_err();
    assert_eq!(refusal.code(), "bad_arguments");
}

#[test]
fn a_socket_ends_with_its_token() {
    let host = club();
    let (ann, bob) = (enter(&host, "ann"), enter(&host, "bob"));
    host.grain::<Club>("a").expel("ann".into()).unwrap();
    assert_eq!((close_code(&ann), ann.receive()), (Some(1008), None));
    assert_eq!((close_code(&bob), bob.receive()), (None, Some(Message::from("ann"))));
    let start = host.outside().now();
    host.advance(2 * HOUR);
    let left = host.state("a", |club: &Club| club.left.clone());
    assert_eq!(left.unwrap(), [start, start + HOUR]);
    host.grain::<Club>("a").expel("cy".into()).unwrap();
    assert_eq!((close_code(&bob), bob.receive()), (Some(1008), None));
}

#[test]
fn a_text_of_control_characters_is_too_large() {
    let host = club();
    let ann = enter(&host, "ann");
    ann.send("\u{1}".repeat(800_000));
    assert_eq!(close_code(&ann), Some(1009));
}
