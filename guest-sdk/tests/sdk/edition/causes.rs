//! Which errors a failed call or effect caused, and which are the method's own.

use std::time::Duration;

use granary_sdk::prelude::*;
use granary_sdk::testing::DeliveryOutcome::{self, DeadLetter, OwnError, Retried};
use granary_sdk::testing::Host;

use super::grains::{Ledger, book, one_failure};

#[derive(Debug, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum Opaque {
    Failed,
    Detailed(String),
}

impl From<CallError<String>> for Opaque {
    fn from(_: CallError<String>) -> Self {
        Self::Failed
    }
}

mod templates {
    pub struct Context;
}

const AFTER_A_SUCCESS: [&str; 9] = [
    "collected",
    "collected and mapped",
    "borrowed",
    "chained",
    "audited",
    "audited in map_err",
    "audited after map_err",
    "audited and stored",
    "and",
];

#[derive(Default, Serialize, Deserialize)]
pub struct Till {
    turns: u32,
}

#[grain(edition = 2)]
impl Till {
    pub fn run(&mut self, ctx: &Context, case: String) -> Result<(), Opaque> {
        self.turns += 1;
        let call = |key| ctx.prepare::<Ledger>(key).book(1);
        match &*case {
            "from" => Ok(book(ctx, "busy", 1)?),
            "tail" => book(ctx, "busy", 1).map_err(|_| Opaque::Failed),
            "closed" => Ok(book(ctx, "closed", 1)?),
            "written out" => match book(ctx, "busy", 1) {
                Ok(()) => Ok(()),
                Err(error) => Err(error.into()),
            },
            "quoted" => {
                let detail = book(ctx, "busy", 1).err().map(|error| error.to_string());
                book(ctx, "other", 1)?;
                Err(Opaque::Detailed(detail.unwrap()))
            }
            "stored" => {
                let paid = book(ctx, "busy", 1);
                book(ctx, "other", 1)?;
                Ok(paid?)
            }
            "stored batch" => {
                let (_, paid) = ctx.all((call("other"), call("busy")));
                let _ = book(ctx, "closed", 1);
                paid.map_err(|_| Opaque::Failed)
            }
            _ if AFTER_A_SUCCESS.contains(&&*case) => Self::after_a_success(ctx, &case),
            "unrelated" => Ok(Self::render(&templates::Context, ctx)?),
            "handled and stored" => {
                let paid: Result<(), Opaque> = book(ctx, "busy", 1).or(Ok(()));
                book(ctx, "other", 1)?;
                let parsed = case.parse::<u8>();
                paid?;
                parsed.map(drop).map_err(|_| Opaque::Failed)
            }
            "batch" => {
                let [first, second, third] = ctx.all(["other", "busy", "closed"].map(call));
                Ok(first.and(second).and(third)?)
            }
            "tuple" => Ok(ctx.all((call("busy"), call("other"))).0?),
            "raw" => ctx
                .call_raw("ledger", "busy", "book", b"[1]")
                .map(drop)
                .or(Err(Opaque::Failed)),
            "bad reply" => {
                let reply: Result<u8, CallError> = ctx.run(Call::new("ledger", "other", "book", &[1]));
                reply.map(drop).map_err(|_| Opaque::Failed)
            }
            "effect" => {
                let scheduled = ctx.schedule::<Self>("tick").every(Duration::from_millis(50)).run(case);
                scheduled.map_err(|_| Opaque::Failed)
            }
            "event" => ctx.publish("undeclared", &1).map_err(|_| Opaque::Failed),
            "handled in tail" => match book(ctx, "busy", 1) {
                Ok(()) => Ok(()),
                Err(_) => Err(Opaque::Failed),
            },
            "handled in helper" => Ok(Self::helper(ctx)?),
            "handled by success" => {
                book(ctx, "busy", 1).or_else(|_| book(ctx, "other", 1))?;
                None.ok_or(Opaque::Failed)
            }
            _ => Err(Opaque::Failed),
        }
    }

