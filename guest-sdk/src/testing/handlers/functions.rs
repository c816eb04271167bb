//! The functions of `#host` for sockets, deliveries and single-use URLs, as `docs/reference/handler-protocol.md`
//! specifies them. Sizes are limited as on a real host, but not the numbers of sockets and deliveries.

use serde::Deserialize;
use serde_json::{Value, json};

use crate::effects::EffectError;
use crate::sockets::Message;
use crate::testing::caller::Caller;
use crate::testing::catalog::Known;
use crate::testing::effects::{Buffer, Scope};
use crate::testing::functions::argument;
use crate::testing::ids;
use crate::{Bytes, RawCall, access};

use super::table::{Accepted, Owned, Remembered, Staged, close};

// The limits of a real host.
pub(super) const MESSAGE_BYTES: usize = 2 << 20;
pub(super) const REASON_BYTES: usize = 123;
const STATE_BYTES: usize = 16 << 10;
const KEEP_LIMIT_MS: u64 = 90 * 86_400_000;

/// The members of all functions' arguments.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Arguments {
    id: String,
    offer: String,
    state: Value,
    text: Option<String>,
    binary: Option<Bytes>,
    to: Option<Vec<String>>,
    except: Vec<String>,
    code: u16,
    reason: String,
    keep_ms: u64,
    is_done: bool,
}

/// One call of a function, with the turn that makes it.
struct Invocation<'a> {
    args: Arguments,
    caller: &'a access::Caller,
    task: Option<String>,
    known: &'a mut Known,
    owned: &'a mut Owned,
    messages: &'a mut Vec<(String, Message)>,
}

impl Caller {
    pub(in crate::testing) fn call_handler_function(&self, call: &RawCall) -> Result<Value, EffectError> {
        let (grain, function, args) = (self.own_grain()?, call.method.as_str(), argument::<Arguments>(call)?);
        let Scope::Turn(buffer) = &self.scope else {
            unreachable!("a grain's caller is a turn");
        };
        let kind = self
            .place
            .catalog
            .kind(grain)
            .expect("the type of a turn is registered");
        if kind.handlers.is_empty() && kind.socket_hooks.is_empty() && kind.tasks.is_none() {
            let why = format!("`{function}` needs a type with an HTTP handler or a task");
            return Err(EffectError::new("effect_not_allowed", why));
        }
        if !args.state.is_null() && !kind.has_socket_state {
            let why =
                "declare the type of a socket's state, so that deploys can check it: `#[grain(socket_state = State)]`";
            return Err(EffectError::new("effect_not_allowed", why));
        }
        let run = |buffer: &mut Buffer| {
            let (mut known, Staged { owned, messages }) = (self.place.catalog.known(), &mut buffer.staged);
            let invocation = Invocation {
                owned: owned.get_or_insert_with(|| known.served.grains.get(grain).cloned().unwrap_or_default()),
                known: &mut known,
                caller: &self.called_by,
                task: self.task.borrow().clone(),
                args,
                messages,
            };
            invocation.run(function)
        };
        match function {
            "socket.get" | "socket.list" => run(&mut buffer.borrow_mut()),
            _ => buffer.borrow_mut().write(run),
        }
    }
}

