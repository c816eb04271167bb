//! Machine code and descriptions, made in child processes.
//!
//! A compiler can't be interrupted, its memory can't be bounded from inside, and it reads what strangers wrote. So each
//! compilation runs in a process of its own: the same binary with another first argument. The process has limits on its
//! memory, its time and its files. A second process runs the guest's `describe`: no guest code runs in the process that
//! made machine code.
//!
//! **Not here:** checking and rewriting ([`module`](super::module)), which is our own code, linear in the upload, and
//! done by the host.

mod budget;
mod child;
mod frame;
mod task;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use self::task::compile_child;
use super::config::{CompilerConfig, CompilerPlace, WasmConfig};
use super::module::ModuleError;

/// The work that a child is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Task {
    /// Machine code.
    Compile,
    /// The description that the module's `describe` returns.
    Describe,
}

/// Runs children, a bounded number at a time.
#[derive(Debug)]
pub(super) struct Compiler {
    room: Arc<Semaphore>,
    queue: Semaphore,
    stopping: AtomicBool,
}

/// A permit to run children; others wait while it's held.
#[derive(Debug)]
pub(super) struct Turn {
    _room: OwnedSemaphorePermit,
}

impl Compiler {
    pub(super) fn new(config: &CompilerConfig) -> Compiler {
        let at_once = config.at_once.max(1);
        Compiler {
            room: Arc::new(Semaphore::new(at_once)),
            queue: Semaphore::new(at_once + config.waiting),
            stopping: AtomicBool::new(false),
        }
    }

    /// Waits for a permit to run children; refuses when too many wait already.
    pub(super) async fn turn(&self) -> Result<Turn, ModuleError> {
        let _place = self.queue.try_acquire().map_err(|_| ModuleError::Busy)?;
        let room = self.room.clone().acquire_owned().await;
        Ok(Turn {
            _room: room.map_err(|_| ModuleError::Busy)?,
        })
    }

    /// Ends running children soon: their work is of no more use.
    pub(super) fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// The machine code of checked and rewritten wasm. Blocks.
    pub(super) fn compile(&self, config: &WasmConfig, wasm: &[u8]) -> Result<Vec<u8>, ModuleError> {
        self.run(config, Task::Compile, wasm, &[], config.compiler.code_limit)
    }

    /// The description that the module `bytes`, as it was uploaded, gives of itself. Blocks.
    pub(super) fn describe(&self, config: &WasmConfig, bytes: &[u8], code: &[u8]) -> Result<Vec<u8>, ModuleError> {
        self.run(config, Task::Describe, bytes, code, config.describe_limit)
    }

    fn run(
        &self,
        config: &WasmConfig,
        task: Task,
        wasm: &[u8],
        code: &[u8],
        limit: usize,
    ) -> Result<Vec<u8>, ModuleError> {
        match &config.compiler.place {
            CompilerPlace::InThisProcess => task::perform(task, config, wasm, code),
            CompilerPlace::Child { program, args } => {
                let request = frame::Request {
                    task,
                    config,
                    wasm,
                    code,
                };
                child::run(program, args, &request, limit, &self.stopping)
            }
        }
    }
}
