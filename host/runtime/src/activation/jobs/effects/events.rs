//! Checks the events that a turn publishes.
//!
//! **Not here:** their limits (`granary_core::system`), and their way to subscribers (`streams`).

use granary_core::api::{CallFailure, Code};
use granary_core::guest::GuestEvent;
use granary_core::system::Cursor;

use super::Recorder;
use crate::activation::hub::json_line;

impl Recorder {
    pub(in crate::activation::jobs) fn publish(&self, event: GuestEvent<'_>) -> Result<(), CallFailure> {
        self.check_topic(event.topic)?;
        let invalid = |error| CallFailure::before(Code::BadArguments, format!("the event is not JSON: {error}"));
        let json = json_line(event.json).map_err(invalid)?.into();
        if event.is_ephemeral {
            return self.lock().publish_ephemeral(event.topic, json);
        }
        self.check_commits()?;
        self.lock().publish(event.topic, json)
    }

    /// Nobody could subscribe to a topic that is not declared, so its name is probably misspelt.
    pub(super) fn check_topic(&self, topic: &str) -> Result<(), CallFailure> {
        self.running.contract.topic(topic).map(drop).ok_or_else(|| {
            let detail = format!("the type declares no such topic: add `#[topic(\"{topic:.128}\")]` below `#[grain]`");
            CallFailure::before(Code::BadTopic, detail)
        })
    }

    pub(in crate::activation::jobs) fn cursor(&self, topic: &str) -> Cursor {
        self.lock().cursor(topic)
    }
}
