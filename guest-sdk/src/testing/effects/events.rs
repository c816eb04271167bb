//! Published events on the test host.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;

use crate::effects::EffectError;
use crate::testing::Host;
use crate::testing::name::GrainName;
use crate::{Grain, RawCall};

// The limit of a real host.
const EVENT_BYTES: usize = 256 << 10;

#[derive(Debug, Clone)]
pub(super) struct Event {
    pub(super) topic: String,
    json: Vec<u8>,
    is_ephemeral: bool,
}

/// The events of committed turns.
#[derive(Debug, Default)]
pub(super) struct Published {
    /// Those that the test has not taken yet.
    events: BTreeMap<GrainName, Vec<Event>>,
    /// How many durable events each topic has had.
    offsets: BTreeMap<GrainName, BTreeMap<String, usize>>,
}

impl Event {
    pub(super) fn new(topic: &str, json: &[u8], is_ephemeral: bool) -> Result<Self, EffectError> {
        if json.len() > EVENT_BYTES {
            return Err(EffectError::new("too_large", "the event exceeds 256 KiB"));
        }
        Ok(Self {
            topic: topic.to_owned(),
            json: json.to_vec(),
            is_ephemeral,
        })
    }
}

impl Published {
    pub(super) fn commit(&mut self, grain: &GrainName, events: Vec<Event>, deletes: bool) {
        for event in events {
            if !event.is_ephemeral {
                let offsets = self.offsets.entry(grain.clone()).or_default();
                *offsets.entry(event.topic.clone()).or_default() += 1;
            }
            self.events.entry(grain.clone()).or_default().push(event);
        }
        if deletes {
            self.offsets.remove(grain);
        }
    }

    pub(super) fn cursor(&self, grain: &GrainName, topic: &str, staged: &[Event]) -> String {
        let committed = self.offsets.get(grain).and_then(|offsets| offsets.get(topic));
        let staged = staged
            .iter()
            .filter(|event| !event.is_ephemeral && event.topic == topic);
        match committed.unwrap_or(&0) + staged.count() {
            0 => "start".to_owned(),
            offset => format!("0000000000000001-{offset}"),
        }
    }
}

impl Host {
    /// Runs a grain's [`#[on_join]`](macro@crate::on_join) method as if this user had connected, and then
    /// [settles](Self::settle).
    ///
    /// # Panics
    /// If the type has no such method.
    pub fn join<G: Grain>(&self, key: &str, user: &str) {
        self.run_hook(&GrainName::new::<G>(key), "join", user);
    }

    /// Like [`Host::join`], for `#[on_leave]`.
    ///
    /// # Panics
    /// If the type has no such method.
    pub fn leave<G: Grain>(&self, key: &str, user: &str) {
        self.run_hook(&GrainName::new::<G>(key), "leave", user);
    }

    fn run_hook(&self, grain: &GrainName, presence: &str, user: &str) {
        let catalog = &self.place().catalog;
        let description = catalog.description(grain).unwrap_or_else(|error| panic!("{error}"));
        let hook = description
            .methods
            .iter()
            .find(|method| method.presence == Some(presence));
        let hook = hook.unwrap_or_else(|| panic!("{grain} has no `#[on_{presence}]` method"));
        let call = RawCall {
            grain_type: grain.grain_type.clone(),
            key: grain.key.clone(),
            method: hook.name.to_owned(),
            args: serde_json::to_vec(&[user]).expect("a string is JSON"),
        };
        let message = catalog.message(&call, 0).unwrap_or_else(|error| panic!("{error}"));
        catalog.known().agenda.enqueue(Some(grain), message);
        self.settle();
    }

    /// Returns and clears the events that a grain has published to a topic. As for a subscriber, durable and ephemeral
    /// events appear in order, and those of a turn that panicked do not. See [`#[topic]`](macro@crate::topic) for an
    /// example.
    ///
    /// # Panics
    /// If an event cannot be deserialized as `T`.
    pub fn take_events<G: Grain, T: DeserializeOwned>(&self, key: &str, topic: &str) -> Vec<T> {
        let grain = GrainName::new::<G>(key);
        let taken: Vec<Event> = {
            let mut known = self.place().catalog.known();
            let events = known.agenda.published.events.entry(grain).or_default();
            events.extract_if(.., |event| event.topic == topic).collect()
        };
        let parse = |event: Event| {
            serde_json::from_slice(&event.json).unwrap_or_else(|error| panic!("an event of `{topic}`: {error}"))
        };
        taken.into_iter().map(parse).collect()
    }
}
