//! How a host stops: it ends its running work, its grains go to hosts that stay, and only then it's gone.
//!
//! ```text
//! HandingOver -> Parting -> Refusing -> over
//! ```
//!
//! - *Handing over*: the host's own callers get their replies, grains that are called go to other hosts, others are let
//!   go. Other hosts' requests are served, or sent on to the grain's new host.
//! - *Parting*: the others are told, so that none looks for a grain here any more. Late requests are served.
//! - *Refusing*: new RPCs are sent back untouched, for their senders to ask elsewhere; those taken on before are
//!   completed.
//!
//! All of this has one limit. After the limit the host still says good-bye, since others would wait for a silent one,
//! and reports undone work. A host that is alone, or sees nobody who could take anything, has nothing to hand over and
//! nobody to tell.
//!
//! **Not here:** how a grain gets to another host, who gets it ([`crate::placement::migration_target`]).

use granary_core::time::Time;

/// Time beyond the limit for the good-bye, and for responses to RPCs that were taken on.
const LAST_NANOS: u64 = 1_000_000_000;
/// Grains that were called within this time are handed over: their next call finds them in memory. Others are let go,
/// which costs nothing.
const CALLED_NANOS: u64 = 10_000_000_000;
/// The same for a host that comes back at once with the memories of the other grains. A restart takes about as long, so
/// most of those aren't called meanwhile.
const CALLED_BEFORE_RESTART_NANOS: u64 = 2_000_000_000;
/// How long a paused host waits for turns that are still running before it restarts.
pub const RESTART_TURN_NANOS: u64 = 100_000_000;
/// The limit for the good-bye and the last RPCs of a restarting host that has no grains left.
const RESTART_PARTING_NANOS: u64 = 2_000_000_000;

/// A stopping host's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShutdownStatus {
    /// Requests of this host's own callers that are open.
    pub requests: usize,
    /// Grains in memory, grains whose last commit no quorum has accepted yet, and grains that another host is about to
    /// take.
    pub grains: usize,
    /// RPCs from other hosts that this one works on.
    pub questions: usize,
    /// Whether other hosts are there.
    pub company: Company,
    /// Whether the good-bye is said.
    pub has_parted: bool,
}

/// Whether other hosts are there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Company {
    /// No others are there, and none are needed: turns can end and commits get durable.
    Alone,
    /// Others are there that can take grains.
    Others,
    /// Others would be needed, and none responds: work that waits for them won't end.
    Missing,
}

/// An action for a stopping host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// Let idle grains go.
    LetGo,
    /// Give grains to other hosts, and let those go that nobody calls.
    HandOver,
    /// Say good-bye.
    Part,
    /// Send back other hosts' RPCs from now on.
    Refuse,
    /// Close everything.
    End(Report),
}

/// How the stop ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    /// Whether nothing was left undone.
    pub is_peaceful: bool,
    /// Whether all accepted RPCs from other hosts got a response. An RPC without a response was then
    /// never accepted.
    pub is_answered: bool,
    /// The host's last state.
    pub left: ShutdownStatus,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    HandingOver,
    Parting,
    Refusing,
    Over,
}

/// Decides in which order a host stops, and when it gives up waiting.
#[derive(Debug)]
pub struct Stopping {
    phase: Phase,
    /// The time limit of the stop.
    until: Time,
    /// The time limit of the stop while needed hosts are missing.
    missing_until: Time,
}

impl Stopping {
    /// Begins a stop that may take `limit_nanos`, or `missing_nanos` where other hosts are missing.
    pub fn new(now: Time, limit_nanos: u64, missing_nanos: u64) -> Stopping {
        Stopping {
            phase: Phase::HandingOver,
            until: now.plus_nanos(limit_nanos),
            missing_until: now.plus_nanos(missing_nanos.min(limit_nanos)),
        }
    }

    /// Shortens the limit of a stop that is part of a planned restart, during which the host's callers wait.
    ///
    /// Idle grains keep the full limit, because they may have changes to store. The `running` ones have already had
    /// their time while the host was still serving, and so have other hosts' RPCs.
    pub fn hurry(&mut self, now: Time, status: &ShutdownStatus, running: usize) {
        let left = match status.grains {
            0 => RESTART_PARTING_NANOS,
            grains if grains <= running => RESTART_TURN_NANOS,
            _ => return,
        };
        self.until = self.until.min(now.plus_nanos(left));
        self.missing_until = self.missing_until.min(self.until);
    }

