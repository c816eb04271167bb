//! `granary:grain/caller`: who has made the turn's call.

use granary_core::identity::Identity;
use serde_json::json;
use wasmtime::{Caller, Linker};

use super::GuestState;
use super::calls::Reply;
use super::returned::Returned;
use crate::module::CALLER;

pub(super) fn add_to_linker(linker: &mut Linker<GuestState>) -> wasmtime::Result<()> {
    linker.func_wrap(CALLER, "get", |mut guest: Caller<'_, GuestState>, result: u32| {
        let turn = guest.data_mut().free_turn()?;
        let document = document(&turn.host.caller()).into_bytes();
        turn.reply = Some(Reply::of(result, Returned::new(8, 4).with_buffer(0, document)));
        wasmtime::Result::Ok(())
    })?;
    Ok(())
}

fn document(caller: &Identity) -> String {
    match caller {
        Identity::User(user) if user.is_anonymous() => json!({"kind": "anonymous"}),
        Identity::User(user) => {
            // The claims are JSON already, and keep their numbers' digits this way.
            let (subject, claims) = (json!(&*user.subject), &user.claims);
            return format!(r#"{{"kind":"user","subject":{subject},"claims":{claims}}}"#);
        }
        Identity::Service(name) => json!({"kind": "service", "name": name.as_deref()}),
        Identity::Grain(grain) => json!({"kind": "grain", "type": grain.kind.as_str(), "key": grain.key.as_str()}),
        Identity::Schedule(name) => json!({"kind": "schedule", "name": &**name}),
        Identity::Callback => json!({"kind": "callback"}),
    }
    .to_string()
}