    fn after_a_success(ctx: &Context, case: &str) -> Result<(), Opaque> {
        match case {
            "collected" => {
                for paid in ["busy", "other"].map(|key| book(ctx, key, 1)) {
                    paid?;
                }
                Ok(())
            }
            "collected and mapped" => {
                for paid in ["busy", "other"].map(|key| book(ctx, key, 1)) {
                    paid.map_err(|_| Opaque::Failed)?;
                }
                Ok(())
            }
            "borrowed" => {
                for paid in &["busy", "other"].map(|key| book(ctx, key, 1)) {
                    paid.as_ref().map_err(|_| Opaque::Failed)?;
                }
                Ok(())
            }
            "chained" => {
                for paid in ["busy", "other"].map(|key| book(ctx, key, 1)) {
                    paid.map_err(|_| Opaque::Failed)
                        .map(|()| 1)
                        .and_then(|_| Self::helper(ctx))?;
                }
                Ok(())
            }
            "audited in map_err" => book(ctx, "busy", 1).map_err(|_| {
                book(ctx, "other", 1).unwrap();
                Opaque::Failed
            }),
            "audited and stored" => {
                let paid = book(ctx, "busy", 1).map_err(|_| {
                    book(ctx, "other", 1).unwrap();
                    Opaque::Failed
                });
                paid?;
                Ok(())
            }
            "and" => book(ctx, "busy", 1)
                .map_err(|_| Opaque::Failed)
                .and(book(ctx, "other", 1).map_err(|_| Opaque::Failed)),
            "audited after map_err" => book(ctx, "busy", 1)
                .map_err(|_| Opaque::Failed)
                .inspect_err(|_| book(ctx, "other", 1).unwrap()),
            _ => book(ctx, "busy", 1)
                .inspect_err(|_| book(ctx, "other", 1).unwrap())
                .map_err(|_| Opaque::Failed),
        }
    }

    /// Has another library's `Context` first, and then one function with only that.
    fn render(page: &templates::Context, ctx: &Context) -> Result<(), Opaque> {
        Self::check_all(page, &[Ok(1)]).map_err(Opaque::Detailed)?;
        match book(ctx, "busy", 1) {
            Ok(()) => Ok(()),
            Err(_) => Err(Opaque::Failed),
        }
    }

    fn check_all(_page: &templates::Context, checks: &[Result<u32, &'static str>]) -> Result<(), String> {
        for check in checks {
            check.map_err(String::from)?;
        }
        Ok(())
    }

    fn helper(ctx: &Context) -> Result<(), Opaque> {
        let ctx = book(ctx, "busy", 1);
        if ctx.is_err() {
            return Err(Opaque::Failed);
        }
        Ok(())
    }
}

fn host() -> Host {
    let host = Host::new().with::<Till>().with::<Ledger>();
    host.fail_next::<Ledger>("busy", "overloaded");
    host
}

#[track_caller]
fn check(case: &str, outcome: DeliveryOutcome, code: &str) {
    // The case is also the key, so that a failure names it.
    let host = host();
    host.outside().send::<Till>(case).run(case.into()).unwrap();
    host.settle();
    one_failure(&host, outcome, code);
    let turns = host.state(case, |till: &Till| till.turns);
    assert_eq!(turns, (outcome == OwnError).then_some(1));
}

#[test]
fn a_transient_failure_is_found_behind_any_error_type() {
    let cases = [
        "from",
        "tail",
        "written out",
        "quoted",
        "stored",
        "stored batch",
        "batch",
        "tuple",
        "raw",
    ];
    for case in cases.into_iter().chain(AFTER_A_SUCCESS) {
        check(case, Retried, "overloaded");
    }
}

#[test]
fn a_final_failure_is_a_dead_letter_at_once() {
    check("closed", DeadLetter, "guest_error");
    check("bad reply", DeadLetter, "bad_reply");
    check("effect", DeadLetter, "bad_schedule");
    check("event", DeadLetter, "bad_topic");
}

#[test]
fn an_error_after_a_handled_failure_commits() {
    for case in [
        "handled in tail",
        "handled in helper",
        "handled by success",
        "handled and stored",
        "unrelated",
        "no failure",
    ] {
        check(case, OwnError, "guest_error");
    }
}

#[test]
fn a_client_gets_the_error_as_it_is_and_the_turn_commits() {
    let host = host();
    let reply = host.grain::<Till>("1").run("from".into());
    assert!(matches!(reply, Err(CallError::Guest(Opaque::Failed))));
    assert_eq!(host.state("1", |till: &Till| till.turns), Some(1));
}
