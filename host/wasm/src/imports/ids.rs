//! `granary:grain/ids`: unique IDs that a repeated call gets again.

use granary_core::id::CallId;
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
                Some(call) => memory[range].copy_from_slice(&derive(call, number)),
                // Not from the request ID: clients choose that, and may reuse it.
                None => getrandom::fill(&mut memory[range]).map_err(wasmtime::Error::msg)?,
            }
            Ok(())
        },
    )?;
    Ok(())
}

/// A request may be repeated on a host of another release, so this derivation must never change.
fn derive(call: CallId, number: u32) -> [u8; 16] {
    let mut id = [0; 16];
    let mut hash = blake3::Hasher::new_derive_key("granary 2026 unique id of a turn");
    hash.update(&call.0).update(&number.to_le_bytes());
    hash.finalize_xof().fill(&mut id);
    id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_derivation_is_the_same_in_every_release() {
        let id = CallId(derive(CallId([7; 16]), 1));
        assert_eq!(id.to_string(), "281c2182cb70fdbaaa9b5cb8ede54d7e");
    }
}
