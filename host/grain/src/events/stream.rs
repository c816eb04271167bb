//! How a host follows grains on behalf of its clients' live reads and subscriptions.
//!
//! 1. The host registers its interest in a grain with every host that may activate it. All its interests at one peer
//!    share one leased session ([`Sessions`]), so idle streams cause no work, and nothing is lost when a grain is evicted
//!    and comes back on another replica.
//! 2. Activations pass [`Notice`]s to the sessions of their host. Events are passed only when their commit is durable.
//! 3. Notices are hints, and the grain's history is the truth. A [`Follower`] delivers pushed events while they continue
//!    at its cursor. Otherwise it reads the history from there, through routing and confirmed by a quorum.
//! 4. Whatever may have lost a notice raises a doubt, which causes such a read: a session that ends, a registration that
//!    is confirmed late, an activation that is displaced, and one that starts from another commit than the last.
//!
//! So a subscriber gets each durable event once and in order, or an explicit gap or reset. `stream/model.rs` checks that.
//!
//! **Not here:** the history ([`system`](granary_core::system)), sockets and clients.

mod follower;
#[cfg(test)]
mod model;
mod sessions;

pub use self::follower::{Follower, Input, Output};
pub use self::sessions::{LEASE_NANOS, Notice, SessionId, SessionRequest, Sessions};
