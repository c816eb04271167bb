//! Errors, panics, cancellation and deletion.

use granary_sdk::prelude::*;
use granary_sdk::tasks::Task;
use granary_sdk::testing::{DeliveryOutcome, Host, Waiting, take_logs};

use super::grains::{Clerk, ClerkError, SECOND, clerk, host, total};

#[test]
fn a_call_that_is_not_repeated_ends_with_an_error_instead_of_a_dead_letter() {
    let host = host();
    for (grain_type, method, code) in [
        ("clerk", "refuse", "guest_error"),
        ("clerk", "trap", "trap"),
        ("clerk", "misspelt", "unknown_method"),
        ("clerk", "absent", "unknown_method"),
        ("clerk", "add", "bad_arguments"),
        ("absent", "add", "unknown_type"),
    ] {
        let task = host.start(clerk("a").code_of(grain_type.into(), method.into()));
        assert_eq!(task.unwrap().result(), Some(Ok(code.into())), "{method}");
    }
    assert_eq!(host.dead_letters(), []);
    assert_eq!(host.take_failures(), []);
}

#[test]
fn the_question_mark_converts_the_errors_of_waits_and_callees() {
    let host = host();
    let [cancelled, refused] = [(); 2].map(|()| host.start(clerk("a").convert()).unwrap());
    cancelled.cancel();
    assert!(cancelled.result().unwrap().unwrap_err().is_cancelled());
    host.advance(SECOND);
    let Some(Err(CallError::Guest(ClerkError::Call(CallError::Guest(error))))) = refused.result() else {
        panic!("{:?}", refused.result());
    };
    assert_eq!(error.value, "no");
}

#[test]
fn a_panic_undoes_its_step_and_pauses_only_its_task() {
    let host = host();
    let fragile = host.start(clerk("a").fragile()).unwrap();
    let other = host.start(clerk("a").nap(2)).unwrap();
    host.advance(2 * SECOND);
    assert_eq!(
        (fragile.result(), other.result(), total(&host, "b")),
        (None, Some(Ok(11)), 0)
    );
    let failure = &host.take_failures()[0];
    assert_eq!(
        (failure.outcome, &*failure.message),
        (DeliveryOutcome::TaskPaused, "broken")
    );
}

#[test]
#[should_panic(expected = "`fragile` of clerk/a panicked, which paused its task")]
fn an_unexpected_panic_fails_the_test() {
    let host = host();
    host.start(clerk("a").fragile()).unwrap();
    host.advance(SECOND);
}

#[test]
#[should_panic(expected = "`misspelt` of clerk/a ended its task with an error: unknown_method")]
fn an_error_that_nobody_has_seen_fails_the_test() {
    let host = host();
    host.outside().send::<Clerk>("a").misspelt().unwrap();
    host.settle();
}

#[test]
fn cancellation_reaches_the_child_and_lets_the_parent_compensate() {
    let host = host();
    let saga = host.start(clerk("a").saga(false)).unwrap();
    assert_eq!(saga.waits(), [Waiting::Call("clerk/child/nap".into())]);
    assert_eq!(total(&host, "bank"), 5);
    saga.cancel();
    assert!(saga.result().unwrap().unwrap_err().is_cancelled());
    assert_eq!((total(&host, "bank"), host.tasks::<Clerk>("child").len()), (0, 0));
}

#[test]
fn a_call_in_flight_ends_before_the_cancellation_refuses_the_next() {
    let host = host();
    let saga = host.start(clerk("a").saga(false)).unwrap();
    saga.cancel();
    assert!(saga.result().unwrap().unwrap_err().is_cancelled());
    assert_eq!([total(&host, "bank"), total(&host, "child")], [0, 0]);
}

#[test]
fn a_shielded_child_is_not_cancelled() {
    let host = host();
    let saga = host.start(clerk("a").saga(true)).unwrap();
    host.settle();
    saga.cancel();
    host.advance(60 * SECOND);
    assert_eq!((saga.result(), total(&host, "bank")), (Some(Ok(11)), 5));
}

#[test]
fn the_parent_of_a_killed_or_deleted_task_gets_an_error() {
    for is_deleted in [false, true] {
        let host = host();
        let saga = host.start(clerk("a").saga(false)).unwrap();
        let child = host.tasks::<Clerk>("child").remove(0);
        match is_deleted {
            true => host.grain::<Clerk>("child").quit().unwrap(),
            false => child.kill(),
        }
        assert_eq!(saga.result().unwrap().unwrap_err().code(), "killed");
        host.advance(60 * SECOND);
        assert_eq!(
            [total(&host, "bank"), total(&host, "child")],
            [0, i64::from(!is_deleted)]
        );
    }
}

#[test]
fn a_second_cancellation_spares_the_compensation() {
    let host = host();
    let task = host.start(clerk("a").linger()).unwrap();
    task.cancel();
    task.cancel();
    host.advance(SECOND);
    assert_eq!(task.result(), Some(Ok(())));
}

#[test]
fn a_message_whose_first_step_panics_is_a_dead_letter_and_leaves_no_task() {
    let host = host();
    host.outside().send::<Clerk>("a").doomed().unwrap();
    assert!(host.tasks::<Clerk>("a").is_empty());
    assert_eq!(host.dead_letters()[0].code, "trap");
}

#[derive(Default, Serialize, Deserialize)]
pub struct Room {
    guests: u32,
}

struct Visit(Task<Room>, bool);

impl Drop for Visit {
    fn drop(&mut self) {
        self.0.with(|room| room.guests -= 1);
        assert!(!self.1, "the door is stuck");
    }
}

#[grain]
impl Room {
    #[task]
    pub async fn visit(task: Task<Self>, panics: bool) -> Result<(), CallError> {
        task.with(|room| room.guests += 1);
        let _visit = Visit(task.clone(), panics);
        Ok(task.until(|_| false).await?)
    }

    #[task]
    pub async fn wait(task: Task<Self>, is_shielded: bool) -> bool {
        while !task.is_cancelled() {
            task.shield(task.sleep(SECOND)).await.unwrap();
        }
        match is_shielded {
            true => task.shield(task.sleep(SECOND)).await.is_ok(),
            false => task.sleep(SECOND).await.is_ok(),
        }
    }
}

#[test]
fn a_task_that_has_only_read_the_flag_is_told_to_shield_its_compensation() {
    for is_shielded in [false, true] {
        let host = Host::new().with::<Room>();
        let task = host.start(host.prepare::<Room>("a").wait(is_shielded)).unwrap();
        host.settle();
        task.cancel();
        host.advance(2 * SECOND);
        let is_told = take_logs().iter().any(|(_, text)| text.contains("`task.shield`"));
        assert_eq!((task.result(), is_told), (Some(Ok(is_shielded)), !is_shielded));
    }
}

#[test]
fn a_killed_task_runs_its_destructors_and_their_panic_harms_no_other() {
    let host = Host::new().with::<Room>();
    let [stuck, leaving] = [true, false].map(|panics| host.start(host.prepare::<Room>("a").visit(panics)).unwrap());
    let guests = || host.state("a", |room: &Room| room.guests).unwrap();
    stuck.kill();
    assert!(host.take_failures()[0].message.contains("the door is stuck"));
    assert_eq!(guests(), 2);
    leaving.kill();
    assert_eq!(guests(), 1);
}
