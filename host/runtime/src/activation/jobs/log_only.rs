//! The host of a guest that may log and read its configuration, and do nothing else outside of its memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use granary_core::api::Code;
use granary_core::guest::{GuestCall, GuestCallError, LogLevel, LogSource, Replies, TurnHost};
use granary_core::id::{GrainName, RequestId};

use crate::activation::Records;
use crate::type_config::{TypeConfig, TypeConfigs};

pub(super) struct LogOnly {
    pub(super) grain: GrainName,
    pub(super) id: RequestId,
    pub(super) records: Arc<Records>,
    pub(super) config: Arc<TypeConfig>,
    pub(super) configs: Arc<TypeConfigs>,
    /// How long the guest may wait.
    pub(super) until: Instant,
    /// The failure of the guest's calls to other grains.
    pub(super) refusal: (Code, &'static str),
}

impl TurnHost for LogOnly {
    fn invoke(self: Arc<Self>, calls: Vec<GuestCall>) -> Replies {
        Box::pin(async move {
            let (code, message) = self.refusal;
            let refused = |_| {
                Err(GuestCallError {
                    code: code.as_str().to_owned(),
                    message: message.to_owned(),
                    error: None,
                })
            };
            calls.into_iter().map(refused).collect()
        })
    }

    fn config(&self, name: &str) -> Option<String> {
        self.config.values.get(name).cloned()
    }

    fn secret_key(&self, name: &str) -> Result<Vec<u8>, String> {
        self.configs.secret_key(&self.grain.kind, &self.config, name)
    }

    fn time_left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    fn log(&self, level: LogLevel, source: LogSource, message: &str) {
        self.records.write(&self.grain, self.id, level, source, message);
    }
}
