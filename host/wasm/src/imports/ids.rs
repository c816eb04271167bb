//! `granary:grain/ids`: unique IDs that a repeated call gets again.

use wasmtime::{Caller, Linker};

use super::{GuestState, memory_and_state};
use crate::abi::place;
use crate::failure::raise;

pub(super) fn add_to_linker(linker: &mut Linker<GuestState>) -> wasmtime::Result<()> {
    linker.func_wrap(
        "granary:grain/ids@0.1.0",
        "get",
        |mut caller: Caller<'_, GuestState>, number: u32, result: u32| {
            let (memory, state) = memory_and_state(&mut caller)?;
            let call = state.free_turn()?.host.call_id();
            let range = place(memory.len(), result, 16, 8, "the return area").map_err(raise)?;
            match call {
                Some(call) => memory[range].copy_from_slice(&call.unique_id(number)),
                // Not from the request ID: clients choose that, and may reuse it.
                None => getrandom::fill(&mut memory[range]).map_err(wasmtime::Error::msg)?,
            }
            Ok(())
        },
    )?;
    Ok(())
}
