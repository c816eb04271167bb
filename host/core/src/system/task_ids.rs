//! How messages refer to tasks and their waits.

use std::fmt;
use std::str::FromStr;

use super::encoding::{Encoding, fields};
use crate::codec::{DecodeError, Reader};

/// The method of a message that ends a wait. Its arguments are an encoded [`TaskResult`](super::TaskResult).
pub const REPLY: &str = "#reply";
/// The method of a message that cancels the task which a wait has started.
pub const CANCEL: &str = "#cancel";
/// The method of a message that cancels any task. Its arguments name that as `task`, unless it is the grain's workflow.
pub const CANCEL_TASK: &str = "#cancel-task";
/// The method under which a guest runs steps and polls.
pub const TASK_METHOD: &str = "#task";

/// Identifies a task within its grain. Random, so that no deletion or restore makes one come again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskId(pub u64);

/// Identifies a wait within its grain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaitId {
    /// The task that waits.
    pub task: TaskId,
    /// The guest's number plus [`Progress::wait_base`](super::Progress::wait_base). 0 stands for the task itself.
    pub number: u64,
}
fields!(WaitId: task, number);

impl TaskId {
    /// Has the signals of a workflow, which any of its tasks may take.
    pub const ANY: TaskId = TaskId(0);
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for TaskId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<TaskId, &'static str> {
        let is_hex = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let id = u64::from_str_radix(text, 16).ok().filter(|_| is_hex);
        id.map(TaskId).ok_or("a task's ID has 16 hexadecimal digits")
    }
}

impl Encoding for TaskId {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0.to_le_bytes());
    }

    fn take(reader: &mut Reader<'_>) -> Result<TaskId, DecodeError> {
        reader.array().map(u64::from_le_bytes).map(TaskId)
    }
}
