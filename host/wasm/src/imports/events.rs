//! `granary:grain/events`. As in `effects`, only bad pointers and invalid UTF-8 end the turn.

use granary_core::api::{CallFailure, Code};
use granary_core::guest::GuestEvent;
use granary_core::guest::TurnFailure;
use wasmtime::{Caller, Linker};

use super::reply::Reply;
use super::{GuestState, memory_and_state};
use crate::abi::GuestMemory;
use crate::failure::raise;
use crate::module::EVENTS;

/// Bounds the work of one import. The turn's host checks the lower limit of each part.
const PART_LIMIT: usize = 1 << 20;

type Guest<'a> = Caller<'a, GuestState>;

pub(super) fn add_to_linker(linker: &mut Linker<GuestState>) -> wasmtime::Result<()> {
    for (name, is_ephemeral) in [("publish", false), ("publish-ephemeral", true)] {
        linker.func_wrap(EVENTS, name, move |caller: Guest<'_>, a, b, c, d, result| {
            publish(caller, [a, b, c, d], is_ephemeral, result)
        })?;
    }
    linker.func_wrap(EVENTS, "cursor", cursor)?;
    Ok(())
}

fn publish(mut caller: Guest<'_>, [a, b, c, d]: [u32; 4], is_ephemeral: bool, result: u32) -> wasmtime::Result<()> {
    let (memory, state) = memory_and_state(&mut caller)?;
    let (memory, turn) = (GuestMemory::new(memory), state.free_turn()?);
    let lift = || {
        Ok(GuestEvent {
            topic: memory.text(a, b, PART_LIMIT, "a topic's name")?,
            json: memory.list(c, d, PART_LIMIT, "an event")?,
            is_ephemeral,
        })
    };
    let outcome = match lift() {
        Ok(event) => turn.host.publish(event),
        Err(TurnFailure::TooLarge(what)) => Err(CallFailure::before(Code::TooLarge, what)),
        Err(failure) => return Err(raise(failure)),
    };
    turn.reply = Some(Reply::of_effect(result, outcome));
    Ok(())
}

fn cursor(mut caller: Guest<'_>, ptr: u32, len: u32, result: u32) -> wasmtime::Result<()> {
    let (memory, state) = memory_and_state(&mut caller)?;
    let topic = GuestMemory::new(memory).text(ptr, len, PART_LIMIT, "a topic's name");
    let turn = state.free_turn()?;
    let cursor = turn.host.cursor(topic.map_err(raise)?).to_string();
    turn.reply = Some(Reply::of(result, cursor));
    Ok(())
}
