//! Facts of a host, shown in `/v1/cluster` and in every reply. The host fills them in at start; HTTP only shows them.

use std::net::SocketAddr;
use std::time::Instant;

use granary_core::id::HostId;

/// Facts that don't change while the host runs.
#[derive(Clone, Debug)]
pub struct HostFacts {
    /// The host's id; `granary-host` in every reply.
    pub host: HostId,
    /// Where HTTP listens.
    pub address: SocketAddr,
    /// How changed pages are found: `userfaultfd` or `compare`.
    pub dirty_tracking: &'static str,
    /// Why changed pages are compared, when nobody asked for that.
    pub dirty_tracking_reason: Option<String>,
    /// When the host started.
    pub started: Instant,
    /// The CPUs available to the process; a cgroup's quota can make this a fraction.
    pub processors: f64,
}
