//! Steps 3 to 7 of a call's path: the grains that are in memory here.
//!
//! The [`Catalog`] finds or makes the one [`Driver`] of a grain. A driver holds a grain's machine
//! (`granary_core::activation`) and its instance, and carries out the machine's orders: [`jobs`] take time and run one
//! after the other, commits go their [`commit_path`]. A grain that comes into memory needs room there ([`memory`]). An
//! idle grain has no task.
//!
//! **Not here:** what happens to a request (the machine), how requests come here (`calls`), where the bytes go.

mod backlog;
mod call_router;
mod catalog;
pub(crate) mod cohort;
mod commit_path;
mod driver;
mod figures;
mod grain;
mod handed_over;
mod jobs;
mod memory;
mod parts;
mod records;
mod release;
mod resident_instance;
mod turn_history;
mod unsaved_changes;
mod waiter;
mod work_meter;

pub(crate) use backlog::{Backlog, BacklogLimits};
pub(crate) use call_router::{CallRouter, Replies};
pub(crate) use catalog::Catalog;
pub use driver::GrainActivity;
pub(crate) use driver::{Driver, Recorded};
pub(crate) use handed_over::HandedOver;
pub(crate) use jobs::Stall;
pub(crate) use jobs::copy_read::{CopyRead, read_copy, saved_copy};
pub(crate) use jobs::stateless::run_stateless;
pub use memory::budget::machine_memory;
pub(crate) use memory::budget::{Budget, BudgetLimits, Meter, default_budget};
pub(crate) use memory::growth::Growing;
pub(crate) use memory::monitor::MemoryMonitor;
pub(crate) use parts::Parts;
pub(crate) use records::LEVELS;
pub use records::{LogFilter, LogRecord};
pub(crate) use records::{Records, RecordsPage};
pub(crate) use release::Release;
pub use turn_history::TurnRecord;
pub(crate) use waiter::{WaitEdge, Waiter};

pub(crate) use crate::wasm::LogLevel;
