//! A schedule's next run.

use std::sync::Arc;

use granary_core::system::{Edit, Schedule, call_id};

use crate::deliveries::{Delivery, Origin, attempts};
use crate::ledger::Ledger;

pub(crate) fn next_schedule(ledger: &Ledger) -> Option<(u64, Delivery)> {
    let state = ledger.state().filter(|_| !ledger.is_paused())?;
    let (due_ms, name) = state.by_time.first().filter(|(due_ms, _)| *due_ms <= ledger.wall_ms)?;
    let schedule = state.schedules.get(name)?;
    let delivery = attempts::resumed(
        ledger,
        Delivery {
            call: call_id(
                &(state.header.generation, (schedule.number, schedule.next_ms)),
                schedule.message.nonce,
            ),
            origin: Origin::Schedule(name.clone(), schedule.clone()),
            message: schedule.message.clone(),
            record: None,
        },
    );
    Some((*due_ms, delivery))
}

/// Sets or removes a schedule. Not for another attempt of the same run, which keeps its nonce.
pub(crate) fn set_next_run(ledger: &mut Ledger, name: Arc<str>, mut schedule: Option<Arc<Schedule>>) {
    if let Some(schedule) = schedule.as_mut().filter(|it| it.message.nonce != ledger.nonce) {
        Arc::make_mut(&mut Arc::make_mut(schedule).message).nonce = ledger.nonce;
    }
    ledger.edit(Edit::Schedule(name, schedule));
}
