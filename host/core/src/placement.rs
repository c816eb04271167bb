//! A type's wish for where its grains are activated.
//!
//! **Not here:** choosing the host (`granary_protocol`).

use serde::{Deserialize, Serialize};

/// How a grain type wants to be placed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Policy {
    /// On the slot's primary.
    #[default]
    Primary,
    /// On the host that asks, unless that one is overloaded.
    Local,
    /// On a random host.
    Random,
    /// On the less loaded of two random hosts.
    Balanced,
}

impl Policy {
    /// The policy's word in a type's description.
    pub fn as_str(self) -> &'static str {
        match self {
            Policy::Primary => "primary",
            Policy::Local => "prefer-local",
            Policy::Random => "random",
            Policy::Balanced => "balanced",
        }
    }

    /// The policy of that name.
    pub fn from_word(word: &str) -> Option<Policy> {
        let all = [Policy::Primary, Policy::Local, Policy::Random, Policy::Balanced];
        all.into_iter().find(|policy| policy.as_str() == word)
    }
}
