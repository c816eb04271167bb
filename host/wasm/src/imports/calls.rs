//! `granary:grain/calls`: calling other grains. The import suspends the turn until all replies are there.

use std::sync::Arc;

use granary_core::guest::{GuestCall, GuestCallError, HOST_TYPE, TurnFailure};
use wasmtime::{Caller, Linker};

use super::reply::Reply;
use super::{GuestState, TurnKind, crypto, memory_and_state};
use crate::abi::GuestMemory;
use crate::failure::raise;

const MODULE: &str = "granary:grain/calls@0.1.0";

pub(super) fn add_to_linker(linker: &mut Linker<GuestState>) -> wasmtime::Result<()> {
    linker.func_wrap_async(
        MODULE,
        "invoke",
        |mut caller: Caller<'_, GuestState>,
         (a, b, c, d, e, f, g, h, result): (u32, u32, u32, u32, u32, u32, u32, u32, u32)| {
            Box::new(async move {
                let (memory, state) = memory_and_state(&mut caller)?;
                state.free_turn()?;
                let limit = state.config.reply_limit;
                let call = GuestMemory::new(memory)
                    .call([a, b, c, d, e, f, g, h], limit)
                    .map_err(raise)?;
                let bytes = call.size();
                if bytes > limit {
                    let what = format!("a call of {bytes} bytes exceeds the limit of {limit} bytes: send less data");
                    return Err(raise(TurnFailure::TooLarge(what)));
                }
                let reply = match call.kind.as_str() {
                    // Modules of release 0.4.0 call these two instead of importing functions.
                    granary_crypto::earlier::TYPE => crypto::answer_call(state, call).await?,
                    HOST_TYPE => state.turn()?.host.function(&call.method, &call.args),
                    _ => invoke(state, vec![call]).await?.remove(0),
                };
                state.turn()?.reply = Some(Reply::of(result, reply));
                Ok(())
            })
        },
    )?;
    linker.func_wrap_async(
        MODULE,
        "invoke-all",
        |mut caller: Caller<'_, GuestState>, (ptr, len, result): (u32, u32, u32)| {
            Box::new(async move {
                let (memory, state) = memory_and_state(&mut caller)?;
                state.free_turn()?;
                let (most, limit) = (state.config.parallel_calls, state.config.reply_limit);
                let calls = GuestMemory::new(memory).calls(ptr, len, most, limit).map_err(raise)?;
                let replies = invoke(state, calls).await?;
                state.turn()?.reply = Some(Reply::of(result, replies));
                Ok(())
            })
        },
    )?;
    Ok(())
}

/// Counts calls against the turn's limit, and ends a turn that may not make them.
pub(super) fn count(state: &mut GuestState, count: usize) -> wasmtime::Result<()> {
    let most = state.config.turn_calls;
    let turn = state.free_turn()?;
    turn.calls += count;
    if turn.calls > most {
        let what = format!("more than {most} calls in one turn: split the work across several turns");
        return Err(raise(TurnFailure::TooLarge(what)));
    }
    if turn.kind == TurnKind::Describe {
        return Err(raise(TurnFailure::Trap {
            message: "describe called another grain".to_owned(),
            code: "describe_import",
        }));
    }
    Ok(())
}

async fn invoke(
    state: &mut GuestState,
    calls: Vec<GuestCall>,
) -> wasmtime::Result<Vec<Result<Vec<u8>, GuestCallError>>> {
    let count = calls.len();
    self::count(state, count)?;
    let host = Arc::clone(&state.turn()?.host);
    let replies = if count == 0 {
        Vec::new()
    } else {
        host.invoke(calls).await
    };
    assert_eq!(replies.len(), count, "TurnHost::invoke answers every call");
    let limit = state.config.memory_limit;
    let bytes: usize = replies.iter().flatten().map(Vec::len).sum();
    if bytes > limit {
        let what = format!(
            "replies to {count} calls total {bytes} bytes, above --memory-limit ({limit}): use smaller batches"
        );
        return Err(raise(TurnFailure::TooLarge(what)));
    }
    Ok(replies)
}
