//! When a reply leaves, and what a repeated call gets.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::Lsn;
use granary_core::idempotency::{Mismatch, companion, look_up};
use granary_core::message::{Caller, Once, Reply, Request, RestsOn, Token};
use granary_core::reply_table::{
    BYTE_LIMIT, CLIENT_LIMIT, ENTRY_LIMIT, NoRoom, Outcome, REPLY_LIMIT, StoredReply, TableTime,
};

use super::pipeline::Pending;
use super::{Activation, Now, Output, Phase};

impl Activation {
    /// Answers a repeated call from its stored reply. Returns whether the grain had one.
    pub(super) fn repeat(&mut self, now: Now, request: &Request, out: &mut Vec<Output>) -> bool {
        let Some(once) = &request.once else { return false };
        let Some(found) = look_up(&self.replies, once, &request.work, self.table_time(now.time)) else {
            return false;
        };
        let result = match found.map(|stored| stored.outcome.clone()) {
            Err(Mismatch) => {
                let detail = "this idempotency-key was used with a different method, arguments or delay: use a new key";
                Err(CallFailure::before(Code::IdempotencyMismatch, detail))
            }
            Ok(Some(outcome)) => outcome.into_result(),
            Ok(None) => Err(CallFailure {
                committed: Committed::Yes,
                ..CallFailure::before(
                    Code::ReplyNotKept,
                    format!("the call was committed, but its reply exceeded {REPLY_LIMIT} bytes and was not stored"),
                )
            }),
        };
        let whom = (Some(request.token), request.caller);
        self.answer(now, whom, result, RestsOn::State, 0, out);
        true
    }

    /// Checks that the table has room for this call's reply. Without room the call isn't begun: a repeat could run it
    /// again.
    pub(super) fn room_for_reply(&self, now: Now, request: &Request) -> Result<(), CallFailure> {
        let Some(once) = request.once.filter(|_| request.may_commit()) else {
            return Ok(());
        };
        let full = |detail: String| Err(CallFailure::before(Code::IdempotencyFull, detail));
        let window = self.reply_clock.unwrap_or_default().window();
        match self.replies.room(once.client, self.table_time(now.time)) {
            Ok(()) => Ok(()),
            Err(NoRoom::Table) => full(format!(
                "the grain's idempotency table is full ({ENTRY_LIMIT} replies or {BYTE_LIMIT} bytes, each \
                 stored for {window}): retry later, or without an idempotency-key"
            )),
            Err(NoRoom::Client) => full(format!(
                "the grain's idempotency table is full for this caller ({CLIENT_LIMIT} replies or its share of \
                 {BYTE_LIMIT} bytes, each stored for {window}): retry later, or without an idempotency-key"
            )),
        }
    }

    /// Replies of a `volatile` grain that no commit holds yet and that are still kept.
    pub(super) fn unsaved_replies(&mut self) -> Vec<Arc<StoredReply>> {
        let count = self.unsaved.take().unwrap_or(0);
        self.replies.last(count).cloned().collect()
    }

    /// Answers at once, or when the horizon is durable. `bytes` of the turn's commit wait with the answer.
    pub(super) fn answer(
        &mut self,
        now: Now,
        (token, caller): (Option<Token>, Caller),
        result: Result<Vec<u8>, CallFailure>,
        rests_on: RestsOn,
        bytes: usize,
        out: &mut Vec<Output>,
    ) {
        self.send_reply(now, (token, caller), self.reply_with(result, rests_on), bytes, out);
    }

    pub(super) fn reply_with(&self, result: Result<Vec<u8>, CallFailure>, rests_on: RestsOn) -> Reply {
        Reply {
            result,
            seq: self.seq,
            revision: self.revision,
            durability: self.durability,
            rests_on,
            by: None,
        }
    }

    pub(super) fn send_reply(
        &mut self,
        now: Now,
        (token, caller): (Option<Token>, Caller),
        reply: Reply,
        bytes: usize,
        out: &mut Vec<Output>,
    ) {
        let horizon = self.horizon;
        let is_durable = horizon <= now.durable && !now.is_speculative;
        let mut answer = token.map(|token| (token, reply));
        if (caller == Caller::Grain || is_durable)
            && let Some((token, reply)) = answer.take()
        {
            out.push(Output::Answer { token, reply, horizon });
        }
        if !is_durable && (answer.is_some() || bytes > 0) {
            self.pipeline.push(Pending {
                place: horizon,
                bytes,
                answer,
            });
            self.ask_for_verdict(now, out);
        }
    }

