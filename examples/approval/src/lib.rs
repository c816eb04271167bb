//! A workflow: an expense report that waits up to a week for a manager's decision.
//!
//! `submit` is a durable task, so it survives crashes and restarts while it waits. Each report has its own grain, which
//! is deleted 30 days after the task has ended.

use std::time::Duration;

use granary_sdk::prelude::*;
use granary_sdk::tasks::{Task, WaitError};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const DAYS_TO_DECIDE: u32 = 7;
/// Smaller amounts need no decision.
const THRESHOLD_CENTS: u64 = 5_000;

/// One expense report for each key.
#[derive(Default, Serialize, Deserialize)]
pub struct Expense {
    days_waited: u32,
}

/// How a report has ended.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum Verdict {
    Approved,
    Rejected,
    Expired,
}

#[grain(name = "approval", workflow, delete_after = "30d")]
impl Expense {
    /// Submits the report, and returns the verdict once there is one.
    #[task]
    pub async fn submit(task: Task<Self>, cents: u64) -> Result<Verdict, WaitError> {
        if cents < THRESHOLD_CENTS {
            return Ok(Verdict::Approved);
        }
        for day in 1..=DAYS_TO_DECIDE {
            match task.timeout(DAY, task.signal::<bool>("decide")).await {
                Ok(approved) => {
                    return Ok(if approved? {
                        Verdict::Approved
                    } else {
                        Verdict::Rejected
                    });
                }
                Err(error) if error.is_timeout() => task.with(|expense| expense.days_waited = day),
                Err(error) => return Err(error),
            }
            log::info!("the report {} has waited for {day} days", task.key());
        }
        Ok(Verdict::Expired)
    }

    /// Passes the manager's decision to `submit`.
    #[signal]
    pub fn decide(&mut self, approved: bool) -> bool {
        approved
    }

    /// Returns for how many whole days the report has waited.
    #[read]
    pub fn days_waited(&self) -> u32 {
        self.days_waited
    }
}

granary_sdk::export!(Expense);

#[cfg(test)]
mod tests {
    use granary_sdk::testing::Host;

    use super::*;

    #[test]
    fn a_large_expense_waits_for_the_decision() {
        let host = Host::new().with::<Expense>();
        let task = host.start(host.prepare::<Expense>("trip").submit(80_000)).unwrap();
        host.advance(3 * DAY);
        assert_eq!(task.result(), None);
        assert_eq!(host.grain::<Expense>("trip").days_waited(), Ok(3));
        host.grain::<Expense>("trip").decide(false).unwrap();
        assert_eq!(task.result(), Some(Ok(Verdict::Rejected)));
    }

    #[test]
    fn a_report_without_a_decision_expires() {
        let host = Host::new().with::<Expense>();
        let task = host.start(host.prepare::<Expense>("trip").submit(80_000)).unwrap();
        host.advance(DAYS_TO_DECIDE * DAY);
        assert_eq!(task.result(), Some(Ok(Verdict::Expired)));
    }

    #[test]
    fn a_small_expense_is_approved_at_once() {
        let host = Host::new().with::<Expense>();
        let task = host.start(host.prepare::<Expense>("lunch").submit(1_200)).unwrap();
        assert_eq!(task.result(), Some(Ok(Verdict::Approved)));
    }
}
