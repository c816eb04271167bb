//! Reads `#[on_join]`, `#[on_leave]` and `#[on_disconnect]`.

use syn::{Attribute, Error, Meta, Result};

use crate::effects::Access;
use crate::signature::Method;

/// Applies a method's attributes, given as `[on_join, on_leave, on_disconnect]`. `earlier` are the block's methods so far.
pub(crate) fn hook(mut method: Method, marks: [Option<Attribute>; 3], earlier: &[Method]) -> Result<Method> {
    for (mark, presence) in marks.into_iter().zip(["join", "leave", "disconnect"]) {
        let Some(mark) = mark else { continue };
        let is_rival = |other: &Method| other.presence == Some(presence) && other.cfgs.is_empty();
        let is_callable = method.read.is_none() && method.params.len() == 1;
        let why = if !matches!(mark.meta, Meta::Path(_)) {
            "this attribute takes no options".to_owned()
        } else if presence == "disconnect" && (method.presence.is_some() || earlier.iter().any(is_rival)) {
            "a grain has at most one `#[on_disconnect]` method, which is no other hook".to_owned()
        } else if method.presence.is_some() || earlier.iter().any(is_rival) {
            "a grain has at most one `#[on_join]` method and one other `#[on_leave]` method".to_owned()
        } else if !is_callable || method.users.is_some() {
            let (name, param) = (
                &method.ident,
                if presence == "disconnect" { "connection" } else { "user" },
            );
            format!(
                "a presence hook takes no other attribute, and looks like `pub fn {name}(&mut self, {param}: String)`"
            )
        } else {
            (method.access, method.presence) = (Access::Internal, Some(presence));
            continue;
        };
        return Err(Error::new_spanned(mark, why));
    }
    Ok(method)
}