    /// Takes one look and appends the resulting outputs to `out`, in order.
    pub fn handle(&mut self, now: Time, status: ShutdownStatus, out: &mut Vec<Output>) {
        let limit = match status.company {
            Company::Missing => self.missing_until,
            Company::Alone | Company::Others => self.until,
        };
        let is_late = now >= limit;
        let is_last = now >= limit.plus_nanos(LAST_NANOS);
        if self.phase == Phase::HandingOver {
            self.hand_over(&status, is_late, out);
        }
        if self.phase == Phase::Parting {
            if status.grains > 0 && !is_late {
                out.push(Output::HandOver);
            }
            if status.has_parted && (status.grains == 0 || is_late) {
                self.phase = Phase::Refusing;
                // The next look sees the RPCs that are under way: there may be more than this one has seen.
                return out.push(Output::Refuse);
            }
        }
        if self.phase == Phase::Refusing {
            if status.grains > 0 {
                out.push(Output::LetGo);
            }
            if status.questions == 0 && (status.grains == 0 || is_late) {
                return self.end(status, out);
            }
        }
        if is_last && self.phase != Phase::Over {
            self.end(status, out);
        }
    }

    fn hand_over(&mut self, status: &ShutdownStatus, is_late: bool, out: &mut Vec<Output>) {
        let is_done = status.grains == 0 && status.requests == 0;
        match status.company {
            Company::Others => {
                if status.grains > 0 && !is_late {
                    out.push(Output::HandOver);
                }
                if is_done || is_late {
                    self.phase = Phase::Parting;
                    out.push(Output::Part);
                }
            }
            Company::Alone | Company::Missing => {
                // The host's own callers would bring the grains back.
                if status.grains > 0 && status.requests == 0 {
                    out.push(Output::LetGo);
                }
                if is_done || is_late {
                    self.end(*status, out);
                }
            }
        }
    }

    fn end(&mut self, left: ShutdownStatus, out: &mut Vec<Output>) {
        self.phase = Phase::Over;
        out.push(Output::End(Report {
            is_peaceful: left.grains == 0 && left.requests == 0 && left.questions == 0,
            is_answered: left.questions == 0,
            left,
        }));
    }
}

