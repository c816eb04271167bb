//! A root's decisions on their way to the participants, and the replies that wait for that.

use std::collections::BTreeMap;

use granary_core::id::{CallId, Seq};
use granary_core::message::{Caller, Reply, Token};
use granary_core::system::{Edit, TransactionVerb};
use granary_core::time::Time;

use super::messages::TransactionMessage;
use crate::ledger::Ledger;
use crate::rules::Rule;

/// A participant that is back asks by itself, so this only has to end the decision's storage.
const RESEND_NANOS: u64 = 1_000_000_000;

#[derive(Debug, Default)]
pub(crate) struct Decisions {
    /// When to send each decision that is neither applied nor on its way.
    unsent: BTreeMap<CallId, Time>,
    /// A caller hears of its commit after the participants, so that its next lookup, query or export sees all of it.
    pub(crate) replies: BTreeMap<CallId, (Token, Caller, Reply)>,
}

impl Decisions {
    pub(crate) fn is_empty(&self) -> bool {
        self.unsent.is_empty() && self.replies.is_empty()
    }

    pub(crate) fn send_now(&mut self, id: CallId) {
        self.unsent.insert(id, Time(0));
    }

    pub(crate) fn send_later(&mut self, id: CallId, now: Time) {
        self.unsent.insert(id, now.plus_nanos(RESEND_NANOS));
    }

    pub(crate) fn next_at(&self) -> Option<Time> {
        self.unsent.values().min().copied()
    }

    /// The decisions to send now. All are in commits up to `seq`.
    pub(crate) fn take_due(&mut self, ledger: &Ledger, seq: Seq, now: Time) -> Vec<TransactionMessage> {
        let outgoing = |(id, _)| {
            Some(TransactionMessage {
                id,
                verb: TransactionVerb::Commit,
                grains: ledger.state()?.decisions.get(&id)?.clone(),
                after: Rule::DurableDecision.holds().then_some(seq),
            })
        };
        self.unsent
            .extract_if(.., |_, at| *at <= now)
            .filter_map(outgoing)
            .collect()
    }
}

/// Has the next commit drop the decisions that all participants have applied.
pub(crate) fn remove_applied(ledger: &mut Ledger) {
    for id in std::mem::take(&mut ledger.applied) {
        ledger.edit(Edit::Decision(id, None));
    }
}
