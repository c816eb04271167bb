//! `granary:grain/effects`: messages, schedules and self-deletion.
//!
//! Pointers outside the memory and invalid UTF-8 end the turn. Anything else that is wrong with a request, including
//! its size, is a refusal that the guest can handle.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::guest::GuestEffect;
use granary_core::guest::TurnFailure;
use granary_core::system::{ARGUMENT_LIMIT, Repeat, Timing};
use wasmtime::{Caller, Linker};

use super::reply::Reply;
use super::{GuestState, memory_and_state};
use crate::abi::GuestMemory;
use crate::failure::raise;
use crate::module::EFFECTS;

type Guest<'a> = Caller<'a, GuestState>;
type SendParams = (u32, u32, u32, u32, u32, u32, u32, u32, u64, u32);
type ScheduleParams = (u32, u32, u32, u64, u32, u32, u32, u32, u32, u32, u32, u32, u32);

pub(super) fn add_to_linker(linker: &mut Linker<GuestState>) -> wasmtime::Result<()> {
    linker.func_wrap_async(EFFECTS, "send", |caller: Guest<'_>, params: SendParams| {
        let (a, b, c, d, e, f, g, h, delay_ms, result) = params;
        Box::new(perform(caller, result, move |memory| {
            let message = memory.call([a, b, c, d, e, f, g, h], ARGUMENT_LIMIT)?;
            Ok(GuestEffect::Send(message, delay_ms))
        }))
    })?;
    linker.func_wrap_async(EFFECTS, "schedule", |caller: Guest<'_>, params: ScheduleParams| {
        Box::new(perform(caller, params.12, move |memory| schedule(memory, params)))
    })?;
    linker.func_wrap_async(
        EFFECTS,
        "cancel",
        |caller: Guest<'_>, (ptr, len, result): (u32, u32, u32)| {
            Box::new(perform(caller, result, move |memory| {
                let name = memory.text(ptr, len, ARGUMENT_LIMIT, "a schedule's name")?;
                Ok(GuestEffect::Cancel(name.to_owned()))
            }))
        },
    )?;
    linker.func_wrap_async(EFFECTS, "delete-self", |caller: Guest<'_>, (result,): (u32,)| {
        Box::new(perform(caller, result, |_| Ok(GuestEffect::DeleteSelf)))
    })?;
    linker.func_wrap(EFFECTS, "schedules", |mut caller: Guest<'_>, result: u32| {
        let turn = caller.data_mut().free_turn()?;
        turn.reply = Some(Reply::of(result, turn.host.schedules()));
        wasmtime::Result::Ok(())
    })?;
    Ok(())
}

/// Reads an effect from the guest's memory, hands it to the turn's host and prepares the result.
async fn perform(
    mut caller: Guest<'_>,
    result: u32,
    lift: impl FnOnce(&GuestMemory<'_>) -> Result<GuestEffect, TurnFailure>,
) -> wasmtime::Result<()> {
    let (memory, state) = memory_and_state(&mut caller)?;
    let host = Arc::clone(&state.free_turn()?.host);
    let lifted = lift(&GuestMemory::new(memory));
    let outcome = match lifted {
        Ok(effect) => host.effect(effect).await,
        Err(TurnFailure::TooLarge(what)) => Err(CallFailure::before(Code::TooLarge, what)),
        Err(failure) => return Err(raise(failure)),
    };
    // `result<_, refusal>` has the layout of `result<bool, refusal>`, and ignores the value.
    caller.data_mut().turn()?.reply = Some(Reply::of_effect(result, outcome));
    Ok(())
}

fn schedule(memory: &GuestMemory<'_>, params: ScheduleParams) -> Result<GuestEffect, TurnFailure> {
    let (name, name_len, kind, millis, cron, cron_len, zone, zone_len, method, method_len, args, args_len, _) = params;
    let text = |ptr, len, what| memory.text(ptr, len, ARGUMENT_LIMIT, what);
    let timing = match kind {
        0 => Timing::After(millis),
        1 => Timing::At(millis),
        2 => Timing::Repeat(Repeat::Every(millis)),
        3 => Timing::Repeat(Repeat::Cron {
            expression: text(cron, cron_len, "a cron expression")?.into(),
            zone: text(zone, zone_len, "a time zone")?.into(),
        }),
        _ => return Err(TurnFailure::Abi(format!("invalid timing kind {kind}"))),
    };
    Ok(GuestEffect::Schedule {
        name: text(name, name_len, "a schedule's name")?.to_owned(),
        timing,
        method: text(method, method_len, "a schedule's method")?.to_owned(),
        args: memory
            .list(args, args_len, ARGUMENT_LIMIT, "a schedule's arguments")?
            .to_vec(),
    })
}
