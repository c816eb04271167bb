//! The methods that run for the events of WebSockets.

use serde::{Deserialize, Serialize};

use super::{Contract, Description, Method, MethodKind};

/// What a method is the hook for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SocketHook {
    /// A client has sent a message.
    Message,
    /// A connection has ended.
    Close,
}

impl Contract {
    /// Finds the method for an event.
    pub fn socket_hook(&self, hook: SocketHook) -> Option<&Method> {
        self.description
            .methods
            .iter()
            .find(|method| method.socket == Some(hook))
    }
}

/// Refuses hooks that the host could not call, or that a client could call to pose as any socket.
pub(super) fn check(description: &Description) -> Result<(), String> {
    let mut seen = Vec::new();
    for method in &description.methods {
        let Some(hook) = method.socket else { continue };
        let is_plain = method.kind == MethodKind::Write && !method.task && !method.signal;
        let why = match () {
            () if description.stateless || description.durability == "volatile" => {
                "a stateless or volatile type cannot have WebSockets"
            }
            () if seen.contains(&hook) => "another method is already the hook for that",
            () if !is_plain || method.params.len() != 2 || method.visibility.is_public() => {
                "a WebSocket's hook must be an internal write method with two parameters, and neither a task nor a signal"
            }
            () => {
                seen.push(hook);
                continue;
            }
        };
        return Err(format!("method `{}`: {why}", method.name));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(of_type: &Value, of_method: &Value) -> Result<Contract, String> {
        let with = |mut base: Value, changes: &Value| {
            base.as_object_mut()
                .unwrap()
                .extend(changes.as_object().unwrap().clone());
            base
        };
        let params = json!([{"name": "socket"}, {"name": "event"}]);
        let hook =
            |name| json!({"name": name, "kind": "write", "visibility": "internal", "socket": name, "params": params});
        let methods = [hook("message"), with(hook("close"), of_method)];
        let document = json!({"name": "t", "durability": "committed", "edition": 3, "methods": methods});
        Contract::read_new(with(document, of_type).to_string().as_bytes())
    }

    #[test]
    fn a_hook_that_cannot_work_or_that_clients_could_call_is_refused() {
        for (of_type, of_method, says) in [
            (json!({"durability": "volatile"}), json!({}), "volatile"),
            (json!({}), json!({"socket": "message"}), "already the hook"),
            (json!({}), json!({"socket": "open"}), "unknown variant"),
            (json!({}), json!({"visibility": "public"}), "internal"),
            (json!({}), json!({"task": true}), "neither a task"),
            (json!({}), json!({"params": []}), "two parameters"),
        ] {
            let error = read(&of_type, &of_method).unwrap_err();
            assert!(error.contains(says), "{error}");
        }
        let contract = read(&json!({}), &json!({})).unwrap();
        assert_eq!(contract.socket_hook(SocketHook::Close).unwrap().name, "close");
    }
}
