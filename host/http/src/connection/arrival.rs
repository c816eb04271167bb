//! How a request came: on which connection, and how long it waited.

use std::net::SocketAddr;
use std::time::Duration;

/// Both ends of a connection.
#[derive(Clone, Copy, Debug)]
pub(in crate::http) struct Ends {
    pub(in crate::http) local: SocketAddr,
    pub(in crate::http) peer: SocketAddr,
    pub(in crate::http) entrance: Entrance,
}

/// Where a connection came in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::http) enum Entrance {
    /// The port that anybody on the network may reach.
    Port,
    /// The socket that only the data folder's owner can open.
    OwnerSocket,
}

/// How a request came.
#[derive(Clone, Copy, Debug)]
pub(in crate::http) struct Arrival {
    pub(in crate::http) ends: Ends,
    /// How long the request's bytes waited for the connection's turn; 0 when that isn't known.
    pub(in crate::http) waited: Duration,
}

impl Arrival {
    pub(in crate::http) fn new(ends: Ends, waited: Duration) -> Arrival {
        Arrival { ends, waited }
    }
}
