//! The decisions of a grain host, apart from how it carries them out.
//!
//! One host:
//!
//! - ids, messages, and a turn's changes ([`commit`]);
//! - the [`activation`] machine of a grain in memory;
//! - stored replies, and how a repeated call is recognised ([`reply_table`], [`fingerprint`](mod@fingerprint),
//!   [`idempotency`], [`child_calls`]), and replies of reads that may be old ([`read_cache`]);
//! - messages, schedules and the rest of the state that the host keeps for a grain ([`system`]);
//! - the wait-for graph ([`waits`]), which requests to refuse ([`admission`]), how a host stops ([`stopping`]).
//!
//! Many hosts:
//!
//! - whether a new host joins a cluster or founds one ([`founding`]);
//! - when hosts may write a newer format ([`format_level`]);
//! - which hosts seem to be there ([`membership`]), and which hold copies ([`configuration`], [`assignment`]);
//! - which activation may commit ([`replication`]), where an activation is ([`directory`], [`routing`]) and where it
//!   goes ([`placement`]), and which grains migrate when a host has too much work ([`balance`]);
//! - how hosts follow grains for live reads and subscriptions ([`stream`]);
//! - who reads what when all grains of a type are asked ([`query`]);
//! - which commits make a consistent recovery point ([`archive`]);
//! - one machine of them all ([`cluster`]), and one for hosts whose state is in a database ([`shared`]).
//!
//! Nothing here reads a clock, opens a socket or a file, starts a thread or iterates in an order that differs between
//! runs. Time and randomness come in as arguments, decisions go out as data that a test can print and compare.
//!
//! The machines share one shape: `handle(&mut self, input, &mut Vec<Output>)`. The host drives them from tokio tasks, a
//! simulator from a virtual clock.
//!
//! **Not here:** how a guest runs (`granary_host::wasm`), how bytes reach the disk (`granary_host::storage`).

pub mod activation;
pub mod admission;
pub mod api;
pub mod archive;
pub mod assignment;
pub mod balance;
pub mod child_calls;
pub mod cluster;
pub mod codec;
pub mod commit;
pub mod configuration;
pub mod directory;
pub mod fingerprint;
pub mod format_level;
pub mod founding;
pub mod id;
pub mod idempotency;
pub mod identity;
pub mod image;
pub mod membership;
pub mod message;
pub mod page;
pub mod placement;
pub mod query;
pub mod read_cache;
pub mod readiness;
pub mod release;
pub mod replication;
pub mod reply_table;
pub mod resident;
pub mod rng;
pub mod routing;
pub mod shared;
pub mod slot;
pub mod stopping;
pub mod stream;
pub mod system;
pub mod time;
pub mod waits;
