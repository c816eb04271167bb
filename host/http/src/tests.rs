//! The HTTP side over real sockets, with a script in place of the host behind it.

mod calls;
mod connections;
mod guard;
mod hostile;
mod logs;
mod others;
mod overload;
mod queries;
mod routes;
pub(crate) mod script;
mod tls;
mod upgrades;
mod users;
mod wire;
