//! A replica host's side of epochs: counts how often each host's activations were displaced.

use std::collections::BTreeMap;

use granary_core::id::HostId;

/// Hosts that are told apart. With one more, all epochs change and the table begins again.
const MAX_HOSTS: usize = 4096;

/// Whose ballots a replica has found good before an input, and may refuse after it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Displaced {
    /// Nobody's.
    #[default]
    Nobody,
    /// Only this host's.
    Host(HostId),
    /// Anybody's.
    Everybody,
}

impl Displaced {
    pub(in crate::replication) fn add(&mut self, host: HostId) {
        let only = Displaced::Host(host);
        let is_only = *self == Displaced::Nobody || *self == only;
        *self = if is_only { only } else { Displaced::Everybody };
    }
}

/// Numbers all takeovers, and keeps the last that concerned each host.
#[derive(Debug, Default)]
pub(in crate::replication) struct Takeovers {
    last: u64,
    of_everybody: u64,
    of_host: BTreeMap<HostId, u64>,
}

impl Takeovers {
    pub(in crate::replication) fn count(&mut self, displaced: Displaced) {
        match displaced {
            Displaced::Nobody => {}
            Displaced::Host(host) if self.of_host.len() < MAX_HOSTS => {
                self.last += 1;
                self.of_host.insert(host, self.last);
            }
            Displaced::Host(_) | Displaced::Everybody => {
                self.last += 1;
                self.of_everybody = self.last;
                self.of_host.clear();
            }
        }
    }

    pub(in crate::replication) fn of(&self, host: HostId) -> u64 {
        self.of_host.get(&host).copied().unwrap_or(self.of_everybody)
    }
}
