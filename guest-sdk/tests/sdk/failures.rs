//! What goes wrong on the test host because a test wants it to; its clock, and new revisions of its grains.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use granary_sdk::Committed;
use granary_sdk::prelude::*;
use granary_sdk::testing::{Fail, Host};

/// A letter box that passes letters on.
#[derive(Default, Serialize, Deserialize)]
pub struct Letters {
    here: u32,
    last: Option<SystemTime>,
}

#[grain]
impl Letters {
    pub fn put(&mut self, ctx: &Context) -> u32 {
        self.last = Some(ctx.now());
        self.here += 1;
        self.here
    }

    #[read]
    pub fn here(&self) -> u32 {
        self.here
    }

    /// Puts a letter here and into each other box. It is non-atomic, so that a failure shows how far it has come.
    #[non_atomic]
    pub fn put_all(&mut self, ctx: &Context, to: Vec<String>) -> Result<u32, CallError> {
        self.here += 1;
        for key in to {
            ctx.grain::<Letters>(key).put()?;
        }
        Ok(self.here)
    }

    /// The same at the same time.
    #[non_atomic]
    pub fn put_at_once(&mut self, ctx: &Context, to: Vec<String>) -> Result<u32, CallError> {
        self.here += 1;
        let calls: Vec<_> = to.iter().map(|key| ctx.prepare::<Letters>(key).put()).collect();
        for reply in ctx.all(calls) {
            reply?;
        }
        Ok(self.here)
    }

    #[read]
    pub fn age(&self, ctx: &Context) -> Option<Duration> {
        ctx.now().duration_since(self.last?).ok()
    }
}

const OTHERS: [&str; 3] = ["b", "c", "d"];

fn others() -> Vec<String> {
    OTHERS.map(str::to_owned).to_vec()
}

fn here(host: &Host, key: &str) -> u32 {
    host.state(key, |letters: &Letters| letters.here).unwrap_or(0)
}

fn hosts() -> [Host; 2] {
    [Host::new(), Host::seeded(5)].map(Host::with::<Letters>)
}

#[test]
fn a_refused_call_does_not_reach_its_grain() {
    for host in hosts() {
        host.fail_next::<Letters>("a", &String::from("mailbox_full"));
        assert_eq!(host.grain::<Letters>("a").put().unwrap_err().code(), "mailbox_full");
        assert_eq!(host.grain::<Letters>("a").put(), Ok(1));
    }
}

#[test]
fn a_call_whose_reply_is_lost_took_place() {
    for host in hosts() {
        host.fail_next::<Letters>("a", Fail::ReplyLost);
        let failure = host.grain::<Letters>("a").put().unwrap_err();
        assert!(failure.is_in_doubt(), "{failure}");
        assert_eq!(here(&host, "a"), 1);
    }
}

#[test]
fn a_failure_says_whether_its_call_was_committed() {
    for host in hosts() {
        let put_all = || host.grain::<Letters>("a").put_all(others()).unwrap_err();
        host.fail_next::<Letters>("a", "overloaded");
        assert_eq!(put_all().committed(), Committed::No);
        host.fail_next::<Letters>("b", "overloaded");
        let propagated = put_all();
        assert_eq!(
            (propagated.code(), propagated.committed()),
            ("overloaded", Committed::Yes)
        );
        assert!(propagated.is_in_doubt());
        assert_eq!(here(&host, "a"), 1);
        host.fail_next::<Letters>("a", Fail::ReplyLost);
        assert_eq!(put_all().committed(), Committed::Unknown);
    }
}

#[test]
fn the_refused_repeat_of_a_committed_call_is_in_doubt() {
    for host in hosts() {
        let put = || host.idempotent("k").grain::<Letters>("a").put();
        assert_eq!(put(), Ok(1));
        host.fail_next::<Letters>("a", "no_quorum");
        assert_eq!(put().unwrap_err().committed(), Committed::Unknown);
        assert_eq!(put(), Ok(1));
    }
}

#[test]
fn a_trap_undoes_the_grain_and_not_what_it_called() {
    for host in hosts() {
        host.fail_next::<Letters>("a", Fail::Trap);
        let failure = host.grain::<Letters>("a").put_all(others()).unwrap_err();
        assert_eq!(failure.code(), "trap");
        assert_eq!(here(&host, "a"), 0);
        assert_eq!(OTHERS.map(|key| here(&host, key)), [1, 1, 1]);
    }
}

#[test]
fn a_host_that_dies_takes_the_turn_and_leaves_the_calls_that_were_made() {
    for after_calls in 0..5 {
        for host in hosts() {
            host.fail_next::<Letters>("a", Fail::HostDies { after_calls });
            let failure = host.grain::<Letters>("a").put_all(others()).unwrap_err();
            assert_eq!(failure.code(), "deadline");
            assert_eq!(here(&host, "a"), 0);
            let put = OTHERS.map(|key| here(&host, key) as usize);
            assert_eq!(put, [0, 1, 2].map(|n| usize::from(n < after_calls)));
        }
    }
}

