//! The names of hosts in certificates.

use granary_core::id::HostId;
use granary_protocol::configuration::config::ClusterId;
use granary_protocol::membership::Life;

/// Returns a host's name in certificates.
pub(super) fn host_name(host: HostId, cluster: ClusterId) -> String {
    format!("{host}.{cluster}.granary")
}

/// Returns the name of one of a host's lives in certificates.
pub(super) fn life_name(life: Life, host: HostId, cluster: ClusterId) -> String {
    format!("{life}.life.{}", host_name(host, cluster))
}

/// Returns the name that stands for any host of the cluster, for a dialler that doesn't know which it is.
pub(super) fn cluster_name(cluster: ClusterId) -> String {
    format!("{cluster}.granary")
}
