//! The clients of transactions: they draw plans, and tell the oracle what they have heard.

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::message::Work;
use granary_core::system::TransactionVerb;

use super::Sim;
use super::plans::{ACCOUNTS, Ending, Method, Outcome, Place, Plan};
use super::routing::CALL_MS;

const MEMBERS: u64 = 4;
const NAMES: u64 = 6;
/// Without faults, only a request that would wait forever takes this long.
const FINISH_MS: u64 = 15_000;
/// How often a client sends a request with an idempotency key.
const ATTEMPTS: usize = 3;

impl Sim {
    /// One step of a client under faults.
    pub(super) async fn transact(&self) {
        let plan = match self.below(20) {
            0 => {
                return drop(
                    self.ask(self.any_host(), Place::Temporary.grain(), Work::Delete, None)
                        .await,
                );
            }
            1 => self.any_relay(),
            _ => self.any_request(),
        };
        // Short deadlines pass in the middle of calls and votes.
        let ms = if self.percent(60) { 5 + self.below(300) } else { CALL_MS };
        let may_have_key = !plan.method.is_read() && plan.method != Method::Relay;
        if !may_have_key || self.lock().oracle.transactions.deletes_types || self.percent(50) {
            return drop(self.submit(self.any_host(), plan, ms).await);
        }
        let plan = self.numbered(plan);
        for _ in 0..ATTEMPTS {
            let result = self.attempt(self.any_host(), &plan, plan.request, ms).await;
            // An application error is stored, so even a repeat must not commit. Any other failure speaks only for the past.
            if result
                .as_ref()
                .is_err_and(|it| it.code == Code::GuestError && it.committed == Committed::No)
            {
                self.lock().oracle.transactions.refused.extend(plan.request);
            }
            if result.is_ok() && self.percent(70) {
                return;
            }
        }
    }

    /// Loses one step of the commit protocol for a while, so that other faults meet grains that wait for it.
    pub(super) async fn lose_any_verb(&self) {
        use TransactionVerb::{Abort, Commit, IsRunning, Outcome, Prepare, Release};
        let verb = [Prepare, Release, Commit, Commit, Abort, IsRunning, Outcome][self.below(7) as usize];
        self.lock().conditions.lost_verbs = vec![verb];
        self.sleep_up_to(500).await;
        self.lock().conditions.lost_verbs.clear();
    }

    /// Makes a request that only its own plan may fail.
    pub(super) async fn finish(&self, at: usize, plan: Plan) {
        use Code::{Deadlock, Duplicate, EffectNotAllowed, GuestError, Trap};
        let limit = self.in_ms(FINISH_MS);
        let failure = self.submit(at, plan, 2 * FINISH_MS).await.err();
        let is_planned =
            |it: &CallFailure| matches!(it.code, GuestError | Trap | Deadlock | Duplicate | EffectNotAllowed);
        let has_finished = self.now() < limit && failure.as_ref().is_none_or(is_planned);
        self.expect(has_finished, &format!("every request finishes: {failure:?}"));
    }

    /// Makes a request without an idempotency key.
    pub(super) async fn submit(&self, at: usize, plan: Plan, ms: u64) -> Result<(), CallFailure> {
        let plan = self.numbered(plan);
        let result = self.attempt(at, &plan, None, ms).await;
        if result.as_ref().is_err_and(|it| it.committed == Committed::No) {
            self.count("transaction", "refused");
            self.lock().oracle.transactions.refused.extend(plan.request);
        }
        result
    }

    async fn attempt(&self, at: usize, plan: &Plan, key: Option<u64>, ms: u64) -> Result<(), CallFailure> {
        self.lock().note(|| format!("host {at} gets {plan:?}"));
        let work = Work::Call {
            method: plan.method.name().into(),
            args: plan.args().to_string().into_bytes(),
            read: plan.method.is_read(),
            revision: Default::default(),
        };
        let result = self.ask_within(ms, at, plan.place.grain(), work, key).await;
        let mut world = self.lock();
        world.note(|| format!("request {:?} ends with {:?}", plan.request, result.as_ref().map(drop)));
        result.map(|result| world.acknowledged(plan, &Outcome::parse(&result)))
    }

    /// Makes a plan the first method of a request.
    pub(super) fn numbered(&self, plan: Plan) -> Plan {
        Plan {
            request: Some(self.lock().next_number()),
            ..plan
        }
    }

    pub(super) fn any_request(&self) -> Plan {
        let root = self.below(ACCOUNTS);
        let other = (root + 1 + self.below(ACCOUNTS - 1)) % ACCOUNTS;
        match self.below(12) {
            0 | 1 => Plan::audit(root).pausing(self.below(10)),
            2 => Method::Write
                .on(root)
                .then([Method::Read.on(other)])
                .then([Method::Write.on(other)])
                .pausing(self.below(10)),
            3 => Method::WriteSerializably.on(root).then([Method::Read.on(other)]),
            4 => Method::Write.on(root).then([Method::Write.on(other)]),
            _ => self.any_tree(&[], true),
        }
    }

    /// A non-atomic method that makes two requests.
    pub(super) fn any_relay(&self) -> Plan {
        let relay = Method::Relay.on(self.below(ACCOUNTS));
        let [first, second] = [(); 2].map(|()| self.numbered(self.any_request()));
        relay.then([first]).then([second])
    }

    /// A method that the grains of `chain` wait for.
    fn any_tree(&self, chain: &[Place], may_write: bool) -> Plan {
        let place = match self.below(10) {
            0 => Place::Temporary,
            1 | 2 if may_write && !chain.is_empty() => return self.any_rename(),
            _ => Place::Account(self.below(ACCOUNTS)),
        };
        if chain.contains(&place) && self.percent(90) {
            return self.any_tree(chain, may_write);
        }
        let mut plan = match self.below(if may_write { 16 } else { 4 }) {
            0 => Method::Audit,
            1..=3 => Method::Read,
            4 | 5 => Method::WriteSerializably,
            _ => Method::Write,
        }
        .at(place);
        let (writes, chain) = (!plan.method.is_read(), [chain, &[place]].concat());
        let groups = match chain.len() {
            1 => 1 + self.below(3),
            2 => self.below(2),
            _ => 0,
        };
        for _ in 0..groups {
            plan = plan.then((0..=self.below(4) / 3).map(|_| self.any_tree(&chain, writes)));
        }
        plan.ending = match self.below(20) {
            0 | 1 => Ending::Error,
            2 if chain.len() > 1 => Ending::Trap,
            3..=9 if writes && !place.is_lasting() => Ending::Deletion,
            _ => Ending::Value,
        };
        let sends = writes && self.percent(8) && !self.lock().oracle.transactions.deletes_types;
        (plan.message, plan.catches) = (sends.then(|| Box::new(self.any_message())), self.percent(75));
        plan
    }

    fn any_rename(&self) -> Plan {
        let plan = Plan::rename(self.below(MEMBERS), &format!("n{}", self.below(NAMES)));
        Plan {
            ending: if self.percent(15) {
                Ending::Deletion
            } else {
                Ending::Value
            },
            ..plan
        }
    }

    /// A transfer that cannot fail, and so has to commit.
    fn any_message(&self) -> Plan {
        let root = self.below(ACCOUNTS);
        let plan = self.numbered(Method::Write.on(root).then([Method::Write.on((root + 1) % ACCOUNTS)]));
        self.lock().oracle.transactions.messages.extend(plan.request);
        plan
    }
}