#[test]
fn of_calls_at_the_same_time_any_may_be_made_before_a_host_dies() {
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..50 {
        let host = Host::seeded(seed).with::<Letters>();
        host.fail_next::<Letters>("a", Fail::HostDies { after_calls: 2 });
        assert!(host.grain::<Letters>("a").put_at_once(others()).is_err());
        let put = OTHERS.map(|key| here(&host, key));
        assert_eq!(put.iter().sum::<u32>(), 2);
        seen.insert(put);
    }
    assert_eq!(seen.len(), 3);
}

#[test]
fn a_repeat_under_the_same_key_puts_each_letter_once() {
    for after_calls in 0..4 {
        for host in hosts() {
            host.fail_next::<Letters>("a", Fail::HostDies { after_calls });
            let put = || host.idempotent("letters-1").grain::<Letters>("a").put_all(others());
            assert!(put().is_err());
            assert_eq!(put(), Ok(1));
            assert_eq!(put(), Ok(1));
            assert_eq!(["a", "b", "c", "d"].map(|key| here(&host, key)), [1; 4]);
        }
    }
}

#[test]
fn a_key_is_for_one_call_of_a_grain() {
    let host = Host::new().with::<Letters>();
    let ctx = host.idempotent("letters-1");
    assert_eq!(
        [ctx.grain::<Letters>("a").put(), ctx.grain::<Letters>("b").put()],
        [Ok(1), Ok(1)]
    );
    let other = ctx.grain::<Letters>("a").put_all(others());
    assert_eq!(other.unwrap_err().code(), "idempotency_mismatch");
}

#[test]
fn equal_calls_of_one_turn_are_two_calls() {
    let host = Host::new().with::<Letters>();
    host.fail_next::<Letters>("a", Fail::HostDies { after_calls: 1 });
    let twice = || vec!["b".to_owned(); 2];
    let put = || host.idempotent("letters-1").grain::<Letters>("a").put_all(twice());
    assert!(put().is_err());
    assert_eq!(put(), Ok(1));
    assert_eq!(here(&host, "b"), 2);
}

#[test]
fn time_passes_when_the_test_says_so() {
    let host = Host::new().with::<Letters>();
    let begins = UNIX_EPOCH + Duration::from_secs(1_767_225_600);
    assert_eq!(host.outside().now(), begins, "2026-01-01T00:00:00Z");
    host.grain::<Letters>("a").put().unwrap();
    host.advance(Duration::from_secs(90));
    assert_eq!(host.grain::<Letters>("a").age(), Ok(Some(Duration::from_secs(90))));
}

#[test]
fn calls_are_nested_as_deep_as_on_a_real_host() {
    /// Calls the next one.
    #[derive(Default, Serialize, Deserialize)]
    struct Link;

    #[grain]
    #[allow(unreachable_pub, reason = "a grain's methods are `pub`")]
    impl Link {
        pub fn chain(&mut self, ctx: &Context, length: u32) -> Result<u32, CallError> {
            match length {
                0 | 1 => Ok(length),
                more => Ok(1 + ctx.grain::<Link>(more.to_string()).chain(more - 1)?),
            }
        }
    }

    let host = Host::new().with::<Link>();
    assert_eq!(host.grain::<Link>("a").chain(16), Ok(16));
    let failure = host.grain::<Link>("a").chain(17).unwrap_err();
    assert_eq!(failure.code(), "chain_too_deep");
}

mod next {
    use granary_sdk::prelude::*;

    /// The next revision of the letter box.
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Letters {
        #[serde(alias = "here")]
        pub(super) inside: u32,
    }

    #[grain]
    #[allow(unreachable_pub, reason = "a grain's methods are `pub`")]
    impl Letters {
        #[check]
        fn fits(&self) -> Result<(), String> {
            if self.inside > 2 {
                Err(format!("{} letters", self.inside))
            } else {
                Ok(())
            }
        }

        pub fn take(&mut self) -> u32 {
            std::mem::take(&mut self.inside)
        }
    }
}

#[test]
fn a_grain_that_can_t_be_upgraded_stays_and_serves() {
    for host in hosts() {
        let put = |key: &str| host.grain::<Letters>(key).put().unwrap();
        assert_eq!(["a", "full", "full", "full"].map(put), [1, 1, 2, 3]);
        let stay = host.upgrade::<next::Letters>();
        let stay: Vec<_> = stay.iter().map(|(key, fault)| (&key[..], &fault.message[..])).collect();
        assert_eq!(stay, [("full", "3 letters")]);
        assert_eq!(host.state("a", |letters: &next::Letters| letters.inside), Some(1));
        assert_eq!(host.grain::<next::Letters>("a").take(), Ok(1));
        assert_eq!(host.grain::<next::Letters>("new").take(), Ok(0));
        assert_eq!(put("full"), 4, "by the old revision's methods");
        assert_eq!(
            host.grain::<next::Letters>("full").take().unwrap_err().code(),
            "unknown_method"
        );
    }
}
