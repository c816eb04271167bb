//! The decisions of a grain host, apart from how it carries them out.
//!
//! - ids, messages, and a turn's changes ([`commit`]);
//! - the [`activation`] machine of a grain in memory;
//! - stored replies, and how a repeated call is recognised ([`reply_table`], [`fingerprint`](mod@fingerprint),
//!   [`idempotency`], [`child_calls`]), and replies of reads that may be old ([`read_cache`]);
//! - messages, schedules and the rest of the state that the host keeps for a grain ([`system`]), and how their turns
//!   are retried without repeating calls ([`replay`]), as are turns that a deploy overtakes ([`rerun`]);
//! - the wait-for graph ([`waits`]), which requests to refuse ([`admission`]);
//! - how hosts follow grains for live reads and subscriptions ([`stream`]).
//!
//! Nothing here reads a clock, opens a socket or a file, starts a thread or iterates in an order that differs between
//! runs. Time and randomness come in as arguments, decisions go out as data that a test can print and compare.
//!
//! The machines share one shape: `handle(&mut self, input, &mut Vec<Output>)`. The host drives them from tokio tasks, a
//! simulator from a virtual clock.
//!
//! **Not here:** the cluster protocols (`granary_protocol`), how a guest runs (`granary_wasm`), how bytes reach the disk
//! (`granary_storage`).

pub mod admission;
pub mod api;
pub mod backoff;
pub mod codec;
pub mod commit;
pub mod fingerprint;
pub mod guest;
pub mod id;
pub mod idempotency;
pub mod identity;
pub mod image;
pub mod message;
pub mod page;
pub mod placement;
pub mod read_cache;
pub mod reply_table;
pub mod resident;
pub mod rng;
pub mod rows;
pub mod system;
pub mod time;
pub mod waits;
