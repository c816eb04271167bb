//! The failures of requests that need a grain's damaged state.
//!
//! Between hosts, a failure is a code and a detail, so these texts are part of the peer protocol.
//! Only [`Damage::of`] reads them.
//!
//! **Not here:** finding damage (`granary_storage`), discarding a damaged state (`calls::damaged`).

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;

/// Why a grain's stored state cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Damage {
    /// This host's replica is damaged. Another host may have a good one.
    Replica,
    /// The state is damaged, and no other host has it.
    OnlyCopy,
    /// The state is the placeholder of a discard that was interrupted.
    HalfDiscarded,
}

impl Damage {
    /// The damage of `grain` that a failure reports. Its detail may have been extended on the way.
    pub(crate) fn of(failure: &CallFailure, grain: &GrainName) -> Option<Damage> {
        [Damage::HalfDiscarded, Damage::OnlyCopy, Damage::Replica]
            .into_iter()
            .find(|damage| failure.detail.contains(&damage.detail(grain)))
    }

    pub(crate) fn failure(self, grain: &GrainName) -> CallFailure {
        CallFailure::before(Code::Internal, self.detail(grain))
    }

    fn detail(self, grain: &GrainName) -> String {
        match self {
            Damage::Replica => format!(
                "this host's replica of {grain} is damaged, and no host with a good one has responded: start the hosts \
                 that `granary status` shows as down. If all replicas are damaged, send `granary restore --grain {grain} \
                 --at 0s` or `granary rm` to this host"
            ),
            Damage::OnlyCopy => format!(
                "the stored state of {grain} is damaged. Bring it back from the archive with `granary restore --grain \
                 {grain} --at 0s`. From a backup, run `granary restore` into a new directory, start a host there, and move the \
                 grain with `granary export` and `granary import --overwrite`. `granary rm` discards it. Either \
                 way, its schedules, tasks and pending messages are lost"
            ),
            Damage::HalfDiscarded => format!(
                "the stored state of {grain} was damaged, and the command to restore or delete it was interrupted: run it again"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use granary_core::id::{GrainKey, GrainType};

    use super::*;

    #[test]
    fn damage_is_read_back_only_for_its_grain() {
        let name = |key: &str| GrainName::new(GrainType::new("counter").unwrap(), GrainKey::new(key).unwrap());
        for damage in [Damage::Replica, Damage::OnlyCopy, Damage::HalfDiscarded] {
            let failure = damage.failure(&name("a")).in_doubt();
            assert_eq!(Damage::of(&failure, &name("a")), Some(damage));
            assert_eq!(Damage::of(&failure, &name("b")), None);
        }
        assert_eq!(Damage::of(&CallFailure::moved(), &name("a")), None);
    }
}