/// Whether a grain is worth a migration: it's at work, or was called lately. `keeps_memories`: the host restarts, and
/// goes on with the memories of grains that stay.
pub fn is_wanted(idle_nanos: Option<u64>, keeps_memories: bool) -> bool {
    let lately = match keeps_memories {
        true => CALLED_BEFORE_RESTART_NANOS,
        false => CALLED_NANOS,
    };
    idle_nanos.is_none_or(|nanos| nanos < lately)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const QUIET: ShutdownStatus = ShutdownStatus {
        requests: 0,
        grains: 0,
        questions: 0,
        company: Company::Others,
        has_parted: false,
    };

    struct Host(Stopping);

    impl Host {
        fn new() -> Host {
            Host(Stopping::new(Time(0), 20 * SECOND, 2 * SECOND))
        }

        fn look(&mut self, seconds: u64, status: ShutdownStatus) -> Vec<Output> {
            let mut out = Vec::new();
            self.0.handle(Time(seconds * SECOND), status, &mut out);
            out
        }
    }

    fn ends(out: &[Output]) -> Option<Report> {
        match out.last() {
            Some(Output::End(report)) => Some(*report),
            _ => None,
        }
    }

    #[test]
    fn a_restart_waits_for_idle_grains_but_not_for_a_slow_turn_or_rpc() {
        let seconds_until_end = |status: ShutdownStatus, running| {
            let mut host = Host::new();
            (0..30).find(|&second| {
                host.0.hurry(Time(second * SECOND), &status, running);
                ends(&host.look(second, status)).is_some()
            })
        };
        let alone = ShutdownStatus {
            grains: 2,
            company: Company::Alone,
            ..QUIET
        };
        assert_eq!(seconds_until_end(alone, 2), Some(1));
        assert_eq!(seconds_until_end(alone, 1), Some(20));
        let asked = ShutdownStatus {
            questions: 1,
            has_parted: true,
            ..QUIET
        };
        assert_eq!(seconds_until_end(asked, 0), Some(3));
        assert_eq!(seconds_until_end(ShutdownStatus { grains: 1, ..asked }, 1), Some(2));
    }

    #[test]
    fn good_bye_is_said_when_all_grains_have_gone_and_all_callers_are_answered() {
        let mut host = Host::new();
        let busy = ShutdownStatus {
            grains: 2,
            requests: 1,
            ..QUIET
        };
        assert_eq!(host.look(1, busy), [Output::HandOver]);
        assert_eq!(host.look(2, ShutdownStatus { requests: 1, ..QUIET }), []);
        assert_eq!(host.look(3, ShutdownStatus { grains: 1, ..QUIET }), [Output::HandOver]);
        assert_eq!(host.look(4, QUIET), [Output::Part]);
    }

    #[test]
    fn rpcs_are_refused_once_the_others_know_and_those_that_were_accepted_get_a_response() {
        let mut host = Host::new();
        assert_eq!(host.look(1, QUIET), [Output::Part]);
        assert_eq!(host.look(2, ShutdownStatus { questions: 3, ..QUIET }), []);
        let parted = ShutdownStatus {
            has_parted: true,
            questions: 3,
            ..QUIET
        };
        assert_eq!(host.look(3, parted), [Output::Refuse]);
        assert_eq!(host.look(4, parted), []);
        let report = ends(&host.look(5, ShutdownStatus { questions: 0, ..parted })).unwrap();
        assert!(report.is_peaceful && report.is_answered);
        assert_eq!(host.look(6, parted), [], "it's over");
    }

    #[test]
    fn an_rpc_that_came_with_the_refusal_is_seen_before_the_end() {
        let mut host = Host::new();
        host.look(1, QUIET);
        assert_eq!(
            host.look(
                2,
                ShutdownStatus {
                    has_parted: true,
                    ..QUIET
                }
            ),
            [Output::Refuse]
        );
        let taken = ShutdownStatus {
            has_parted: true,
            questions: 1,
            ..QUIET
        };
        assert_eq!(host.look(3, taken), []);
    }

    #[test]
    fn a_grain_that_a_late_request_has_brought_back_goes_again() {
        let mut host = Host::new();
        host.look(1, QUIET);
        let parted = ShutdownStatus {
            has_parted: true,
            ..QUIET
        };
        assert_eq!(host.look(2, ShutdownStatus { grains: 1, ..parted }), [Output::HandOver]);
        assert_eq!(host.look(3, parted), [Output::Refuse]);
        assert_eq!(host.look(4, ShutdownStatus { grains: 1, ..parted }), [Output::LetGo]);
        assert!(ends(&host.look(5, parted)).unwrap().is_peaceful);
    }

    #[test]
    fn a_turn_without_end_holds_up_nobody_and_the_others_are_told_all_the_same() {
        let mut host = Host::new();
        let stuck = ShutdownStatus {
            grains: 1,
            questions: 1,
            ..QUIET
        };
        assert_eq!(host.look(19, stuck), [Output::HandOver]);
        assert_eq!(host.look(20, stuck), [Output::Part]);
        assert_eq!(
            host.look(
                20,
                ShutdownStatus {
                    has_parted: true,
                    ..stuck
                }
            ),
            [Output::Refuse]
        );
        assert_eq!(
            host.look(
                20,
                ShutdownStatus {
                    has_parted: true,
                    ..stuck
                }
            ),
            [Output::LetGo]
        );
        let report = ends(&host.look(
            21,
            ShutdownStatus {
                has_parted: true,
                ..stuck
            },
        ))
        .unwrap();
        assert!(!report.is_peaceful && !report.is_answered);
        assert_eq!((report.left.grains, report.left.questions), (1, 1));
    }

    #[test]
    fn a_good_bye_that_cannot_be_said_is_not_waited_for() {
        let mut host = Host::new();
        assert_eq!(host.look(1, QUIET), [Output::Part]);
        assert!(ends(&host.look(21, QUIET)).is_some());
    }

    #[test]
    fn a_host_alone_ends_its_turns_and_tells_nobody() {
        let mut host = Host::new();
        let alone = ShutdownStatus {
            company: Company::Alone,
            ..QUIET
        };
        assert_eq!(
            host.look(
                1,
                ShutdownStatus {
                    requests: 1,
                    grains: 1,
                    ..alone
                }
            ),
            []
        );
        assert_eq!(host.look(2, ShutdownStatus { grains: 1, ..alone }), [Output::LetGo]);
        assert!(ends(&host.look(3, alone)).unwrap().is_peaceful);
    }

    #[test]
    fn a_host_whose_others_are_gone_does_not_wait_for_what_they_would_have_to_say() {
        let mut host = Host::new();
        let waits = ShutdownStatus {
            company: Company::Missing,
            grains: 1,
            requests: 1,
            ..QUIET
        };
        assert_eq!(host.look(1, waits), []);
        assert!(!ends(&host.look(2, waits)).unwrap().is_peaceful);
    }

    #[test]
    fn a_grain_that_nobody_has_called_lately_is_let_go() {
        for keeps_memories in [false, true] {
            assert!(is_wanted(None, keeps_memories) && is_wanted(Some(SECOND), keeps_memories));
            assert!(!is_wanted(Some(CALLED_NANOS), keeps_memories));
        }
        assert!(is_wanted(Some(5 * SECOND), false) && !is_wanted(Some(5 * SECOND), true));
    }
}
