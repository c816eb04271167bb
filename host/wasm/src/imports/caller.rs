//! `granary:grain/caller`: who has made the turn's call.

use wasmtime::{Caller, Linker};

use super::GuestState;
use super::reply::Reply;
use crate::module::CALLER;

pub(super) fn add_to_linker(linker: &mut Linker<GuestState>) -> wasmtime::Result<()> {
    linker.func_wrap(CALLER, "get", |mut guest: Caller<'_, GuestState>, result: u32| {
        let turn = guest.data_mut().free_turn()?;
        let document = turn.host.caller().to_json().into_bytes();
        turn.reply = Some(Reply::of(result, document));
        wasmtime::Result::Ok(())
    })?;
    Ok(())
}
