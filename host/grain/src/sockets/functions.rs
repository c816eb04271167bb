//! The functions `socket.*` of the reserved type `#host`. `docs/reference/handler-protocol.md` specifies them.

use std::borrow::Cow;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use granary_core::api::{CallFailure, Code};
use granary_core::system::{Audience, Offer, SOCKET_MESSAGE_LIMIT, SocketId, SocketOutput};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::frames::check_close;
use crate::staged::TurnEffects;
use crate::turn::scope::{Scope, invalid_arguments, unknown_function};

const UNDECLARED_STATE: &str = "declare the type of a socket's state, so that deploys can check it: in TypeScript by a \
    parameter `Socket<State>` of `@onMessage` or `@onClose`, and in Rust by `#[grain(socket_state = State)]`";

/// The members of all functions' arguments.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Arguments<'a> {
    id: String,
    offer: String,
    #[serde(borrow)]
    state: Option<&'a RawValue>,
    text: Option<String>,
    #[serde(borrow)]
    binary: Option<Cow<'a, str>>,
    to: Option<Vec<String>>,
    except: Vec<String>,
    code: u16,
    reason: String,
}

/// Returns the function's result as JSON.
pub(crate) fn call(scope: &Scope, effects: &mut TurnEffects, name: &str, args: &[u8]) -> Result<Vec<u8>, CallFailure> {
    let args: Arguments<'_> = serde_json::from_slice(args).map_err(|error| invalid_arguments(name, error))?;
    let socket = || args.id.parse::<SocketId>().map_err(|why| invalid_arguments(name, why));
    let state = || match args.state.map_or("null", RawValue::get) {
        state if state == "null" || scope.running.contract.description.socket_state.is_some() => Ok(state.into()),
        _ => Err(CallFailure::before(Code::EffectNotAllowed, UNDECLARED_STATE)),
    };
    if !matches!(name, "socket.get" | "socket.list") {
        scope.check_commits()?;
    }
    let result = match name {
        "socket.accept" => {
            let offer: Offer = args.offer.parse().map_err(|why| invalid_arguments(name, why))?;
            effects.accept_socket(offer, scope.caller.clone(), state()?)?;
            json!(offer.id.to_string())
        }
        "socket.send" => json!(effects.send_to_sockets(&args.message()?)?),
        // Whatever the code, since a close hook may pass on 1005 or 1006, which no frame may have.
        "socket.close" if !effects.socket(socket()?).is_some_and(|it| it.is_open) => json!(null),
        "socket.close" => {
            check_close(args.code, &args.reason).map_err(|why| invalid_arguments(name, why))?;
            effects.close_socket(socket()?, args.code, &args.reason);
            json!(null)
        }
        "socket.set_state" => json!(effects.set_socket_state(socket()?, state()?)?),
        "socket.get" => {
            let Some(found) = effects.socket(socket()?) else {
                return Ok(b"null".to_vec());
            };
            let user = found.caller.user().filter(|user| !user.is_anonymous());
            // The state is JSON already, and keeps its numbers' digits this way.
            let (state, user, is_open) = (&found.state, json!(user.map(|user| &*user.subject)), found.is_open);
            return Ok(format!(r#"{{"state":{state},"user":{user},"is_open":{is_open}}}"#).into_bytes());
        }
        "socket.list" => effects.open_sockets().iter().map(SocketId::to_string).collect(),
        _ => return Err(unknown_function(name)),
    };
    Ok(result.to_string().into_bytes())
}

impl Arguments<'_> {
    fn message(&self) -> Result<SocketOutput<'_>, CallFailure> {
        let invalid = |why| invalid_arguments("socket.send", why);
        let ids = |ids: &[String]| ids.iter().map(|id| id.parse()).collect::<Result<Vec<SocketId>, _>>();
        let mut except = ids(&self.except).map_err(invalid)?;
        except.sort_unstable();
        let audience = match self.to.as_deref().map(ids).transpose().map_err(invalid)? {
            Some(mut only) => {
                only.sort_unstable();
                only.dedup();
                only.retain(|id| except.binary_search(id).is_err());
                Audience::Only(only)
            }
            None => Audience::Except(except),
        };
        let (size, output) = match (&self.text, &self.binary) {
            (Some(text), None) => (text.len(), SocketOutput::Text(audience, text)),
            (None, Some(base64)) => {
                let bytes = BASE64_STANDARD
                    .decode(&**base64)
                    .map_err(|_| invalid("`binary` is not Base64"))?;
                (bytes.len(), SocketOutput::Binary(audience, base64))
            }
            _ => return Err(invalid("expected either `text` or `binary`")),
        };
        if size > SOCKET_MESSAGE_LIMIT {
            let detail = format!("a WebSocket's message may have {SOCKET_MESSAGE_LIMIT} bytes, not {size}");
            return Err(CallFailure::before(Code::TooLarge, detail));
        }
        Ok(output)
    }
}
