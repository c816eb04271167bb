//! How deep JSON is nested, told before anything reads it.
//!
//! Everybody who reads JSON by recursion has a limit or a stack overflow: here is one limit for all that comes from
//! callers.
//!
//! **Not here:** whether it is JSON at all.

use granary_core::api::CallFailure;
use granary_grain::json;
use granary_schema::description::Method;

use super::bad;

/// Refuses text with more than `limit` levels of arrays and objects.
pub(crate) fn check(method: &Method, text: &str, limit: usize) -> Result<(), CallFailure> {
    // So many brackets are wanted for that many levels: most texts end here.
    if text.len() <= limit || json::depth(text.as_bytes()) <= limit {
        return Ok(());
    }
    let what = format!("JSON is nested deeper than the limit of {limit} levels");
    Err(bad(method, &what))
}
