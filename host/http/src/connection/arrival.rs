//! How a request came: on which connection, and how long it waited.

use std::net::SocketAddr;
use std::time::Duration;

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
    /// The socket that only the data folder's owner can open.
    OwnerSocket,
}

/// How a request came.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    pub(crate) ends: Ends,
    /// How long the request's bytes waited for the connection's turn; 0 when that isn't known.
    pub(crate) waited: Duration,
}

impl Arrival {
    pub(crate) fn new(ends: Ends, waited: Duration) -> Arrival {
        Arrival { ends, waited }
    }
}
