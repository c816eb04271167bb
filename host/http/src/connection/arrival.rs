//! The connection on which a request arrived.

use std::net::SocketAddr;

/// Both ends of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ends {
    pub(crate) local: SocketAddr,
    pub(crate) peer: SocketAddr,
    pub(crate) entrance: Entrance,
}

/// Where a connection came in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Entrance {
    /// The port that anybody on the network may reach.
    Port,
    /// The application's public port.
    App,
    /// The socket that only the data folder's owner can open.
    OwnerSocket,
}