impl Invocation<'_> {
    fn run(self, function: &str) -> Result<Value, EffectError> {
        match function {
            "socket.accept" => self.accept().map(Value::from),
            "socket.send" => self.send().map(Value::from),
            "socket.close" => self.close().map(Value::from),
            "socket.set_state" => self.set_state().map(Value::from),
            "socket.get" => Ok(self.details().into()),
            "socket.list" => Ok(open_sockets(self.owned).cloned().collect()),
            "delivery.begin" => self.begin_delivery().map(Value::from),
            "delivery.end" => self.end_delivery().map(Value::from),
            "url.create" => self.create_url().map(Value::from),
            _ => Err(EffectError::new(
                "unknown_method",
                format!("the host has no function `{function}`"),
            )),
        }
    }

    fn accept(self) -> Result<String, EffectError> {
        let Arguments { offer: id, state, .. } = self.args;
        let is_offered = self.known.served.clients.get(&id).is_some_and(|it| it.close.is_none());
        if !is_offered || self.owned.sockets.contains_key(&id) {
            return Err(invalid(
                "this request's WebSocket has already been accepted, or has ended",
            ));
        }
        let accepted = Accepted {
            caller: self.caller.clone(),
            state: checked_state(state)?,
            close: None,
        };
        self.owned.sockets.insert(id.clone(), accepted);
        Ok(id)
    }

    fn send(self) -> Result<(), EffectError> {
        let Arguments {
            text,
            binary,
            to,
            except,
            ..
        } = self.args;
        let message = text.map(Message::from).xor(binary.map(Message::from));
        let message = message.ok_or_else(|| invalid("expected either `text` or `binary`"))?;
        if size(&message) > MESSAGE_BYTES {
            return Err(EffectError::new("too_large", "the message exceeds 2 MiB"));
        }
        let is_addressed = |id: &&String| to.as_ref().is_none_or(|to| to.contains(id)) && !except.contains(id);
        let recipients = open_sockets(self.owned).filter(is_addressed);
        self.messages.extend(recipients.map(|id| (id.clone(), message.clone())));
        Ok(())
    }

    fn close(self) -> Result<(), EffectError> {
        let Arguments { id, code, reason, .. } = self.args;
        if let Some(socket) = self.owned.sockets.get_mut(&id).filter(|socket| socket.close.is_none()) {
            check_close(code, &reason).map_err(invalid)?;
            socket.close = Some(close(code, &reason));
        }
        Ok(())
    }

    fn set_state(self) -> Result<(), EffectError> {
        let Arguments { id, state, .. } = self.args;
        let gone = || EffectError::new("not_found", format!("the WebSocket {id} is gone"));
        let socket = self.owned.sockets.get_mut(&id).ok_or_else(gone)?;
        socket.state = checked_state(state)?;
        Ok(())
    }

    fn details(&self) -> Option<Value> {
        let socket = self.owned.sockets.get(&self.args.id)?;
        let user = match &socket.caller {
            access::Caller::User(user) => Some(&user.subject),
            _ => None,
        };
        Some(json!({ "state": socket.state, "user": user, "is_open": socket.close.is_none() }))
    }

    fn begin_delivery(self) -> Result<&'static str, EffectError> {
        let (expires_ms, now_ms) = (self.expiry_ms()?, self.known.now_ms());
        self.owned.deliveries.retain(|_, it| it.expires_ms > now_ms);
        match self.owned.deliveries.get(&self.args.id).map(|it| &it.task) {
            Some(None) => return Ok("done"),
            Some(Some(task)) if self.known.tasks.is_running(task) => return Ok("running"),
            Some(Some(_)) | None => {}
        }
        if let task @ Some(_) = self.task {
            let running = Remembered { expires_ms, task };
            self.owned.deliveries.insert(self.args.id, running);
        }
        Ok("new")
    }

    fn end_delivery(self) -> Result<(), EffectError> {
        let (expires_ms, deliveries) = (self.expiry_ms()?, &mut self.owned.deliveries);
        if self.args.is_done {
            deliveries.insert(self.args.id, Remembered { expires_ms, task: None });
        } else if deliveries.get(&self.args.id).is_some_and(|it| it.task.is_some()) {
            deliveries.remove(&self.args.id);
        }
        Ok(())
    }

    fn expiry_ms(&self) -> Result<u64, EffectError> {
        match self.args.keep_ms {
            keep_ms @ 1..=KEEP_LIMIT_MS => Ok(self.known.now_ms() + keep_ms),
            _ => Err(invalid("a webhook's ID can be kept for 1 ms to 90 days")),
        }
    }

    fn create_url(self) -> Result<String, EffectError> {
        let outside = || EffectError::new("effect_not_allowed", "only a task can create a single-use URL");
        let seed = (self.task.ok_or_else(outside)?, self.known.agenda.next_number());
        Ok(format!("/v1/resume/{:032x}", ids::derive(seed)))
    }
}

/// Other codes are reserved, or never sent (RFC 6455, section 7.4).
pub(super) fn check_close(code: u16, reason: &str) -> Result<(), &'static str> {
    if !matches!(code, 1000..=1003 | 1007..=1014 | 3000..=4999) {
        return Err("the code must be from 1000 to 1003, 1007 to 1014 or 3000 to 4999");
    }
    let fits = reason.len() <= REASON_BYTES;
    fits.then_some(()).ok_or("the reason may have 123 bytes")
}

pub(super) fn size(message: &Message) -> usize {
    match message {
        Message::Text(text) => text.len(),
        Message::Binary(bytes) => bytes.len(),
    }
}

fn open_sockets(owned: &Owned) -> impl Iterator<Item = &String> {
    let open = owned.sockets.iter().filter(|(_, socket)| socket.close.is_none());
    open.map(|(id, _)| id)
}

fn checked_state(state: Value) -> Result<Value, EffectError> {
    match state.to_string().len() > STATE_BYTES {
        true => Err(EffectError::new("too_large", "the socket's state exceeds 16 KiB")),
        false => Ok(state),
    }
}

fn invalid(why: &str) -> EffectError {
    EffectError::new("bad_arguments", why)
}
