//! Checks the events that a turn publishes.
//!
//! **Not here:** their limits (`granary_core::system`), and their way to subscribers (`streams`).

use granary_core::api::{CallFailure, Code};
use granary_core::system::Cursor;
use granary_wasm::GuestEvent;

use super::Recorder;
use crate::activation::hub::json_line;

impl Recorder {
    pub(in crate::activation::jobs) fn publish(&self, event: GuestEvent<'_>) -> Result<(), CallFailure> {
        let invalid = |error| CallFailure::before(Code::BadArguments, format!("the event is not JSON: {error}"));
        let json = json_line(event.json).map_err(invalid)?.into();
        if event.is_ephemeral {
            return self.lock().publish_ephemeral(event.topic, json);
        }
        self.check_commits()?;
        self.lock().publish(event.topic, json)
    }

    pub(in crate::activation::jobs) fn cursor(&self, topic: &str) -> Cursor {
        self.lock().cursor(topic)
    }
}
