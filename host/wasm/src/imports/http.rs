//! `granary:grain/http` and `granary:grain/config`. As in `effects`, only bad pointers and invalid UTF-8 end the turn.

use granary_core::api::{CallFailure, Code};
use granary_core::guest::GuestFetch;
use granary_core::guest::TurnFailure;
use granary_core::system::OUTBOX_BYTE_LIMIT;
use wasmtime::{Caller, Linker};

use super::reply::Reply;
use super::{GuestState, memory_and_state};
use crate::abi::GuestMemory;
use crate::failure::raise;
use crate::module::{CONFIG, HTTP};

/// Nothing larger could be stored. The turn's host checks the lower limit of each part.
const PART_LIMIT: usize = OUTBOX_BYTE_LIMIT;

type Guest<'a> = Caller<'a, GuestState>;

pub(super) fn add_to_linker(linker: &mut Linker<GuestState>) -> wasmtime::Result<()> {
    linker.func_wrap(HTTP, "fetch", |caller: Guest<'_>, a, b, c, d, e, f, g, h, result| {
        fetch(caller, [a, b, c, d, e, f, g, h], result)
    })?;
    linker.func_wrap(HTTP, "cancel", |mut caller: Guest<'_>, id: u64, result: u32| {
        let turn = caller.data_mut().free_turn()?;
        turn.reply = Some(Reply::of_effect(result, turn.host.cancel_fetch(id)));
        wasmtime::Result::Ok(())
    })?;
    linker.func_wrap(CONFIG, "get", config)?;
    Ok(())
}

fn fetch(mut caller: Guest<'_>, [a, b, c, d, e, f, g, h]: [u32; 8], result: u32) -> wasmtime::Result<()> {
    let (memory, state) = memory_and_state(&mut caller)?;
    let (memory, turn) = (GuestMemory::new(memory), state.free_turn()?);
    let lift = || {
        Ok(GuestFetch {
            head: memory.list(a, b, PART_LIMIT, "a request's URL and headers")?,
            body: memory.list(c, d, PART_LIMIT, "a request's body")?,
            callback: memory.text(e, f, PART_LIMIT, "a callback's name")?,
            args: memory.list(g, h, PART_LIMIT, "a callback's arguments")?,
        })
    };
    let outcome = match lift() {
        Ok(fetch) => turn.host.fetch(fetch),
        Err(TurnFailure::TooLarge(what)) => Err(CallFailure::before(Code::TooLarge, what).into()),
        Err(failure) => return Err(raise(failure)),
    };
    turn.reply = Some(Reply::of_effect(result, outcome));
    Ok(())
}

fn config(mut caller: Guest<'_>, ptr: u32, len: u32, result: u32) -> wasmtime::Result<()> {
    let (memory, state) = memory_and_state(&mut caller)?;
    let name = GuestMemory::new(memory).text(ptr, len, PART_LIMIT, "a configuration name");
    let turn = state.free_turn()?;
    turn.reply = Some(Reply::of(result, turn.host.config(name.map_err(raise)?)));
    Ok(())
}