    /// Sends the replies whose commits are durable now.
    pub(super) fn release(&mut self, now: Now, out: &mut Vec<Output>) {
        while !now.is_speculative
            && let Some(pending) = self.pipeline.pop(now.durable)
        {
            if let Some((token, reply)) = pending.answer {
                out.push(Output::Answer {
                    token,
                    reply,
                    horizon: pending.place,
                });
            }
        }
    }

    pub(super) fn withdraw(&mut self, now: Now, token: Token, out: &mut Vec<Output>) {
        self.withdraw_from_transactions(now, token, out);
        if let Some(request) = self.mailbox.remove(now, token) {
            self.forget_call(request.once);
            let mut failure = CallFailure::deadline(Committed::No);
            if let Some(holder) = self.holder() {
                failure.detail += &format!(
                    ". The grain is held by `{}` of the type `{}`",
                    holder.method, holder.root.kind
                );
            }
            self.fail(token, failure, out);
            return;
        }
        let is_mine = match &mut self.phase {
            Phase::Running(running) | Phase::Committing(running, ..) if running.token == Some(token) => {
                running.token = None;
                true
            }
            Phase::Upgrading(order) if order.asked.is_some_and(|(asked, _)| asked == token) => {
                order.asked = None;
                true
            }
            _ => self.pipeline.withdraw(token),
        };
        if is_mine {
            self.fail(token, CallFailure::deadline(Committed::Unknown), out);
        }
    }

    pub(super) fn cancel(&mut self, now: Now, token: Token, out: &mut Vec<Output>) {
        if let Some(request) = self.mailbox.remove(now, token) {
            self.forget_call(request.once);
            let detail = "call cycle: the grain is directly or indirectly waiting for its caller";
            self.refuse(now, &request, CallFailure::before(Code::Deadlock, detail), out);
        }
    }

    /// Refuses a request that has not run. If the stored replies are loaded, a keyed write gets its own instead, or a
    /// failure that rests on there being none: only then may its caller conclude that the call never committed.
    pub(super) fn refuse(&mut self, now: Now, request: &Request, failure: CallFailure, out: &mut Vec<Output>) {
        let has_replies = self.reply_clock.is_some();
        let rests_on_state = request.once.is_some() && request.may_commit() || failure.code == Code::PreconditionFailed;
        if !(has_replies && rests_on_state) {
            self.fail(request.token, failure, out);
        } else if !self.repeat(now, request, out) {
            let whom = (Some(request.token), request.caller);
            self.answer(now, whom, Err(failure), RestsOn::State, 0, out);
        }
    }

    /// Answers with a failure that reveals nothing of the grain's state: needs no waiting.
    pub(super) fn fail(&self, token: Token, failure: CallFailure, out: &mut Vec<Output>) {
        let reply = self.reply_with(Err(failure), RestsOn::Nothing);
        out.push(Output::Answer {
            token,
            reply,
            horizon: Lsn(0),
        });
    }

    pub(super) fn forget_call(&mut self, once: Option<Once>) {
        if let Some(once) = once {
            self.at_work.remove(&once.call);
        }
    }
}

/// The entries for a repeat of this call, without the outcome when that's too long.
pub(super) fn stored_replies(once: Once, at: TableTime, outcome: &Outcome) -> Vec<Arc<StoredReply>> {
    let mut stored = StoredReply {
        call: once.call,
        fingerprint: once.fingerprint,
        client: once.client,
        at,
        outcome: Some(outcome.clone()),
    };
    if stored.cost() > REPLY_LIMIT {
        // A missing outcome would say that the call has committed.
        stored.outcome = match outcome {
            Outcome::Undone { status, .. } => Some(Outcome::Undone {
                error: None,
                message: format!(
                    "the call has failed with an error of more than {REPLY_LIMIT} bytes, which was not stored"
                ),
                status: *status,
            }),
            _ => None,
        };
    }
    [stored].into_iter().chain(companion(&once, at)).map(Arc::new).collect()
}
