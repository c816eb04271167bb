//! The one method of transactions, which follows a [`Plan`].

use granary_core::api::Code;
use granary_core::guest::GuestEffect;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::imports::{Imports, stop};
use super::{Instance, Stop};
use crate::grains::oracle::{Entry, Event};
use crate::grains::plans::{Ending, Method, Outcome, Plan, Read, Write};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::grains) struct Account {
    balance: i64,
    /// That of the last write.
    stamp: u64,
    /// What it has done since its last commit. As a part of the memory, this passes through savepoints and intents.
    pub(in crate::grains) journal: Vec<Entry>,
}

impl Account {
    pub(in crate::grains) fn take_events(&mut self) -> Vec<Event> {
        self.journal.drain(..).map(Event::Transaction).collect()
    }
}

impl Instance {
    pub(super) async fn follow(&mut self, host: &Imports, args: &Value) -> Result<Value, Stop> {
        let plan = Plan::deserialize(&args[0]).expect("the argument is a plan");
        let mut outcome = self.begin(&plan);
        if let Some(message) = &plan.message {
            host.send(&message.place.grain(), message.method.name(), &message.args(), 0)
                .await?;
            outcome.sent.extend(message.request);
        }
        for group in &plan.calls {
            self.sim.sleep_ms(plan.pause_ms).await;
            self.call_group(host, &plan, group, &mut outcome).await?;
        }
        self.sim.sleep_ms(plan.pause_ms).await;
        match plan.ending {
            Ending::Value => {}
            Ending::Error => return Err(Stop::declined()),
            Ending::Trap => return Err(Stop::Trap),
            Ending::Deletion => _ = host.effect(GuestEffect::DeleteSelf).await?,
        }
        outcome.ended = self.sim.lock().next_number();
        if let Some(request) = plan.request.filter(|_| !plan.method.is_read()) {
            // Before the root's own write, which it makes legal.
            self.memory
                .account
                .journal
                .insert(0, Entry::Decided(request, outcome.clone()));
        }
        Ok(json!(outcome))
    }

    /// Reads or writes the grain itself.
    fn begin(&mut self, plan: &Plan) -> Outcome {
        let (mut outcome, account, place) = (Outcome::default(), &mut self.memory.account, plan.place);
        let mut world = self.sim.lock();
        if plan.method.is_read() {
            outcome.reads.push(Read {
                place,
                stamp: account.stamp,
                floor: world.oracle.transactions.floor(place),
                balance: account.balance,
                is_serializable: false,
            });
            return outcome;
        }
        let (stamp, previous) = (world.next_number(), account.stamp);
        let write = Write { place, stamp, previous };
        world.note(|| format!("{write:?} runs, as the root of {:?}", plan.request));
        (account.stamp, account.balance) = (stamp, account.balance + plan.amount);
        account.journal.push(Entry::Written(write.clone()));
        outcome.writes.push(write);
        if plan.name.is_some() {
            (self.memory.name, self.memory.stamp) = (plan.name.clone(), stamp);
        }
        outcome
    }

    async fn call_group(
        &mut self,
        host: &Imports,
        plan: &Plan,
        group: &[Plan],
        outcome: &mut Outcome,
    ) -> Result<(), Stop> {
        let is_serializable = matches!(plan.method, Method::WriteSerializably | Method::Audit);
        for (result, call) in host.call_all(group).await.into_iter().zip(group) {
            match result {
                Ok(below) if plan.method == Method::Relay => self.sim.lock().acknowledged(call, &below),
                Ok(mut below) => {
                    self.memory.account.balance -= call.amount;
                    below
                        .reads
                        .iter_mut()
                        .for_each(|it| it.is_serializable |= is_serializable);
                    outcome.writes.append(&mut below.writes);
                    outcome.reads.append(&mut below.reads);
                    outcome.has_caught_transient |= below.has_caught_transient;
                    outcome.sent.append(&mut below.sent);
                }
                Err(error) if plan.catches => {
                    self.sim.count("transaction", "caught");
                    let is_transient = Code::from_word(&error.code).is_some_and(|code| code.is_retryable());
                    outcome.has_caught_transient |=
                        is_transient && error.code != "deadlock" && plan.method != Method::Relay;
                }
                Err(error) => return Err(stop(error)),
            }
        }
        Ok(())
    }
}
