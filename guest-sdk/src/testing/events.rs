//! Published events and presence on the test host.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use granary_core::id::GrainName;
use granary_core::identity::Identity;
use granary_core::system::{Publication, SOCKET_TOPIC};
use granary_schema::description::Presence;
use serde::de::DeserializeOwned;

use crate::{Call, Grain};

use super::Host;
use super::client::name_of;
use super::errors::refusal;
use super::notebook::Notes;

impl Host {
    /// Runs a grain's [`#[on_join]`](macro@crate::on_join) method as if this user had connected, and then
    /// [settles](Self::settle).
    ///
    /// # Panics
    /// If the type has no such method.
    pub fn join<G: Grain>(&self, key: &str, user: &str) {
        self.run_hook::<G>(key, (Presence::Join, "on_join"), user);
    }

    /// Like [`Host::join`], for `#[on_leave]`.
    ///
    /// # Panics
    /// If the type has no such method.
    pub fn leave<G: Grain>(&self, key: &str, user: &str) {
        self.run_hook::<G>(key, (Presence::Leave, "on_leave"), user);
    }

    /// Like [`Host::join`], for `#[on_disconnect]` and the ID of a [connection](Host::connection).
    ///
    /// # Panics
    /// If the type has no such method.
    pub fn disconnect<G: Grain>(&self, key: &str, connection: &str) {
        self.run_hook::<G>(key, (Presence::Disconnect, "on_disconnect"), connection);
    }

    /// Sends the message that a change of presence would, so that a test need not alternate joins and leaves.
    fn run_hook<G: Grain>(&self, key: &str, (presence, attribute): (Presence, &str), user: &str) {
        let grain = name_of::<G>(key).expect("a key must be 1 to 1,024 bytes long");
        let current = self
            .local()
            .current(&grain.kind)
            .unwrap_or_else(|error| panic!("{}", refusal(error)));
        let hook = current.contract.description.presence_hook(presence);
        let hook = hook.unwrap_or_else(|| panic!("{grain} has no `#[{attribute}]` method"));
        let call = Call::<()>::new(G::NAME, key, &hook.name, &[user]);
        let sent = self
            .context_of(key, Identity::Grain(grain), None)
            .send_call(call, Duration::ZERO);
        sent.unwrap_or_else(|error| panic!("{error}"));
        self.settle();
    }

    /// Returns and clears the events that a grain has published to a topic. As for a subscriber, durable and ephemeral
    /// events appear in order, and those of a turn that panicked do not. See [`#[topic]`](macro@crate::topic) for an
    /// example.
    ///
    /// # Panics
    /// If an event cannot be deserialized as `T`.
    pub fn take_events<G: Grain, T: DeserializeOwned>(&self, key: &str, topic: &str) -> Vec<T> {
        let taken = name_of::<G>(key).map_or_else(Vec::new, |grain| {
            let mut notes = self.notes();
            let events = notes.events.entry(grain).or_default();
            events.extract_if(.., |(own, _)| **own == *topic).collect()
        });
        let parse = |(_, json): (_, Arc<str>)| {
            serde_json::from_str(&json).unwrap_or_else(|error| panic!("an event of `{topic}`: {error}"))
        };
        taken.into_iter().map(parse).collect()
    }
}

impl Notes {
    /// A publication lists durable and ephemeral events apart. The test gets them in the order of their turn.
    pub(super) fn note_publication(&mut self, grain: &GrainName, publication: &Publication) {
        let order = std::mem::take(&mut self.turn(grain).published);
        let runs = publication.runs.iter().filter(|(topic, _)| **topic != *SOCKET_TOPIC);
        let durable = runs.flat_map(|(topic, run)| run.events.iter().map(|event| (topic.clone(), event.clone())));
        let mut lists = [durable.collect(), VecDeque::from(publication.ephemeral.clone())];
        let events = self.events.entry(grain.clone()).or_default();
        for (topic, is_ephemeral) in order {
            let list = &mut lists[usize::from(is_ephemeral)];
            events.extend(
                list.iter()
                    .position(|(own, _)| *own == topic)
                    .and_then(|at| list.remove(at)),
            );
        }
        events.extend(lists.into_iter().flatten());
    }
}
