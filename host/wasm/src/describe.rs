//! Asks a module for its description of itself: bytes that should be JSON. Calls to other grains end it.
//!
//! **Not here:** what the description says, which the runtime crate parses.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use granary_core::guest::{GuestCall, GuestCallError, LogLevel, LogSource, Replies, TurnFailure, TurnHost};

use super::engine::Engine;
use super::failure::StartError;
use super::instance::Instance;
use super::module::Module;

/// Why a module's description can't be had.
#[derive(Debug)]
pub enum DescribeError {
    /// No instance could be made.
    Start(StartError),
    /// `describe` failed.
    Failure(DescribeFailure),
}

/// How `describe` failed.
#[derive(Clone, Debug)]
pub struct DescribeFailure {
    /// The failure.
    pub failure: TurnFailure,
    /// The last lines that the guest wrote before: a panic's message is among them.
    pub output: Vec<String>,
}

impl std::fmt::Display for DescribeError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            DescribeError::Start(error) => error.fmt(f),
            DescribeError::Failure(DescribeFailure { failure, output }) => {
                let told = format!("the module's `describe` export failed: {failure}");
                f.write_str(&told)?;
                // A trap says itself what the guest said last.
                let more: Vec<&str> = output
                    .iter()
                    .map(String::as_str)
                    .filter(|line| !told.contains(line))
                    .collect();
                if more.is_empty() {
                    return Ok(());
                }
                write!(f, "; guest output: {}", more.join(" / "))
            }
        }
    }
}

impl std::error::Error for DescribeError {}

/// The module's description of itself.
pub async fn describe(engine: &Arc<Engine>, module: &Arc<Module>) -> Result<Vec<u8>, DescribeError> {
    let mut instance = Instance::start(engine, module, &[]).map_err(DescribeError::Start)?;
    let listener = Arc::new(Listener::default());
    instance.describe(listener.clone()).await.map_err(|failure| {
        let output = listener.take();
        DescribeError::Failure(DescribeFailure { failure, output })
    })
}

/// Hears what a guest writes while it describes itself, for the error that a failure becomes.
#[derive(Default)]
pub(super) struct Listener {
    lines: Mutex<VecDeque<String>>,
}

impl Listener {
    const LINES: usize = 5;

    /// Takes the last lines that the guest wrote.
    fn take(&self) -> Vec<String> {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.drain(..).collect()
    }
}

impl TurnHost for Listener {
    fn invoke(self: Arc<Self>, calls: Vec<GuestCall>) -> Replies {
        let refusal = GuestCallError {
            code: "not_implemented".to_owned(),
            message: "cannot call other grains before a grain's first turn".to_owned(),
            error: None,
        };
        Box::pin(std::future::ready(vec![Err(refusal); calls.len()]))
    }

    fn time_left(&self) -> Duration {
        // Nothing that a module can say of itself is worth waiting for.
        Duration::ZERO
    }

    fn log(&self, _level: LogLevel, _source: LogSource, message: &str) {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.push_back(message.to_owned());
        if lines.len() > Listener::LINES {
            lines.pop_front();
        }
    }
}
