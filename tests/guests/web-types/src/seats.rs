//! Records the connections that call it, and each run of the hook for their end.

use granary_sdk::prelude::*;

/// A table at which each connection is a player.
#[derive(Default, Serialize, Deserialize)]
pub struct Seats {
    ended: Vec<String>,
}

#[grain]
impl Seats {
    /// Returns the call's connection.
    #[users(hook = is_open)]
    pub fn sit(&mut self, ctx: &Context) -> Option<String> {
        ctx.connection()
    }

    /// Admits users to all grains but `closed`.
    #[read]
    #[internal]
    pub fn is_open(&self, ctx: &Context) -> bool {
        ctx.key() != "closed"
    }

    /// Records the end.
    #[on_disconnect]
    pub fn left(&mut self, connection: String) {
        self.ended.push(connection);
    }

    /// The connections for which the hook has run, in order.
    #[read]
    pub fn ended(&self) -> Vec<String> {
        self.ended.clone()
    }
}
