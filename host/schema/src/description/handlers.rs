//! Methods that are HTTP handlers.

use super::{Contract, Description, Method};

impl Contract {
    /// Finds a handler by its current or a former name.
    pub fn handler(&self, name: &str) -> Option<&Method> {
        self.method(name).map(|(_, method)| method).filter(|method| method.http)
    }
}

/// Refuses handlers that the host could not call.
pub(super) fn check(description: &Description) -> Result<(), String> {
    for method in description.methods.iter().filter(|method| method.http) {
        let why = match () {
            () if method.params.len() != 1 => "an HTTP handler takes one parameter, the request",
            () if !method.visibility.is_public() => "an HTTP handler cannot be internal",
            () if method.signal => "an HTTP handler cannot be a signal",
            () => continue,
        };
        return Err(format!("method `{}`: {why}", method.name));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use granary_core::api::Code;
    use granary_core::id::{GrainKey, GrainName, GrainType};
    use granary_core::identity::User;
    use serde_json::{Value, json};

    use super::*;
    use crate::description::Action;

    fn read(changes: &Value) -> Result<Contract, String> {
        let mut method = json!({"name": "m", "kind": "write", "http": true, "params": [{"name": "request"}]});
        let fields = method.as_object_mut().unwrap();
        fields.extend(changes.as_object().unwrap().clone());
        let document = json!({"name": "t", "durability": "committed", "edition": 3, "methods": [method]});
        Contract::read_new(document.to_string().as_bytes())
    }

    #[test]
    fn a_handler_that_cannot_be_called_is_refused() {
        for (changes, says) in [
            (json!({"params": []}), "one parameter"),
            (json!({"visibility": "internal"}), "internal"),
            (json!({"signal": true}), "signal"),
        ] {
            let error = read(&changes).unwrap_err();
            assert!(error.contains(says), "{error}");
        }
    }

    #[test]
    fn users_reach_only_handlers_through_a_mount_and_only_methods_without() {
        let grain = GrainName::new(GrainType::new("t").unwrap(), GrainKey::new("ann").unwrap());
        let signed_in = |subject: &str| User {
            claims: json!({"sub": subject}).to_string().into(),
            ..User::anonymous(subject)
        };
        let callers = [User::anonymous("ann"), signed_in("ann"), signed_in("bob")];
        let (no, sign_in) = (Some(Code::Forbidden), Some(Code::Unauthenticated));
        for (changes, mounted, called) in [
            (json!({}), [None; 3], [no; 3]),
            (json!({"users": {}}), [sign_in, None, None], [no; 3]),
            (json!({"users": {"key": "sub"}}), [sign_in, None, no], [no; 3]),
            (json!({"http": false}), [no; 3], [no; 3]),
            (json!({"http": false, "users": {}}), [no; 3], [no, None, None]),
        ] {
            let contract = read(&changes).unwrap();
            let refusals = |action| {
                let admit = |user| contract.admit(user, &grain, action).err();
                callers.each_ref().map(admit).map(|it| it.map(|failure| failure.code))
            };
            assert_eq!(refusals(Action::Handle("m")), mounted, "{changes}");
            assert_eq!(refusals(Action::Call("m")), called, "{changes}");
        }
    }
}
