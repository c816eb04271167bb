//! The host's functions for tasks' URLs, rows, blobs, sockets, webhooks and tokens, as `wit/` declares them.

// A module's records are those of wit-bindgen, and a test's are the engine's. They have the same names.
#[cfg(target_arch = "wasm32")]
pub(crate) use crate::bindings::granary::grain as wit;
#[cfg(not(target_arch = "wasm32"))]
pub(crate) use granary_core::guest::wit;

use crate::Context;
use crate::call::Failure;
use crate::effects::EffectError;

/// Declares a function for each import: its name here, its place in `wit/`, and the engine's constant for it.
macro_rules! functions {
    ($(
        $(#[$attribute:meta])*
        $name:ident = $interface:ident::{$import:ident, $constant:ident}($($param:ident: $type:ty),*) -> $result:ty;
    )*) => {$(
        $(#[$attribute])*
        #[cfg(target_arch = "wasm32")]
        pub(crate) fn $name(_: &Context, $($param: $type),*) -> Result<$result, Failure> {
            Ok(wit::$interface::$import($($param),*)?)
        }

        $(#[$attribute])*
        #[cfg(not(target_arch = "wasm32"))]
        pub(crate) fn $name(ctx: &Context, $($param: $type),*) -> Result<$result, Failure> {
            ctx.link.function(wit::$interface::$constant, ($($param.to_owned(),)*))
        }
    )*};
}

functions! {
    #[cfg(target_arch = "wasm32")]
    find = rows::{find, FIND}(grain_type: &str, lookup: &wit::rows::Lookup) -> wit::rows::Page;
    #[cfg(target_arch = "wasm32")]
    count = rows::{count, COUNT}(grain_type: &str, lookup: &wit::rows::Lookup) -> wit::rows::Tally;
    claim = rows::{claim, CLAIM}(grain_type: &str, index: &str, values: &[String]) -> ();
    issue_token = tokens::{issue, ISSUE}(grant: &wit::tokens::Grant) -> String;
    revoke_tokens = tokens::{revoke, REVOKE}(revocation: &wit::tokens::Revocation) -> ();
    put_blob = blobs::{put, PUT}(name: &str, contents: &[u8], content_type: &str) -> wit::blobs::Info;
    get_blob = blobs::{get, GET}(name: &str, offset: u64, length: Option<u64>) -> Option<Vec<u8>>;
    stat_blob = blobs::{stat, STAT}(name: &str) -> Option<wit::blobs::Info>;
    list_blobs = blobs::{entries, ENTRIES}(prefix: &str, after: &str, limit: u32) -> Vec<wit::blobs::Info>;
    delete_blob = blobs::{delete, DELETE}(name: &str) -> bool;
    delete_blobs = blobs::{delete_all, DELETE_ALL}(prefix: &str) -> u32;
    blob_room = blobs::{room, ROOM}() -> u64;
    create_upload_url = blobs::{upload_url, UPLOAD_URL}(upload: &wit::blobs::Upload) -> String;
}

#[cfg(feature = "http")]
functions! {
    #[cfg(target_arch = "wasm32")]
    create_url = urls::{create, CREATE}() -> String;
    #[cfg(target_arch = "wasm32")]
    perform = crypto::{perform, PERFORM}(request: &wit::crypto::Request) -> wit::crypto::Output;
    accept_socket = sockets::{accept, ACCEPT}(offer: &str, state: &str) -> String;
    send_to_sockets = sockets::{send, SEND}(message: &wit::sockets::Message) -> ();
    close_socket = sockets::{close, CLOSE}(id: &str, code: u16, reason: &str) -> ();
    set_socket_state = sockets::{set_state, SET_STATE}(id: &str, state: &str) -> ();
    get_socket = sockets::{get, GET}(id: &str) -> Option<wit::sockets::Socket>;
    open_sockets = sockets::{list_open, LIST_OPEN}() -> Vec<String>;
    begin_delivery = webhooks::{begin, BEGIN}(id: &str, keep_ms: u64) -> wit::webhooks::Progress;
    end_delivery = webhooks::{end, END}(id: &str, keep_ms: u64, is_done: bool) -> ();
}

/// Not declared above, because an `Option<&str>` has no `to_owned` that the engine's function would take.
#[cfg_attr(
    target_arch = "wasm32",
    expect(unused_variables, reason = "only the test host has links")
)]
pub(crate) fn cancel_task(ctx: &Context, grain_type: &str, key: &str, task: Option<&str>) -> Result<(), Failure> {
    #[cfg(target_arch = "wasm32")]
    return Ok(wit::cancellation::cancel(grain_type, key, task)?);
    #[cfg(not(target_arch = "wasm32"))]
    ctx.link.function(
        wit::cancellation::CANCEL,
        (grain_type.to_owned(), key.to_owned(), task.map(str::to_owned)),
    )
}

/// A test may also look rows up outside any turn.
#[cfg(not(target_arch = "wasm32"))]
pub(crate) fn find(ctx: &Context, grain_type: &str, lookup: &wit::rows::Lookup) -> Result<wit::rows::Page, Failure> {
    ctx.link.find(grain_type, lookup.clone())
}

#[cfg(not(target_arch = "wasm32"))]
pub(crate) fn count(ctx: &Context, grain_type: &str, lookup: &wit::rows::Lookup) -> Result<wit::rows::Tally, Failure> {
    ctx.link.count(grain_type, lookup.clone())
}

#[cfg(all(feature = "http", not(target_arch = "wasm32")))]
pub(crate) fn create_url(ctx: &Context) -> Result<String, Failure> {
    ctx.link.create_url()
}

#[cfg(all(feature = "http", not(target_arch = "wasm32")))]
pub(crate) fn perform(ctx: &Context, request: &wit::crypto::Request) -> Result<wit::crypto::Output, Failure> {
    ctx.link.perform(request)
}

/// The error of a function that is no call.
pub(crate) fn refusal(failure: Failure) -> EffectError {
    EffectError::new(&failure.code, failure.message)
}
