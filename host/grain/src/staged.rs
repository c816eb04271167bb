//! The effects of a running turn. They are checked against the limits as the guest asks for them, and reach the
//! grain's state only if the turn commits.

mod events;
mod fetches;
mod sockets;
mod tasks;
mod webhooks;

use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use self::events::StagedEvents;
pub(crate) use self::fetches::StagedFetches;
pub(crate) use self::sockets::StagedSockets;
pub use self::tasks::StepInput;
pub(crate) use self::tasks::{StagedStep, StagedTasks};
use granary_core::api::{CallFailure, Code};
use granary_core::id::CallId;
use granary_core::system::{
    ARGUMENT_LIMIT, Effects, Message, OUTBOX_BYTE_LIMIT, OUTBOX_LIMIT, Row, SCHEDULE_LIMIT, SCHEDULE_NAME_LIMIT,
    Schedule, TaskId, Timing, Webhook,
};

/// What a turn has asked for so far. A refused request changes nothing.
#[derive(Debug, Default)]
pub struct TurnEffects {
    /// The committed effects, which do not change while a turn runs.
    pub(crate) base: Option<Arc<Effects>>,
    /// Messages in the order of sending, with the due time of delayed ones.
    pub(crate) messages: Vec<(Option<u64>, Arc<Message>)>,
    /// Schedules that were set or cancelled.
    pub(crate) schedules: BTreeMap<Arc<str>, Option<Arc<Schedule>>>,
    pub(crate) fetches: StagedFetches,
    pub(crate) events: Option<Box<StagedEvents>>,
    pub(crate) tasks: Option<Box<StagedTasks>>,
    pub(crate) sockets: Option<Box<StagedSockets>>,
    pub(crate) webhooks: BTreeMap<CallId, Option<Webhook>>,
    /// What the row method has returned after the turn.
    pub row: Option<Box<Row>>,
    /// The task that the turn is a step of, unless the turn starts it.
    pub step: Option<TaskId>,
    /// Whether the turn is for a message whose result a task waits for.
    pub is_awaited: bool,
    /// Differs between the turns that commit. The epochs of new topics derive from it.
    pub(crate) salt: u64,
    /// The activation's [nonce](crate::activation::Loaded::nonce).
    pub(crate) nonce: u64,
    pub(crate) deletes: bool,
    /// The size of the outbox and the number of schedules, including this turn's changes.
    bytes: usize,
    schedule_count: usize,
}

impl TurnEffects {
    /// Starts a turn of a grain with these committed effects.
    pub fn new(base: Option<Arc<Effects>>) -> TurnEffects {
        TurnEffects {
            bytes: base.as_ref().map_or(0, |base| base.bytes),
            schedule_count: base.as_ref().map_or(0, |base| base.schedules.len()),
            base,
            ..TurnEffects::default()
        }
    }

