//! The methods that run when a user comes or goes, and when a connection ends.

use serde::{Deserialize, Serialize};

/// What a method is the hook for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Presence {
    /// A user has opened their first stream to the grain.
    Join,
    /// A user's last stream has ended.
    Leave,
    /// A connection that has called the grain has ended.
    Disconnect,
}

impl super::Description {
    /// The method that is this hook.
    pub fn presence_hook(&self, presence: Presence) -> Option<&super::Method> {
        self.methods.iter().find(|method| method.presence == Some(presence))
    }

    /// Whether the type waits for the ends of connections.
    pub fn has_disconnect_hook(&self) -> bool {
        self.presence_hook(Presence::Disconnect).is_some()
    }

    /// Whether calls tell their connection. A module with earlier rules would pass the field on as part of its user.
    pub fn knows_connections(&self) -> bool {
        !self.rules.is_earlier()
    }
}

/// Refuses hooks that the host could not call, or that a client could call to pose as any user.
pub(super) fn check(description: &super::Description) -> Result<(), String> {
    let mut seen = Vec::new();
    for method in &description.methods {
        let Some(presence) = method.presence else { continue };
        let is_callable = method.kind == super::MethodKind::Write && method.params.len() == 1;
        let why = match () {
            () if description.stateless => "a stateless type cannot have presence hooks",
            () if seen.contains(&presence) => "another method is already the hook for that",
            () if presence == Presence::Disconnect && description.durability == "volatile" => {
                "a volatile type cannot have a disconnect hook: make it `relaxed`"
            }
            () if !is_callable || method.visibility.is_public() => {
                "a presence hook must be an internal write method whose only parameter is the user's or the connection's id"
            }
            () => {
                seen.push(presence);
                continue;
            }
        };
        return Err(format!("method `{}`: {why}", method.name));
    }
    Ok(())
}
