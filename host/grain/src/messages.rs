//! Messages between grains, each of which runs exactly once, in the order of sending.
//!
//! 1. A message is numbered by the commit that makes it sendable, and leaves only when that commit is durable.
//! 2. Per target, one batch is in flight at a time, starting at the oldest unacknowledged message ([`lanes`]).
//! 3. The receiver commits a mark per sender with each message's turn, skips messages up to the mark, and
//!    acknowledges only what is durable.
//! 4. A mark is dropped only after the sender has confirmed that it durably removed every message up to the mark. A
//!    receiver with many marks probes their senders. A workflow does not wait for that, and sends a [release](releases).
//! 5. A receiver without a mark cannot tell a first message from a late copy. It issues a *ticket*, which is valid
//!    until it drops a mark or is activated again. The sender confirms with a quorum that it still owns its grain,
//!    and sends the batch again with the ticket. So the messages were pending after the ticket was issued, and any
//!    run since then has left a mark.

pub mod functions;
pub(crate) mod inbox;
pub mod lanes;
pub(crate) mod marks;
pub(crate) mod outbox;
pub mod releases;
mod staged;
