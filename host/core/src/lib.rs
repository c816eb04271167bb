//! What all parts of a host share, without I/O.
//!
//! - ids, errors, requests ([`message`]), and the interface to a [`guest`];
//! - what a grain stores: a turn's changes ([`commit`]), its effects ([`system`]) and the entries of its [`rows`];
//! - cached replies, and how a repeated call is recognized ([`reply_table`], [`fingerprint`](mod@fingerprint),
//!   [`idempotency`]), and replies of reads that may be old ([`read_cache`]);
//! - the wait-for graph ([`waits`]), and which requests a host refuses ([`admission`]).
//!
//! Nothing here reads a clock, opens a socket or a file, starts a thread or iterates in an order that differs between
//! runs. Time and randomness come in as arguments.
//!
//! **Not here:** the decisions about a grain (`granary_grain`), the cluster protocols (`granary_protocol`), how a guest runs
//! (`granary_wasm`), and how bytes reach the disk (`granary_storage`).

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
