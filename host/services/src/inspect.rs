//! Shows grains and hosts to operators.

pub(crate) mod activity;
pub(crate) mod digest;
pub(crate) mod list;
pub(crate) mod logs;
pub(crate) mod state;
pub(crate) mod status;
