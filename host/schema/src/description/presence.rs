//! The methods that run when a user comes or goes.

use serde::{Deserialize, Serialize};

/// What a method is the hook for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Presence {
    /// A user has opened their first stream to the grain.
    Join,
    /// A user's last stream has ended.
    Leave,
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
            () if !is_callable || method.visibility.is_public() => {
                "a presence hook must be an internal write method whose only parameter is the user's id"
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
