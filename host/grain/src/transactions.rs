//! Transactions: an atomic method and everything that it calls commit together, or not at all.
//!
//! The first method's grain is the *root*. A grain that is written is a *participant*, and is held until the root has
//! decided. It keeps a savepoint for each call.
//!
//! # Locks
//!
//! Deadlocks are prevented by wound-wait (Rosenkrantz, Stearns and Lewis, 1978).
//!
//! 1. Calls enter a mailbox in the order of their requests' ages, which further runs keep.
//! 2. While an older call waits for a grain, a holder that has not prepared gives way. Its root runs again.
//! 3. A call that waits too long for something that cannot give way aborts its own run, which pauses while holding nothing.
//!    Its request counts as new from then on, because the obstacle may be a turn that waits for a younger transaction.
//! 4. Calls that hold a grain are made one at a time. So the list of participants can travel with them, and undoing a
//!    failed call means restoring that list's counts. Each participant learns its count with the next request.
//! 5. A grain that is only read is not held. If it joins later with another version, the next run holds it from the read on.
//!
//! # Commit
//!
//! This is two-phase commit with presumed abort.
//!
//! 1. Each participant commits an *intent* with its changes, and votes when that is durable.
//! 2. The root's ordinary commit adds the *decision*. This is the commit point.
//! 3. When that is durable, the participants apply their intents. The root replies and drops the decision once they have.
//! 4. A grain that stays held asks the root. Unprepared, it gives up without an answer. Prepared, it never does.
//! 5. A root says "aborted" only after a commit of its own, because a decision on one replica could otherwise still win.
//!
//! A root that commits nothing still checks that it has held all participants, since its result may rest on a lost state.
//!
//! **Not here:** how the mailbox and commits follow these rules (`activation/holding.rs` and `activation/settling.rs`).

pub(crate) mod conclusion;
pub(crate) mod context;
pub(crate) mod decisions;
pub(crate) mod failures;
pub mod intents;
pub(crate) mod lock;
pub mod messages;
pub mod preemption;
