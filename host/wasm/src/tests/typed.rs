//! The imports with generated records: their ABI, and the order of a step's two functions.

use granary_core::guest::wit::sockets::{Message, Payload};
use granary_core::guest::wit::tasks::{Outcome, Report, Step, TaskError, TaskRequest, Wait, WaitKind};
use granary_core::guest::{GuestCallError, TurnFailure};

use super::guest::{Guest, TestHost, call, engine, run};
use crate::abi::{Value, lift_params};
use crate::fuzzing::round_trip;

const TASKS: &str = r#"
    (import "granary:grain/tasks@0.1.0" "take-step" (func $take (param i32)))
    (import "granary:grain/tasks@0.1.0" "end-step" (func $end (param i32)))"#;

fn step(call: &'static str) -> Result<Report, TurnFailure> {
    let guest = Guest {
        imports: TASKS,
        ..Guest::calling(call)
    };
    let step = Step {
        live: vec!["a".into(), "bc".into()],
        task: None,
        start: None,
        results: Vec::new(),
        is_cancelled: false,
        cancels_first: false,
        killed: Vec::new(),
    };
    run(guest.start(&engine()).step(TestHost::new(), "key", "request", step)).map(Result::unwrap)
}

#[test]
fn nested_values_survive_lowering_and_lifting() {
    let request = TaskRequest {
        head: "{}".into(),
        body: vec![0, 255],
    };
    let kinds = [WaitKind::Condition, WaitKind::Sleep(u64::MAX), WaitKind::Fetch(request)];
    let wait = |kind| Wait {
        number: 1 << 40,
        kind,
        restart: Some("[é]".into()),
        is_shielded: true,
        retry_for: Some(3_600_000),
    };
    let report = Report {
        ready: vec![String::new(), "a".into()],
        satisfied: vec!["c".to_owned()],
        has_passed_condition: true,
        waits: kinds.map(wait).into(),
        withdrawn: vec![3, 4],
        outcome: Some(Outcome::Error(TaskError {
            code: "quota".into(),
            message: "no".into(),
            error: None,
            status: Some(429),
        })),
    };
    assert_eq!(round_trip(report.clone()), report);
}

#[test]
fn generic_layouts_are_the_released_ones() {
    fn layout<T: Value>() -> (usize, usize) {
        (T::SIZE, T::ALIGN)
    }
    assert_eq!(layout::<Result<Vec<u8>, GuestCallError>>(), (32, 4));
    assert_eq!(layout::<Result<bool, (String, String)>>(), (20, 4));
    assert_eq!(layout::<Result<u64, (String, String)>>(), (24, 8));
    assert_eq!(layout::<Option<String>>(), (12, 4));
}

#[test]
fn bad_arguments_end_the_turn() {
    // Two strings that share their four bytes, and invalid UTF-8.
    let memory = [&[16, 0, 0, 0, 4, 0, 0, 0, 16, 0, 0, 0, 4, 0, 0, 0], &b"abcd\xff"[..]].concat();
    let lift = |flat: [u64; 8], limit| lift_params::<Message>(&memory, &flat, limit);
    let message = Message {
        payload: Payload::Binary(vec![0xff]),
        to: None,
        except: vec!["abcd".into(); 2],
    };
    assert_eq!(lift([1, 20, 1, 0, 9, 9, 0, 2], 25).unwrap(), message);
    assert!(matches!(
        lift([1, 20, 1, 0, 9, 9, 0, 2], 24),
        Err(TurnFailure::TooLarge(_))
    ));
    for flat in [
        [0, 20, 1, 0, 0, 0, 0, 0],
        [2, 0, 0, 0, 0, 0, 0, 0],
        [1, 20, 2, 0, 0, 0, 0, 0],
        [1, 0, 0, 1, 2, 1, 0, 0],
        [1, 0, 0, 0, 0, 0, 0, u32::MAX.into()],
    ] {
        assert!(matches!(lift(flat, 99), Err(TurnFailure::Abi(_))), "{flat:?}");
    }
}

#[test]
fn a_step_is_taken_once_and_then_ended() {
    // Both records begin with a list of IDs, so the live tasks come back as ready.
    let ready = step(
        "(call $take (i32.const 66200)) (i64.store (i32.const 66400) (i64.load (i32.const 66200)))
         (call $end (i32.const 66400)) (call $ok (i32.const 0) (i32.const 0))",
    );
    assert_eq!(ready.unwrap().ready, ["a", "bc"]);
    for body in [
        "(call $take (i32.const 66200)) (call $ok (i32.const 0) (i32.const 0))",
        "(call $end (i32.const 66400)) (call $ok (i32.const 0) (i32.const 0))",
        "(call $take (i32.const 66200)) (call $take (i32.const 66200)) (call $ok (i32.const 0) (i32.const 0))",
    ] {
        assert!(matches!(step(body), Err(TurnFailure::Abi(_))), "{body}");
    }
    let outside = Guest {
        imports: TASKS,
        ..Guest::calling("(call $take (i32.const 66200)) (call $ok (i32.const 0) (i32.const 0))")
    };
    assert!(matches!(
        call(&mut outside.start(&engine()), b""),
        Err(TurnFailure::Abi(_))
    ));
}
