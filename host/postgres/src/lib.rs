//! A cluster's durable state in PostgreSQL: the [`SharedStore`](granary_storage::SharedStore) behind `--storage`.
//!
//! Every request is one statement and one transaction, so a frozen host holds no locks. Nothing depends on the
//! session, so PgBouncer works in transaction mode: statements are unnamed, and the frequent ones call functions,
//! whose plans the server caches. The tables are in `schema/tables.sql`, and the fence is in `schema/functions.sql`.
//!
//! **Not here:** batching and retries (`granary_protocol::shared`, `granary_cluster`).

mod chunk;
mod compaction;
mod config;
mod earlier;
mod error;
mod grains;
mod indexes;
mod load;
mod migration;
mod pool;
mod reads;
mod restore;
mod rows;
mod schema;
mod server_clock;
mod snapshot;
mod statement;
mod statement_timeout;
mod store;
mod text;
mod tls;

#[doc(hidden)]
pub use self::chunk::fuzz_chunk;
pub use self::config::Config;
#[doc(hidden)]
pub use self::config::fuzz_url;
pub use self::error::Error;
pub use self::pool::Stats;
pub use self::restore::Restore;
pub use self::store::Postgres;
#[doc(hidden)]
pub use self::text::fuzz_text;
pub use self::text::with_replacements;
