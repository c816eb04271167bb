//! The schedules that a running turn sets and cancels.

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::system::{Message, SCHEDULE_LIMIT, SCHEDULE_NAME_LIMIT, Schedule, Timing};

use super::timing;
use crate::staged::TurnEffects;

impl TurnEffects {
    /// Sets the schedule of this name.
    pub fn schedule(&mut self, name: &str, timing: Timing, message: Message, now_ms: u64) -> Result<(), CallFailure> {
        if !(1..=SCHEDULE_NAME_LIMIT).contains(&name.len()) {
            let length = name.len();
            let detail = format!("the schedule's name has {length} bytes: expected 1 to {SCHEDULE_NAME_LIMIT}");
            return Err(CallFailure::before(Code::BadSchedule, detail));
        }
        let (next_ms, repeat) = timing::first_run(timing, now_ms)?;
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
}
