//! A cluster in one thread: real machines on a virtual clock, network and disk.
//!
//! The machines of `granary-protocol` do no I/O, so a simulator can be their clock, network, disk and clients. One number,
//! the seed, decides all that happens: a failure is repeated by its seed, with a trace. Every step is checked for
//! broken rules, by the names that the machines' own texts use.
//!
//! 1. [`world`] runs a seed: [`queue`] is the time, [`clock`] a host's, [`network`] and [`disk`] lose data,
//!    [`faults`] has the faults.
//! 2. [`clients`] work; [`guest`] is what their grains do.
//! 3. [`subject`] is a simulated host's interface: [`replicated`] hosts have the real replication, under a
//!    [`layout`].
//! 4. [`checkers`] find broken rules, [`coverage`] counts the reached events.
//! 5. [`whole`] is the other world: nobody there has an authority's knowledge, hosts agree on configurations, hand
//!    slots over and find grains by themselves. Dearer, so fewer seeds.
//! 6. [`grains`] runs the grain engine and the coordinator of rows on those hosts.
//! 7. [`seeds`] are run on all cores.
//!
//! **Not here:** sockets, tokio, real disks and processes; tests of the whole host have those.

pub mod checkers;
pub mod clients;
pub mod clock;
pub mod coverage;
pub mod dice;
pub mod disk;
pub mod faults;
pub mod floors;
pub mod grains;
pub mod guest;
pub mod layout;
mod mutating;
pub mod network;
pub mod queue;
pub mod replicated;
pub mod seeds;
pub mod subject;
pub mod whole;
pub mod world;
