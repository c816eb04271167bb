//! `granary:grain/crypto`: chooses the thread of an operation, and charges its CPU time to the turn.

use std::sync::{Arc, LazyLock};

use granary_core::guest::wit::crypto::{Output, Request};
use granary_core::guest::{GuestCall, GuestCallError, LogLevel, LogSource, TurnFailure};
use granary_crypto::{Cost, CryptoError, Operation, earlier};
use tokio::sync::Semaphore;

use super::GuestState;
use crate::failure::raise;
use crate::ticker::thread_cpu;

/// Slow operations of each cost get half of the cores, so that logins do not delay the checks of tokens. A grain has one
/// operation at a time, so each queue is fair.
static THREADS: LazyLock<[Semaphore; 2]> = LazyLock::new(|| {
    [(); 2].map(|()| Semaphore::new(std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2))))
});

/// One operation costs its turn at most this part of the CPU limit. The time to find a prime is a matter of luck.
const CHARGE_DIVISOR: u32 = 4;

/// Answers a call of the reserved type `#crypto`.
pub(super) async fn answer_call(
    state: &mut GuestState,
    call: GuestCall,
) -> wasmtime::Result<Result<Vec<u8>, GuestCallError>> {
    Ok(match earlier::read_request(&call.method, &call.args) {
        Ok(request) => perform(state, request).await?.map(earlier::write_output),
        Err(error) => Err(error.into()),
    })
}

pub(super) async fn perform(
    state: &mut GuestState,
    request: Request,
) -> wasmtime::Result<Result<Output, GuestCallError>> {
    let host = Arc::clone(&state.free_turn()?.host);
    // Packages report any failure of `verify` as a wrong signature.
    let log = |why: &String| host.log(LogLevel::Warn, LogSource::Log, why);
    let result = match Operation::new(request, |name| host.secret_key(name).inspect_err(log)) {
        Err(error) => Err(error),
        // On this thread, whose CPU time the next tick charges to the turn.
        Ok(operation) if operation.cost() == Cost::Small => operation.run(),
        Ok(operation) => {
            let run = async {
                let permit = THREADS[usize::from(operation.cost() == Cost::Seconds)].acquire().await;
                let running = tokio::task::spawn_blocking(move || {
                    let (_permit, began) = (permit, thread_cpu());
                    (operation.run(), thread_cpu().saturating_sub(began))
                });
                running.await.map_err(|_| "the host has failed")
            };
            let ran = tokio::time::timeout(host.time_left(), run).await;
            let ran = ran.unwrap_or(Err("the call's deadline passed during the operation"));
            let (result, cpu) = ran.unwrap_or_else(|why| (Err(CryptoError::operation(why)), Default::default()));
            let limit = state.turn_cpu_limit();
            state.cpu += cpu.min(limit / CHARGE_DIVISOR);
            if state.cpu > limit {
                let limit_ms = limit.as_millis() as u64;
                return Err(raise(TurnFailure::CpuLimit { limit_ms }));
            }
            result
        }
    };
    Ok(result.map_err(Into::into))
}
