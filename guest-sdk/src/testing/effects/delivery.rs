//! Runs what is due, when the test asks for it.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::access::Caller;
use crate::effects::{EffectError, FetchResult, Request, Schedule};
use crate::testing::Host;
use crate::testing::name::GrainName;
use crate::testing::turn::{self, Place};
use crate::{Grain, RawCall};

use super::Source;
use super::agenda::{DeadLetter, Due, Item, Owned};

/// As on a real host, which also waits between them.
const ATTEMPTS: usize = 5;
/// Ends a test whose grains answer each other forever.
const ROUNDS: usize = 100_000;

impl Host {
    /// Runs all messages, schedules and callbacks that are due, including those that they cause. The clock does not
    /// move.
    ///
    /// Effects stay pending until then, so a test can inspect the state in between. On a seeded host, messages from
    /// different senders or to different recipients can overtake each other.
    ///
    /// ```
    /// # use granary_sdk::prelude::*;
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # pub struct Counter { value: i64 }
    /// # #[grain]
    /// # impl Counter {
    /// #     pub fn add(&mut self, n: i64) -> i64 { self.value += n; self.value }
    /// # }
    /// let host = granary_sdk::testing::Host::new().with::<Counter>();
    /// let value = || host.state("alice", |counter: &Counter| counter.value);
    ///
    /// host.outside().send::<Counter>("alice").add(5).unwrap();
    /// assert_eq!(value(), None);
    /// host.settle();
    /// assert_eq!(value(), Some(5));
    /// ```
    ///
    /// # Panics
    /// If the grains never stop sending messages.
    pub fn settle(&self) {
        let place = self.place();
        for _ in 0..ROUNDS {
            let round = place.next_round();
            if round.is_empty() {
                return;
            }
            round.iter().for_each(|due| place.deliver(due));
        }
        panic!("messages are still pending after {ROUNDS} rounds of delivery: check for grains that send in a loop");
    }

    /// Advances the clock without running anything in between, as in an outage, and then [settles](Self::settle). A
    /// repeating schedule runs once for all the runs that it missed.
    pub fn jump(&self, time: Duration) {
        self.place().catalog.known().now += time;
        self.settle();
    }

    /// Acts as the HTTP server: [settles](Self::settle), passes each pending request to `server` in the order in which
    /// they were made, and runs the callbacks. See [`#[callback]`](macro@crate::callback) for an example.
    ///
    /// Returns the number of requests. Requests that the callbacks make wait for the next `respond`. A request that has
    /// no response when its timeout passes fails with `timeout`. Origins are not checked, and secrets appear by name.
    pub fn respond(&self, mut server: impl FnMut(&Request) -> FetchResult) -> usize {
        self.settle();
        let catalog = &self.place().catalog;
        let mut requests = Vec::new();
        for (grain, owned) in &catalog.known().agenda.owned {
            let pending = owned.requests.iter();
            requests.extend(pending.map(|(id, pending)| (*id, grain.clone(), Arc::clone(&pending.request))));
        }
        requests.sort_by_key(|(id, ..)| *id);
        for (id, grain, request) in &requests {
            // Without the lock: the server may call grains, which may cancel the request.
            let result = server(request);
            let mut known = catalog.known();
            let now_ms = known.now_ms();
            let owned = known.agenda.owned.get_mut(grain);
            if let Some(pending) = owned.and_then(|owned| owned.requests.get_mut(id)) {
                (pending.result, pending.due_ms) = (Some(result), now_ms);
            }
        }
        self.settle();
        requests.len()
    }

    /// Sets a value for [`Context::config`](crate::Context::config) in grains of type `G`.
    pub fn set_config<G: Grain>(&self, name: &str, value: &str) {
        let config = &mut self.place().catalog.known().agenda.config;
        config.insert((G::NAME.to_owned(), name.to_owned()), value.to_owned());
    }

    /// Returns a grain's schedules, sorted by name.
    pub fn schedules<G: Grain>(&self, key: &str) -> Vec<Schedule> {
        let known = self.place().catalog.known();
        let owned = known.agenda.owned.get(&GrainName::new::<G>(key));
        owned.map_or_else(Vec::new, Owned::list)
    }

    /// Returns the messages, scheduled runs and callbacks that could not be delivered, oldest first. Each either
    /// panicked five times or no longer matches its method.
    ///
    /// A panic during a delivery does not fail the test, so assert that this is empty.
    pub fn dead_letters(&self) -> Vec<DeadLetter> {
        self.place().catalog.known().agenda.dead_letters.clone()
    }

    /// Moves the clock to `end`, stopping at each time when something is due.
    pub(in crate::testing) fn run_until(&self, end: SystemTime) {
        loop {
            self.settle();
            let mut known = self.place().catalog.known();
            let next = known.agenda.next_due_ms();
            match next.and_then(|ms| UNIX_EPOCH.checked_add(Duration::from_millis(ms))) {
                Some(next) if next <= end => known.now = next,
                _ => return known.now = end,
            }
        }
    }
}

impl Place {
    /// All that is due. With a seed it is a random part of that, so that later messages can overtake the rest.
    fn next_round(&self) -> Vec<Due> {
        let known = self.catalog.known();
        let mut due = known.agenda.due(known.now_ms());
        drop(known);
        let is_seeded = self.resident.is_none();
        if is_seeded && !due.is_empty() {
            let choose = |limit| self.catalog.schedule.choose(limit);
            // Each entry means the first message of its route, so this keeps the order within a route.
            (1..due.len()).for_each(|last| due.swap(last, choose(last + 1)));
            due.truncate(1 + choose(due.len()));
        }
        due
    }

    fn deliver(&self, due: &Due) {
        let known = self.catalog.known();
        let now_ms = known.now_ms();
        let Some(item) = known.agenda.item(due, now_ms) else {
            return;
        };
        drop(known);
        let Err(EffectError { code, message }) = self.attempt(due, &item) else {
            return;
        };
        let agenda = &mut self.catalog.known().agenda;
        agenda.complete(due, now_ms);
        agenda.dead_letters.push(DeadLetter {
            args: item.call.named(),
            grain_type: item.grain.grain_type,
            key: item.grain.key,
            method: item.call.method,
            code,
            message,
        });
    }

    /// Runs the item's turn until it commits. Returns why it never will.
    fn attempt(&self, due: &Due, item: &Item) -> Result<(), EffectError> {
        let description = self.catalog.description(&item.grain)?;
        let request = turn::Request {
            id: item.id.clone(),
            call: RawCall {
                grain_type: item.grain.grain_type.clone(),
                key: item.grain.key.clone(),
                method: item.call.method.clone(),
                args: item.call.positional(&description, item.result.as_deref())?,
            },
            // Deduplicates the calls that an earlier attempt made.
            once: Some(item.id.clone()),
            depth: 1,
            source: Source::Agenda(due.clone()),
            caller: match due {
                Due::Message((Some(sender), _)) => sender.clone().into(),
                Due::Message((None, _)) => Caller::Service { name: None },
                Due::Schedule(_, name) => Caller::Schedule { name: name.clone() },
                Due::Callback(..) => Caller::Callback,
            },
        };
        let completed = || self.catalog.known().agenda.completed;
        let before = completed();
        let mut attempts = 0;
        loop {
            // The reply says too little: a method's `Err` is a delivery, and so is a turn whose reply was lost.
            let failure = match self.answer(&request) {
                Err(failure) if completed() == before => failure,
                _ => return Ok(()),
            };
            attempts += 1;
            if attempts == ATTEMPTS {
                return Err(EffectError::new(&failure.code, failure.message));
            }
        }
    }
}