    /// Whether the turn has changed nothing.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
            && self.schedules.is_empty()
            && self.fetches.is_empty()
            && self.events.is_none()
            && self.tasks.is_none()
            && self.sockets.is_none()
            && self.webhooks.is_empty()
            && self.row.is_none()
            && !self.deletes
    }

    /// Sends a message `delay_ms` after `now_ms`.
    pub fn send(&mut self, message: Arc<Message>, delay_ms: u64, now_ms: u64) -> Result<(), CallFailure> {
        let (due_ms, _) = Timing::After(delay_ms).start(now_ms)?;
        let committed = self.base.as_ref().map_or(0, |base| base.pending_messages());
        if committed + self.messages.len() >= OUTBOX_LIMIT {
            let detail = format!("the grain's outbox is full ({OUTBOX_LIMIT} pending messages): retry later");
            return Err(CallFailure::before(Code::OutboxFull, detail));
        }
        self.check_size(&message, 0)?;
        self.bytes += message.cost();
        self.messages.push(((delay_ms > 0).then_some(due_ms), message));
        Ok(())
    }

    /// Sets the schedule of this name.
    pub fn schedule(&mut self, name: &str, timing: Timing, message: Message, now_ms: u64) -> Result<(), CallFailure> {
        if !(1..=SCHEDULE_NAME_LIMIT).contains(&name.len()) {
            let length = name.len();
            let detail = format!("the schedule's name has {length} bytes: expected 1 to {SCHEDULE_NAME_LIMIT}");
            return Err(CallFailure::before(Code::BadSchedule, detail));
        }
        let (next_ms, repeat) = timing.start(now_ms)?;
        let replaced = self.find(name).map(|old| old.message.cost());
        if replaced.is_none() && self.schedule_count >= SCHEDULE_LIMIT {
            let detail =
                format!("the grain already has {SCHEDULE_LIMIT} schedules: cancel one, or use delayed messages");
            return Err(CallFailure::before(Code::TooManySchedules, detail));
        }
        self.check_size(&message, replaced.unwrap_or(0))?;
        let schedule = Schedule {
            number: 0,
            next_ms,
            repeat,
            message: Arc::new(message),
            traps: 0,
            retry_ms: None,
        };
        self.replace(name, Some(schedule));
        Ok(())
    }

    /// Cancels a schedule and returns whether it existed.
    pub fn cancel(&mut self, name: &str) -> bool {
        let exists = self.find(name).is_some();
        if exists {
            self.replace(name, None);
        }
        exists
    }

    /// The row that was committed when the turn began.
    pub fn committed_row(&self) -> Option<&Arc<Row>> {
        self.base.as_ref()?.row.as_ref()
    }

    /// Makes the turn's commit delete the grain.
    pub fn delete_self(&mut self) {
        self.deletes = true;
    }

    /// Whether the turn's commit deletes the grain.
    pub fn deletes(&self) -> bool {
        self.deletes
    }

    /// All schedules, including this turn's changes.
    pub fn schedules(&self) -> BTreeMap<&str, &Schedule> {
        let committed = self.base.iter().flat_map(|base| base.schedules.keys());
        let names = committed.chain(self.schedules.keys());
        names.filter_map(|name| Some((&**name, self.find(name)?))).collect()
    }

    pub(crate) fn replace(&mut self, name: &str, schedule: Option<Schedule>) {
        if let Some(cost) = self.find(name).map(|old| old.message.cost()) {
            self.bytes -= cost;
            self.schedule_count -= 1;
        }
        if let Some(new) = &schedule {
            self.bytes += new.message.cost();
            self.schedule_count += 1;
        }
        let is_committed = self.base.as_ref().is_some_and(|base| base.schedules.contains_key(name));
        if schedule.is_some() || is_committed {
            self.schedules.insert(name.into(), schedule.map(Arc::new));
        } else {
            // Otherwise a turn that sets and cancels in a loop would grow this map without a limit.
            self.schedules.remove(name);
        }
    }

    fn find(&self, name: &str) -> Option<&Schedule> {
        match self.schedules.get(name) {
            Some(changed) => changed.as_deref(),
            None => self.base.as_ref()?.schedules.get(name).map(|schedule| &**schedule),
        }
    }

    fn check_size(&self, message: &Message, freed: usize) -> Result<(), CallFailure> {
        check_arguments(message)?;
        if self.bytes - freed + message.cost() > OUTBOX_BYTE_LIMIT {
            let detail = format!("the grain's outbox is full ({OUTBOX_BYTE_LIMIT} bytes of messages and schedules)");
            return Err(CallFailure::before(Code::OutboxFull, detail));
        }
        Ok(())
    }
}

fn check_arguments(message: &Message) -> Result<(), CallFailure> {
    if message.args.len() > ARGUMENT_LIMIT {
        let bytes = message.args.len();
        let detail = format!("the arguments have {bytes} bytes: a message may carry at most {ARGUMENT_LIMIT}");
        return Err(CallFailure::before(Code::TooLarge, detail));
    }
    Ok(())
}
