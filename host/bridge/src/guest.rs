//! A module in the test's process, as the engine's guest.

use std::rc::Rc;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::guest::wit::tasks::{Report, Step};
use granary_core::guest::{Answer, Fault, FaultKind, TurnFailure, TurnHost};
use granary_core::id::GrainName;
use granary_grain::environment::Stepped;
use granary_local::{Instance, Memory, Program, Running};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::imports::Import;
use crate::pipe;
use crate::values::text;

/// The cases of `fault-kind` in `wit/types.wit`, in order.
const FAULT_KINDS: [FaultKind; 5] = [
    FaultKind::BadArguments,
    FaultKind::UnknownMethod,
    FaultKind::GuestError,
    FaultKind::CallFailed,
    FaultKind::ActivationFailed,
];

/// A module, by the test's number for it.
pub(crate) struct RemoteProgram(pub(crate) u64);

pub(crate) struct RemoteInstance(pub(crate) u64);

struct RemoteMemory(u64);

/// What a running guest does next.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Progress<T> {
    Import(Import),
    Value(T),
    Fault {
        kind: usize,
        message: String,
        error: Option<String>,
        status: Option<u16>,
        code: Option<String>,
    },
    Trap(String),
}

impl Program for RemoteProgram {
    fn start(&self, grain: &GrainName, memory: Option<&Memory>) -> Result<Box<dyn Instance>, CallFailure> {
        let memory = memory.and_then(|it| it.downcast_ref::<RemoteMemory>()).map(|it| it.0);
        let (instance, key) = (pipe::new_number(), grain.key.as_str());
        pipe::send(&json!({ "is": "start", "instance": instance, "module": self.0, "key": key, "memory": memory }));
        Ok(Box::new(RemoteInstance(instance)))
    }

    fn can_undo_steps(&self) -> bool {
        true
    }
}

impl Instance for RemoteInstance {
    fn call<'a>(
        &'a mut self,
        host: Arc<dyn TurnHost>,
        _key: &'a str,
        _request_id: &'a str,
        method: &'a str,
        args: &'a [u8],
    ) -> Running<'a, Result<Answer, TurnFailure>> {
        let order = json!({ "is": "call", "method": method, "args": text(args) });
        Box::pin(async move { Ok(self.run(host, order).await?.map(String::into_bytes)) })
    }

    fn step<'a>(
        &'a mut self,
        host: Arc<dyn TurnHost>,
        _: &'a str,
        step: Step,
    ) -> Running<'a, Result<Stepped, TurnFailure>> {
        Box::pin(self.run::<Report>(host, json!({ "is": "step", "step": step })))
    }

    fn snapshot(&mut self) -> Result<Memory, CallFailure> {
        let memory = pipe::new_number();
        pipe::send(&json!({ "is": "snapshot", "instance": self.0, "memory": memory }));
        Ok(Rc::new(RemoteMemory(memory)))
    }

    fn save(&mut self, host: Arc<dyn TurnHost>) -> Running<'_, Result<Vec<u8>, CallFailure>> {
        Box::pin(self.run_hook(host, json!({ "is": "save" })))
    }

    fn load(&mut self, host: Arc<dyn TurnHost>, version: u32, state: Vec<u8>) -> Running<'_, Result<(), CallFailure>> {
        let order = json!({ "is": "load", "version": version, "state": text(&state) });
        Box::pin(async move { self.run_hook(host, order).await.map(drop) })
    }
}

impl RemoteInstance {
    /// While this waits for other grains, their guests run. The test's next message always concerns the guest that was last
    /// begun or resumed.
    async fn run<T: DeserializeOwned>(
        &self,
        host: Arc<dyn TurnHost>,
        mut order: Value,
    ) -> Result<Result<T, Fault>, TurnFailure> {
        loop {
            order["instance"] = json!(self.0);
            pipe::send(&order);
            match pipe::receive() {
                Progress::Import(import) => order = json!({ "is": "resume", "answer": import.answer(&host).await }),
                Progress::Value(value) => return Ok(Ok(value)),
                Progress::Fault {
                    kind,
                    message,
                    error,
                    status,
                    code,
                } => {
                    let unknown = || TurnFailure::Abi(format!("invalid fault kind {kind}"));
                    let (kind, error) = (
                        *FAULT_KINDS.get(kind).ok_or_else(unknown)?,
                        error.map(String::into_bytes),
                    );
                    return Ok(Err(Fault {
                        kind,
                        message,
                        error,
                        status,
                        code,
                    }));
                }
                // Of the failures with the code `trap`, only this one leaves its message as it is.
                Progress::Trap(message) => return Err(TurnFailure::Stack { message }),
            }
        }
    }

    async fn run_hook(&self, host: Arc<dyn TurnHost>, order: Value) -> Result<Vec<u8>, CallFailure> {
        let answer = self.run(host, order).await.map_err(|failure| failure.to_string());
        let answer = answer.and_then(|answer| answer.map(String::into_bytes).map_err(|fault| fault.message));
        answer.map_err(|message| CallFailure::before(Code::UpgradeFailed, message))
    }
}

impl Drop for RemoteInstance {
    fn drop(&mut self) {
        pipe::send(&json!({ "is": "drop", "instance": self.0 }));
    }
}

impl Drop for RemoteMemory {
    fn drop(&mut self) {
        pipe::send(&json!({ "is": "free", "memory": self.0 }));
    }
}
