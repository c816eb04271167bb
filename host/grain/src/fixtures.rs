//! Effects that the tests of the ledger and of the activation both start from.

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_core::id::{GrainKey, GrainName, GrainType, RequestId, Revision};
use granary_core::system::{Fetch, Message, REPLY, Task, TaskId, Wait, WaitId, WaitKind};

use crate::staged::TurnEffects;

pub(crate) fn message(reply_to: Option<WaitId>) -> Message {
    Message {
        target: GrainName::new(GrainType::new("a").unwrap(), GrainKey::new("b").unwrap()),
        method: REPLY.into(),
        args: Box::default(),
        revision: Revision(1),
        request: RequestId([0; 16]),
        span: None,
        on_behalf_of: None,
        reply_to,
        nonce: 0,
        attempt: None,
    }
}

/// A task that no caller waits for.
pub(crate) fn task() -> Task {
    Task {
        call: Arc::new(message(None)),
        first_call: None,
        callers: Vec::new(),
        created_ms: 0,
        retention_ms: 1000,
        is_workflow: false,
        run: None,
    }
}

/// Starts a task that makes a request. Returns it with the request's number.
pub(crate) fn start_fetching(turn: &mut TurnEffects) -> (TaskId, u64) {
    let task = turn.create_task(task(), None).unwrap().0;
    turn.begin_step(task, Revision(1), 0).unwrap();
    let id = turn.wait_id(1).unwrap();
    let fetch = Fetch {
        origin: "https://a.example".into(),
        head: Box::default(),
        body: Box::default(),
        callback: message(Some(id)),
        result_param: Arc::default(),
    };
    let number = turn.fetch(fetch).unwrap();
    let wait = Wait {
        number,
        ..Wait::new(WaitKind::Fetch, 0)
    };
    turn.end_step(vec![(id, wait)], BTreeSet::new(), None).unwrap();
    (task, number)
}
