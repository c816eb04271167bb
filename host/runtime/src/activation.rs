//! The grains that are in memory here.
//!
//! The [`Catalog`] finds or makes the one [`Driver`] of a grain. A driver holds a grain's machine
//! (`granary_grain::activation`) and its instance, and carries out the machine's orders: `jobs` take time and run one
//! after the other, commits go their `commit_path`. A grain that comes into memory needs room there (`memory`). An
//! idle grain has no task, and a small one is parked without an instance.
//!
//! **Not here:** what happens to a request (the machine), how requests come here (`calls`), where the bytes go.

mod backlog;
mod call_router;
mod catalog;
pub(crate) mod cohort;
mod commit_path;
mod copies;
mod damage;
mod driver;
mod environment;
mod figures;
mod grain;
mod guest_config;
mod handed_over;
mod hold_meter;
mod hold_observer;
mod hold_warnings;
mod holdups;
mod hub;
mod jobs;
mod memory;
mod parts;
mod records;
mod release;
mod reports;
mod resident_instance;
mod stalls;
mod store;
mod turn_history;
mod unsaved_changes;
mod waiter;
mod work_meter;

pub use backlog::{Backlog, BacklogLimits};
pub use call_router::{CallRouter, Delivery};
pub(crate) use call_router::{Receipted, Replies};
pub use catalog::Catalog;
pub use copies::Copies;
pub(crate) use damage::Damage;
pub use driver::GrainActivity;
pub use driver::{Driver, DriverStatus, Recorded};
pub use handed_over::{GrainRecord, HandedOver};
pub use hold_meter::HoldActivity;
pub use holdups::Holdups;
pub use hub::Hub;
pub use jobs::WriteStall;
pub use jobs::admission::not_admitted;
pub use jobs::copy_read::{CopyRead, read_commit, read_copy, saved_copy};
pub use jobs::image::{GrainImage, SavedState, StateFormat};
pub use jobs::image::{read_image, save_image};
pub use jobs::row_trial::{TriedValues, WantedValue, wanted_values};
pub(crate) use jobs::stateless::run_stateless;
#[doc(hidden)]
pub use jobs::unrepresentable::fuzz_unrepresentable;
#[doc(hidden)]
pub use jobs::upgrade::floats::fuzz_floats;
pub use jobs::upgrade::imported::{load_image, upgrade_image};
pub use jobs::upgrade::limits::upgrade_wait;
#[doc(hidden)]
pub use jobs::upgrade::strip::fuzz_strip;
pub use jobs::upgrade::trial::{Trial, try_upgrade};
#[doc(hidden)]
pub use memory::budget::allocations;
pub use memory::budget::machine_memory;
pub use memory::budget::{Budget, BudgetLimits, BudgetView, Charge, MemoryUsage, Meter, effective_budget};
pub use memory::growth::GrowthGate;
pub use memory::monitor::MemoryMonitor;
pub(crate) use memory::reservation::of_bytes as reserve_bytes;
pub use memory::resident_limit::ResidentLimit;
pub use parts::{Parts, PartsConfig};
pub use records::LEVELS;
pub use records::{LogFilter, LogRecord};
pub use records::{Records, RecordsPage};
pub use release::CommitWaiters;
pub use stalls::Stalls;
pub use store::{GrainStore, unavailable};
pub use turn_history::TurnRecord;
pub(crate) use waiter::{WaitEdge, Waiter};
