//! The data folder around log and snapshot store.
//!
//! An open locks the folder and reads whose it is ([`identity`]), for its owner's eyes only ([`private`]). [`modules`]
//! keeps deployed bytes and [`revisions`] which of them is current. [`space`] knows how full the disk is.

pub(super) mod identity;
pub(super) mod modules;
pub(super) mod private;
pub(super) mod revisions;
pub(super) mod space;
pub mod type_config;
